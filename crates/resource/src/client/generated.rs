//! Names for the code that `#[resource]` writes. Programs do not use them.

use std::fmt::Display;
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub use serde;

use crate::client::call::Call;
use crate::client::transaction::error::TransactionError;
use crate::client::transaction::read::Read;
use crate::client::transaction::scope::describe;
pub use crate::encoding::outline::Outline;
use crate::error::ResourceError;
use crate::error::call::CallError;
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

/// Waits for a read of a transaction.
pub async fn read<T>(read: Result<Read<T>, TransactionError>) -> Result<T, TransactionError> {
    read?.await
}

/// Chooses the text for a command's error of the concrete type `E`. The inherent constant hides that of
/// [`LacksDisplay`] where it applies.
#[derive(Debug)]
pub struct Explanation<E>(PhantomData<E>);

impl<E: Display> Explanation<E> {
    /// Returns the error's own text.
    pub const TEXT: fn(E) -> String = |error| error.to_string();
}

/// The [`Explanation`] of all other types.
pub trait LacksDisplay<E: Serialize> {
    /// Returns the error as JSON.
    const TEXT: fn(E) -> String = describe;
}

impl<E: Serialize> LacksDisplay<E> for Explanation<E> {}

/// Finds out whether the concrete type `T` is a `Result`, also behind an alias. The inherent constant hides
/// that of [`NoResult`] where it applies.
#[derive(Debug)]
pub struct Refusable<T>(PhantomData<T>);

impl<T, E: Serialize> Refusable<Result<T, E>> {
    /// Returns the error as JSON.
    pub const EXPLAIN: Option<ExplainReply<Result<T, E>>> = Some(|reply| reply.err().map(describe));
}

/// The [`Refusable`] of all other types.
pub trait NoResult<T> {
    /// No reply of this type refuses a transaction.
    const EXPLAIN: Option<ExplainReply<T>> = None;
}

impl<T> NoResult<T> for Refusable<T> {}

/// Returns the text of a reply that is an error.
pub type ExplainReply<T> = fn(T) -> Option<String>;
