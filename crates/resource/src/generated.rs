//! Names for the code that `#[resource]` writes. Programs do not use them.

use serde::de::DeserializeOwned;

pub use serde;

use crate::client::call::Call;
pub use crate::encoding::outline::Outline;
use crate::error::{CallError, ResourceError};
pub use crate::state::required::{Form, HasDefault, LacksDefault, Probe, Required};

/// Waits for a reply.
pub async fn reply<T: DeserializeOwned>(call: Result<Call<T>, ResourceError>) -> Result<T, ResourceError> {
    call?.reply().await
}

/// Waits for a reply that can be a refusal.
pub async fn refusable<T: DeserializeOwned, E: DeserializeOwned>(
    call: Result<Call<Result<T, E>>, ResourceError>,
) -> Result<T, CallError<E>> {
    call?.reply::<ResourceError>().await?.map_err(CallError::Refused)
}
