//! Stopped resources. A resource stops if its code panics (M5), or if servers have different copies of it
//! (M6).
//!
//! All replicas call the same code with the same arguments, so it panics on all of them, also after a
//! restart. If the panic ended the servers, none could start again. Instead, the state returns to what it was
//! before the call, and the resource takes no further operations.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use atomix_protocol::stop::{ResumeReply, revision_of};
use atomix_protocol::{Index, ResourceId, SessionId};
use atomix_session::{Context as EntryContext, Slice, TimerId};
use serde::{Deserialize, Serialize};

use super::journal::RecordedCall;
use super::state::State;
use crate::wire::MAX_REASON_CHARS;

/// The end of a reason, if the state could not return to what it was before.
pub(crate) const NOT_REPEATABLE: &str = "The state may contain changes of this entry, because earlier calls \
    behaved differently when the server repeated them. Its code must depend on nothing but its state and its \
    arguments";

/// Why a resource has stopped, and what it needs to resume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StopRecord {
    /// The error that each operation returns.
    pub(crate) reason: String,
    /// The entry at which its code panicked, if it did.
    pub(crate) since: Option<Index>,
    /// Whether a log entry records the stop. Then it also counts if a later program applies the earlier
    /// entries without a panic.
    pub(crate) is_logged: bool,
    /// The revision of the kind's code that all servers had.
    pub(crate) revision: u16,
    /// Notifications that arrived since the stop, in order. The resource gets them when it is resumed.
    pub(crate) missed: Vec<Notification>,
}

/// A notification of a resource. It needs no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Notification {
    /// A timer has fired.
    Timer(TimerId),
    /// A session has ended.
    End(SessionId),
}

/// Outcome of a call that can change a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CallOutcome<T> {
    Done(T),
    /// The resource has stopped, in this call or before. Nothing was changed.
    Stopped(String),
    /// There is no such resource.
    Missing,
}

impl State {
    /// Stops a resource.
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

    /// Notifies a resource. For a stopped resource, keeps the notification until it is resumed.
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
            |slice| Some(RecordedCall::Notification(notification, *slice)),
        );
        match outcome {
            CallOutcome::Done(slice) => {
                // The notification may have ended the last state that kept an unused resource.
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

/// Calls the code of a program's own resource. Returns a panic as an error.
pub(crate) fn guarded<T>(call: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(call))
        .map_err(|panic| message_of(&*panic).chars().take(MAX_REASON_CHARS).collect())
}

fn message_of(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

/// Returns the error for operations after a panic at this entry.
pub(crate) fn reason(index: Index, message: &str) -> String {
    format!("the resource has stopped: its code panicked at entry {index}: {message}")
}
