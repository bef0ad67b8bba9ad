//! The part of a state machine that knows what clients may do.

use atomix_protocol::access::AccessToken;
use atomix_protocol::missing_right::MissingRight;
use atomix_protocol::{Index, InstanceId, SessionId};
use bytes::Bytes;

/// Replicated rules and tokens. A server consults them before it logs or answers a request, never while it
/// applies an entry.
pub trait Access {
    /// Returns a value that changes whenever rules or tokens change.
    fn version(&self) -> Index;

    /// Returns whether there are rules. Without rules, a server does not call [`Access::allows`].
    fn has_rules(&self) -> bool;

    /// Returns the name of the client that has this token.
    fn client_of(&self, token: &AccessToken) -> Option<&str>;

    /// Returns whether a rule allows an action to a client.
    fn allows(&self, client: &str, action: Action<'_>) -> bool;

    /// Returns the right that a client lacks for an action. `None` if no rule could allow the action.
    fn missing_right(&self, _client: &str, _action: Action<'_>) -> Option<MissingRight> {
        None
    }

    /// Returns whether a command only begins or ends a watch, closes a handle, or gives back what its session
    /// holds.
    fn is_for_readers(&self, session: SessionId, command: &Bytes) -> bool;

    /// Returns what a client uses already, if the command opens a resource.
    fn usage(&self, client: &str, session: SessionId, command: &Bytes) -> Option<Usage>;

    /// Returns what to log in place of an allowed command, if the command could exceed the client's rights by
    /// the time it is applied. The replacement has the same effect while the rights cover it, and no effect
    /// otherwise.
    fn confine(&self, _client: &str, _command: &Bytes) -> Option<Bytes> {
        None
    }

    /// Returns whether a reply shows that a replacement from [`Access::confine`] had no effect.
    fn is_refusal(&self, _reply: &Bytes) -> bool {
        false
    }

    /// Returns whether a client may change nothing within a scope.
    fn only_reads(&self, _client: &str, _scope: Scope<'_>) -> bool {
        false
    }
}

/// The resources for which [`Access::only_reads`] decides.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Scope<'a> {
    /// All resources.
    Cluster,
    /// The resource that a command opens, if its writers may wait for the delivery of events.
    Opening(&'a Bytes),
    /// At least one such resource among those that a session has open.
    Session(SessionId),
    /// The resource of an instance. A client may change nothing through an instance that is closed.
    Instance(InstanceId),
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
