//! Calls of resources that have kept a server busy, for operators.

use alloc::string::String;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::SessionId;

/// A command, a query or a notification of a resource that has taken long.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowCall {
    /// Path of the resource. Empty if the call concerns no single resource.
    pub path: String,
    /// The operation, in words.
    pub operation: String,
    /// The session that has sent the request. `None` for timers and clean-ups.
    pub session: Option<SessionId>,
    /// The client of that session. Empty if the server does not know it.
    pub client: String,
    /// How long the call has taken, or has been running.
    pub duration: Duration,
    /// Time since the call has returned. `None` while it runs.
    pub age: Option<Duration>,
}
