//! Opens a semaphore, with or without checking that it has the number of permits that the caller expects.

use std::sync::Arc;

use atomix_resource::{Consistency, Handle, ResourceError, ResourceHandle, Session, Sharing, open_checked};

use crate::semaphore::op::{Inspect, IsSet};
use crate::semaphore::state::Semaphore;

/// A handle that opens a semaphore without checking its number of permits.
pub(super) struct AsIs(pub(super) Handle<Semaphore>);

impl ResourceHandle for AsIs {
    type State = Semaphore;

    fn from_handle(handle: Handle<Semaphore>) -> Self {
        AsIs(handle)
    }
}

/// Opens a semaphore and checks its number of permits, repeating the check after a session recovery.
///
/// Unlike [`open_configured`](atomix_resource::open_configured), this function accepts a mismatch if the
/// number was set with `SetPermits`.
pub(super) fn open_compared(
    session: &Arc<dyn Session>,
    path: &str,
    permits: Option<u32>,
    sharing: Sharing,
) -> impl Future<Output = Result<Handle<Semaphore>, ResourceError>> + Send + use<> {
    open_checked(session, path, &permits, sharing, move |handle: Handle<Semaphore>| async move {
        let Some(wanted) = permits else { return Ok(()) };
        let Some(found) = conflicting_number(&handle, wanted).await? else { return Ok(()) };
        let path = handle.path().into();
        Err(ResourceError::OtherConfiguration { path, wanted: wanted.to_string(), found: found.to_string() })
    })
}

/// Returns the semaphore's number of permits if it differs from `wanted` and was never set with `SetPermits`.
async fn conflicting_number(handle: &Handle<Semaphore>, wanted: u32) -> Result<Option<u32>, ResourceError> {
    let (_, found) = handle.query(&Inspect {}, Consistency::Linearizable).await?;
    if found.permits == wanted {
        return Ok(None);
    }
    let (_, is_set) = handle.query(&IsSet {}, Consistency::Linearizable).await?;
    Ok((!is_set).then_some(found.permits))
}
