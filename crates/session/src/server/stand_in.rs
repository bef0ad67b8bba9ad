//! The information that remains available to a server while its state machine is running a call on another
//! thread.

use atomix_protocol::EntryNumber;
use bytes::Bytes;

use crate::server::access::Access;

/// Responds on behalf of a [`StateMachine`](crate::StateMachine) that is busy with a call.
///
/// The server requests a new stand-in whenever the ACL rules change, and after it restores a snapshot.
pub trait StandIn: Send {
    /// Returns the ACL rules and access tokens. The server only uses them to look up tokens, and to check
    /// actions that don't involve a session.
    fn access(&self) -> Option<&dyn Access>;

    /// Returns the path of the resource whose code was called most recently, and a description of the
    /// operation.
    ///
    /// Returns `None` unless that call was made for the log entry at `index`, or for a query right after that
    /// entry.
    fn last_call(&self, index: EntryNumber) -> Option<(String, String)>;

    /// Returns the error response for a query that hung. The response must keep the client from retrying the
    /// query.
    fn failed_answer(&self, reason: &str) -> Bytes;
}
