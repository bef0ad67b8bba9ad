//! How long a request waits for its grant.

use std::time::Duration;

use atomix_resource::grant::{Denied, Refusal, Wait};
use atomix_resource::{LocalTime, Session};

use crate::error::LockError;

/// How long a request waits: by the cluster's clock, and by this client's.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WaitLimit {
    pub(crate) wait: Wait,
    pub(crate) until: Option<LocalTime>,
}

impl WaitLimit {
    pub(crate) const NONE: WaitLimit = WaitLimit { wait: Wait::No, until: None };
    pub(crate) const FOREVER: WaitLimit = WaitLimit { wait: Wait::Forever, until: None };

    /// The call also ends in time if the cluster can't be reached.
    pub(crate) fn of(limit: Duration, session: &dyn Session) -> Self {
        let milliseconds = limit.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX);
        let until = (milliseconds > 0).then(|| session.now() + limit);
        WaitLimit { wait: Wait::Milliseconds(milliseconds), until }
    }
}

/// Waits for a grant. `None` if there was none in time.
pub(crate) async fn attempt<T>(
    request: impl Future<Output = Result<T, Denied>>,
) -> Result<Option<T>, LockError> {
    match request.await {
        Ok(granted) => Ok(Some(granted)),
        Err(Denied::Refused(Refusal::Held | Refusal::TimedOut)) => Ok(None),
        Err(denied) => Err(denied.into()),
    }
}
