//! The part of a state machine that knows what clients may do.

use atomix_protocol::access::AccessToken;
use atomix_protocol::{Index, SessionId};
use bytes::Bytes;

/// Replicated rules and tokens. A server consults them before it logs or answers a request, never while it applies an entry.
pub trait Access {
    /// Returns a value that changes whenever rules or tokens change.
    fn version(&self) -> Index;

    /// Returns whether there are rules. Without rules, a server does not call [`Access::allows`].
    fn has_rules(&self) -> bool;

    /// Returns the name of the client that has this token.
    fn client_of(&self, token: &AccessToken) -> Option<&str>;

    /// Returns whether a rule allows an action to a client.
    fn allows(&self, client: &str, action: Action<'_>) -> bool;

    /// Returns whether a command only begins or ends a watch, closes a handle, or gives back what its session holds.
    fn is_for_readers(&self, session: SessionId, command: &Bytes) -> bool;

    /// Returns what a client uses already, if the command opens a resource.
    fn usage(&self, client: &str, session: SessionId, command: &Bytes) -> Option<Usage>;
}

/// What a client wants to do.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Action<'a> {
    /// Connect, have a session, and read the status of a server.
    Connect,
    /// Change members or the leader, read a backup, or join as a server.
    Manage,
    /// Log a command of a session.
    Command(SessionId, &'a Bytes),
    /// Get the answer to a query of a session.
    Query(SessionId, &'a Bytes),
    /// Get the events of all resources that a session has open.
    Events(SessionId),
}

/// What a client uses before it opens another resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// Number of the session's instances. `None` if the command adds none.
    pub handles: Option<u64>,
    /// Number of resources below the client's prefix. `None` if the command adds none.
    pub resources: Option<u64>,
}
