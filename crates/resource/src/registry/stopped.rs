//! Stopped resources. A resource stops if its code panics (M5), or if servers have different copies of it
//! (M6).
//!
//! All replicas call the same code with the same arguments, so it panics on all of them, also after a
//! restart. If the panic ended the servers, none could start again. Instead, the state returns to what it was
//! before the call, and the resource takes no further operations.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use atomix_protocol::{Index, SessionId};
use atomix_session::TimerId;
use serde::{Deserialize, Serialize};

/// Longest reason, in characters.
pub(crate) const REASON: usize = 1_000;

/// A resource that has stopped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stopped {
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
pub(crate) enum Changed<T> {
    Done(T),
    /// The resource has stopped, in this call or before. Nothing was changed.
    Stopped(String),
    /// There is no such resource.
    Missing,
}

/// Returns whether a panic in the code of this kind stops only the resource. Atomix's own kinds lack this
/// protection, because it costs a clone of the state for each call.
pub(crate) fn is_guarded(kind: &str) -> bool {
    !kind.starts_with("std/") && kind != "map" && kind != "lock"
}

/// Calls the code of a program's own resource. Returns a panic as an error.
pub(crate) fn guarded<T>(call: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(call)).map_err(|panic| message_of(&*panic).chars().take(REASON).collect())
}

fn message_of(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

/// Returns the error for operations after a panic at this entry.
pub(crate) fn reason(index: Index, message: &str) -> String {
    format!("the resource has stopped: its code panicked at entry {index}: {message}")
}
