//! The interface through which a state machine tells the server what each client is allowed to do.

use atomix_protocol::access::AccessToken;
use atomix_protocol::missing_right::MissingRight;
use atomix_protocol::{EntryNumber, InstanceId, SessionId};
use bytes::Bytes;

/// The replicated ACL rules and access tokens of a state machine.
///
/// A server checks them before it logs or answers a request. It never checks them while applying a log entry.
pub trait Access {
    /// Returns a value that changes whenever the ACL rules or access tokens change.
    fn version(&self) -> EntryNumber;

    /// Returns `true` if any ACL rules exist. If there are none, the server doesn't call [`Access::allows`].
    fn has_rules(&self) -> bool;

    /// Returns the name of the client that `token` belongs to, or `None` if the token is unknown.
    fn client_of(&self, token: &AccessToken) -> Option<&str>;

    /// Returns `true` if an ACL rule allows `client` to perform `action`.
    fn allows(&self, client: &str, action: Action<'_>) -> bool;

    /// Returns the permission that a client is missing for an action, or `None` if no ACL rule could allow
    /// the action.
    fn missing_right(&self, _client: &str, _action: Action<'_>) -> Option<MissingRight> {
        None
    }

    /// Returns the first `most` paths at and below which `client` may read, in sorted order. Omits any path
    /// that is below another one.
    fn folders_of(&self, _client: &str, _most: usize) -> Vec<String> {
        Vec::new()
    }

    /// Returns `true` if a command only starts or stops a watch, closes a handle, or releases something that
    /// its session holds.
    fn is_for_readers(&self, session: SessionId, command: &Bytes) -> bool;

    /// Returns the client's current usage of handles and resources if `command` opens a resource, and `None`
    /// otherwise.
    fn usage(&self, client: &str, session: SessionId, command: &Bytes) -> Option<Usage>;

    /// Returns a restricted command to log in place of `command`. This is needed if the command is allowed
    /// now, but could exceed the client's permissions by the time it is applied.
    ///
    /// The replacement must have the same effect as the original if the client's permissions cover that
    /// effect, and no effect otherwise.
    fn confine(&self, _client: &str, _command: &Bytes) -> Option<Bytes> {
        None
    }

    /// Returns `true` if a response shows that a replacement command from [`Access::confine`] had no effect.
    fn is_refusal(&self, _reply: &Bytes) -> bool {
        false
    }

    /// Returns `true` if a client isn't allowed to change anything within a scope.
    fn only_reads(&self, _client: &str, _scope: Scope<'_>) -> bool {
        false
    }

    /// Returns `true` if a client may keep an instance open, but may not see its events. The client then
    /// receives an empty event in place of each one.
    fn hides_events(&self, _client: &str, _instance: InstanceId) -> bool {
        false
    }
}

/// The set of resources that [`Access::only_reads`] checks.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Scope<'a> {
    /// All resources.
    Cluster,
    /// The resource that the given command opens. This only applies if writes to that resource may have to
    /// wait for their events to be delivered.
    Opening(&'a Bytes),
    /// At least one of the resources that the given session has open. A resource counts only if writes to it
    /// may have to wait for their events to be delivered.
    Session(SessionId),
    /// The resource of the given instance. If the instance is closed, the client can't change anything
    /// through it.
    Instance(InstanceId),
}

/// An action that a client needs permission for.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Action<'a> {
    /// Connecting, opening a session, and reading a server's status.
    Connect,
    /// Changing the membership or the leader, reading a backup, or joining the cluster as a server.
    Manage,
    /// Adding the given command of a session to the log.
    Command(SessionId, &'a Bytes),
    /// Receiving the response to the given query of a session.
    Query(SessionId, &'a Bytes),
    /// Receiving the events of all resources that a session has open.
    Events(SessionId),
}

/// The handles and resources that a client is using before it opens another resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The number of resource instances that the session has open, or `None` if the command doesn't add one.
    pub handles: Option<u64>,
    /// The number of resources below the client's path prefix, or `None` if the command doesn't create one.
    pub resources: Option<u64>,
}
