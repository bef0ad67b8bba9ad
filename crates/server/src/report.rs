//! What a server reports to its process: its status, and why it has ended.

use atomix_protocol::status::Status;
use tokio::sync::watch;

use crate::ServerError;

/// The sending side of a server's status and of its end. The event loop shares it with the task that
/// supervises the loop.
///
/// Receivers keep the last status for ever. So each end goes through [`Report::end`], also one after which no
/// code of the loop runs.
pub(crate) struct Report {
    pub(crate) status: watch::Sender<Status>,
    ended: watch::Sender<Option<ServerError>>,
}

impl Report {
    pub(crate) fn new(status: Status) -> Self {
        Report { status: watch::Sender::new(status), ended: watch::Sender::new(None) }
    }

    /// Returns a receiver of the reason why the server has stopped serving.
    pub(crate) fn ended(&self) -> watch::Receiver<Option<ServerError>> {
        self.ended.subscribe()
    }

    /// Reports that the server has stopped serving. Only the first call has an effect, because it has the
    /// cause.
    pub(crate) fn end(&self, reason: &ServerError) {
        if self.ended.borrow().is_some() {
            return;
        }
        // The status comes first, so that a caller which learns of the end never reads a status from before.
        self.status.send_modify(|status| mark_as_ended(status, reason));
        self.ended.send_replace(Some(reason.clone()));
    }
}

impl Drop for Report {
    /// A runtime that shuts down drops the server's tasks, and does not run them again.
    fn drop(&mut self) {
        self.end(&ServerError::ShutDown);
    }
}

fn mark_as_ended(status: &mut Status, reason: &ServerError) {
    status.leader = None;
    status.votes = false;
    // The engine's own notice about a failed disk or a removal names the cause and the remedy.
    let is_explained = match reason {
        ServerError::Storage(_) => status.role == "failed",
        ServerError::ShutDown => status.role == "removed",
        _ => false,
    };
    if !is_explained {
        status.role = "stopped".into();
        status.notice = format!("stopped: {reason}");
    }
}
