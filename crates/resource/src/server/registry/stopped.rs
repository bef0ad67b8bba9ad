//! Stops and resumes resources. A custom resource is stopped if its code panics (M5) or if the servers'
//! copies of it diverge (M6).
//!
//! Every server calls the same code with the same arguments, so a panic happens on all of them, and happens
//! again after a restart. If the panic crashed the servers, none of them could start again. Instead, the call
//! is undone and the resource rejects all operations until it is resumed.
//!
//! A server that stores the command, exits before the snapshot that covers it, and restarts with fixed code
//! can still diverge. It logs a warning, and an operator should repair its copy before resuming the resource.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use atomix_protocol::stop::{ResumeReply, revision_of};
use atomix_protocol::{Index, ResourceId, SessionId};
use atomix_session::{Context as EntryContext, Slice, TimerId};
use serde::{Deserialize, Serialize};

use super::journal::RecordedCall;
use super::state::State;
use crate::wire::MAX_REASON_CHARS;

/// The text that is appended to the reason for a stop if the failed call couldn't be undone.
pub(crate) const NOT_REPEATABLE: &str = "The state may contain changes of this entry, because earlier calls \
    behaved differently when the server repeated them. Its code must depend on nothing but its state and its \
    arguments";

/// Why a resource was stopped, and the information that is needed to resume it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StopRecord {
    /// The error message that every operation on the resource returns.
    pub(crate) reason: String,
    /// The index of the log entry in which the resource panicked or couldn't be rolled back. `None` if the
    /// resource was stopped because its copies diverged.
    pub(crate) since: Option<Index>,
    /// Whether the log records that the resource was stopped. If it does, the resource stops even when a
    /// newer build of the application replays the earlier entries without panicking.
    pub(crate) is_logged: bool,
    /// The code revision that the cluster had enabled when the resource stopped. Resuming requires a higher
    /// one.
    pub(crate) revision: u16,
    /// The notifications that the resource missed, in order. They are delivered when it is resumed.
    pub(crate) missed: Vec<Notification>,
}

/// A notification that the registry delivers to a resource. Unlike a command, it needs no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Notification {
    /// One of the resource's timers fired.
    Timer(TimerId),
    /// A session ended.
    End(SessionId),
}

/// The outcome of a call that can change a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CallOutcome<T> {
    Done(T),
    /// The resource is stopped for the given reason, either because of this call or an earlier one.
    Stopped(String),
    /// The resource doesn't exist.
    Missing,
}

impl State {
    /// Marks a resource as stopped, so that every operation on it fails with `reason`.
    pub(crate) fn stop(
        &mut self,
        entry: &EntryContext<'_>,
        resource: ResourceId,
        since: Option<Index>,
        is_logged: bool,
        reason: String,
    ) {
        let Some(slot) = self.resources.get(&resource) else { return };
        let revision = entry.level(&revision_of(slot.kind));
        let stopped = StopRecord { reason, since, is_logged, revision, missed: Vec::new() };
        self.stopped.insert(resource, stopped);
    }

    /// Notifies a resource. If the resource is stopped, saves the notification until it is resumed.
    pub(crate) fn notify(
        &mut self,
        entry: &mut EntryContext<'_>,
        resource: ResourceId,
        notification: Notification,
    ) -> Slice {
        let words = match notification {
            Notification::Timer(_) => "a timer",
            Notification::End(_) => "the clean-up after a session",
        };
        self.note_entry_point(entry, resource, words);
        let outcome = self.change_recorded(
            entry,
            resource,
            |machine, mut context| machine.notify(&mut context, notification),
            |_| false,
            |slice| Some(RecordedCall::Notification(notification, *slice)),
        );
        match outcome {
            CallOutcome::Done(slice) => {
                // If no session has the resource open, the notification may have left it idle and removable.
                if !self.users.contains_key(&resource) {
                    self.remove_idle(resource);
                }
                slice
            }
            CallOutcome::Missing => Slice::Done,
            CallOutcome::Stopped(_) => {
                if let Some(stopped) = self.stopped.get_mut(&resource) {
                    stopped.missed.push(notification);
                }
                Slice::Done
            }
        }
    }

    /// Resumes a stopped resource, and delivers the notifications that it missed.
    pub(crate) fn resume(&mut self, entry: &mut EntryContext<'_>, resource: ResourceId) -> ResumeReply {
        self.digester.on_resumed(entry.index(), resource);
        let missed = self.stopped.remove(&resource).map(|stopped| stopped.missed);
        for notification in missed.into_iter().flatten() {
            while self.notify(entry, resource, notification) == Slice::More {}
        }
        if self.stopped.contains_key(&resource) { ResumeReply::StoppedAgain } else { ResumeReply::Resumed }
    }
}

/// Runs a resource's code, and converts a panic into an error that holds the panic's message.
pub(crate) fn guarded<T>(call: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(call))
        .map_err(|panic| message_of(&*panic).chars().take(MAX_REASON_CHARS).collect())
}

fn message_of(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

/// Returns the error message for operations on a resource that panicked at the log entry `index`.
pub(crate) fn reason(index: Index, message: &str) -> String {
    format!("the resource has stopped: its code panicked at entry {index}: {message}")
}
