//! Compares the number of permits that a client names with that of the semaphore.

use std::sync::Arc;

use atomix_resource::{Consistency, Handle, ResourceError, ResourceHandle, Session, Sharing};

use crate::semaphore::op::{Inspect, IsSet};
use crate::semaphore::state::Semaphore;

/// A semaphore that is opened without a comparison.
pub(super) struct Uncompared(pub(super) Handle<Semaphore>);

impl ResourceHandle for Uncompared {
    type State = Semaphore;

    fn from_handle(handle: Handle<Semaphore>) -> Self {
        Uncompared(handle)
    }
}

/// As [`open_configured`](atomix_resource::open_configured), but accepts each number that was set, also after
/// a recovery.
pub(super) fn open_compared(
    session: &Arc<dyn Session>,
    path: &str,
    permits: Option<u32>,
    sharing: Sharing,
) -> impl Future<Output = Result<Handle<Semaphore>, ResourceError>> + Send + use<> {
    let opening = Handle::open(session, path, &permits, sharing);
    async move {
        let Some(wanted) = permits else {
            return opening.await.map_err(|error| match error {
                ResourceError::BadConfiguration(path) => ResourceError::NotConfigured(path),
                other => other,
            });
        };
        let handle = opening.await?;
        if let Some(found) = conflicting_number(&handle, wanted).await? {
            let path = handle.path().into();
            let wanted = wanted.to_string();
            let found = found.to_string();
            return Err(ResourceError::OtherConfiguration { path, wanted, found });
        }
        handle.check_again(move |handle| {
            Box::pin(async move { Ok(conflicting_number(&handle, wanted).await?.is_none()) })
        });
        Ok(handle)
    }
}

/// Returns the number of the semaphore, if it differs from `wanted` and was never set.
async fn conflicting_number(handle: &Handle<Semaphore>, wanted: u32) -> Result<Option<u32>, ResourceError> {
    let (_, found) = handle.query(&Inspect {}, Consistency::Linearizable).await?;
    if found.permits == wanted {
        return Ok(None);
    }
    match handle.query(&IsSet {}, Consistency::Linearizable).await {
        Ok((_, true)) => Ok(None),
        // A cluster that does not know the query can't have set the number.
        Ok((_, false)) | Err(ResourceError::NotUnderstood { .. }) => Ok(Some(found.permits)),
        Err(error) => Err(error),
    }
}
