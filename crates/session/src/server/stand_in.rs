//! What a server may ask while its state machine is busy with a call on another thread.

use atomix_protocol::Index;
use bytes::Bytes;

use crate::server::access::Access;

/// Answers for a [`StateMachine`](crate::StateMachine) that is in a call. A server gets a new one whenever the
/// rules change, and after a restore.
pub trait StandIn: Send {
    /// Returns the rules. The server asks only about tokens, and about actions without a session.
    fn access(&self) -> Option<&dyn Access>;

    /// Returns the path of the resource whose code was entered last, and the operation in words. `None` unless
    /// that happened at the entry `index`, or in a query right after it.
    fn last_call(&self, index: Index) -> Option<(String, String)>;

    /// Returns the answer for a query that does not return. Its client must not repeat the query.
    fn failed_answer(&self, reason: &str) -> Bytes;
}
