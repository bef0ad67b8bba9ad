//! Reports for operators about slow calls into a resource's code.

use alloc::string::String;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::SessionId;

/// A command, query or notification that a resource took a long time to handle.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowCall {
    /// The path of the resource, or an empty string if the call can't be attributed to a single resource.
    pub path: String,
    /// A human-readable description of the operation.
    pub operation: String,
    /// The session that sent the request, or `None` for timers and session cleanups.
    pub session: Option<SessionId>,
    /// A description of that session's client, or an empty string if the client is unknown.
    pub client: String,
    /// How long the call took, or how long it has been running so far.
    pub duration: Duration,
    /// The time since the call returned, or `None` if it is still running.
    pub age: Option<Duration>,
}
