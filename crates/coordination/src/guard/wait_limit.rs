//! Timeouts for requests that wait, such as a request for a lock.

use std::time::Duration;

use atomix_resource::grant::{Denied, Refusal, Wait};
use atomix_resource::{LocalTime, Session};

use crate::error::LockError;

/// How long a request may wait. The servers enforce `wait` in cluster time, and the client enforces `until`
/// on its own clock (L4).
#[derive(Clone, Copy, Debug)]
pub(crate) struct WaitLimit {
    pub(crate) wait: Wait,
    pub(crate) until: Option<LocalTime>,
}

impl WaitLimit {
    pub(crate) const NONE: WaitLimit = WaitLimit { wait: Wait::No, until: None };
    pub(crate) const FOREVER: WaitLimit = WaitLimit { wait: Wait::Forever, until: None };

    /// Returns a timeout of `limit` from now. The client-side deadline lets the call time out even if the
    /// cluster is unreachable. A `limit` of zero has no such deadline, so the call waits for the cluster's
    /// response. As with `NONE`, the operation timeout applies instead.
    pub(crate) fn of(limit: Duration, session: &dyn Session) -> Self {
        let milliseconds = limit.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX);
        let until = (milliseconds > 0).then(|| session.now() + limit);
        WaitLimit { wait: Wait::Milliseconds(milliseconds), until }
    }
}

/// Awaits `request`. Returns `None` if the request timed out, or if it was a non-blocking request that
/// couldn't be granted immediately.
pub(crate) async fn attempt<T>(
    request: impl Future<Output = Result<T, Denied>>,
) -> Result<Option<T>, LockError> {
    match request.await {
        Ok(granted) => Ok(Some(granted)),
        Err(Denied::Refused(Refusal::Held | Refusal::TimedOut)) => Ok(None),
        Err(denied) => Err(denied.into()),
    }
}
