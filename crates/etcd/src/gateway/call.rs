//! The context that a handler receives for one call, which is either a single request or a stream.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tonic::Status;

use super::callers::Caller;
use super::reply_budget::ReplyWriter;
use super::{Result, Shared, refusals};
use crate::wire::messages::Header;

/// How often a long-running call checks whether it has to end.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Gives a handler access to the gateway and the caller. Clones refer to the same call, which counts toward
/// `MAX_CALLS` until the last clone is dropped.
#[derive(Clone)]
pub(super) struct CallContext(Arc<CallState>);

pub(super) struct CallState {
    pub(super) shared: Arc<Shared>,
    pub(super) caller: Arc<Caller>,
    pub(super) reply_writer: ReplyWriter,
    /// Whether the call must fail when this server has no leader, so that the client can switch to another
    /// server.
    needs_leader: bool,
    _permit: OwnedSemaphorePermit,
}

impl Deref for CallContext {
    type Target = CallState;

    fn deref(&self) -> &CallState {
        &self.0
    }
}

impl CallContext {
    pub(super) fn begin(shared: Arc<Shared>, caller: Arc<Caller>, needs_leader: bool) -> Result<CallContext> {
        let permit = shared.calls.clone().try_acquire_owned().map_err(|_| refusals::too_many_requests())?;
        let reply_writer = ReplyWriter::new(shared.reply_budget.clone());
        Ok(CallContext(Arc::new(CallState { shared, caller, reply_writer, needs_leader, _permit: permit })))
    }

    pub(super) fn header(&self, revision: i64) -> Option<Header> {
        Some(self.shared.cluster.header(revision))
    }

    /// Waits until a stream or a blocked call has to end, and returns the error to send.
    ///
    /// That happens when the gateway stops, when the caller loses its read permission, or when the call
    /// requires a leader and the server has been without one for too long.
    pub(super) async fn ended(self) -> Status {
        let mut is_stopping = self.shared.is_stopping.clone();
        let checks = async {
            loop {
                sleep(CHECK_INTERVAL).await;
                if self.needs_leader && self.shared.cluster.is_cut_off() {
                    return refusals::no_leader();
                }
                if let Some(denial) = self.caller.admit().await.err().filter(refusals::is_denial) {
                    return denial;
                }
            }
        };
        tokio::select! {
            _ = is_stopping.wait_for(|is_stopping| *is_stopping) => refusals::stopped(),
            reason = checks => reason,
        }
    }
}

/// Runs lengthy work on a blocking thread, so that it doesn't delay other calls.
pub(super) async fn in_background<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    spawn_blocking(work).await.map_err(|error| refusals::own(tonic::Code::Internal, error))
}
