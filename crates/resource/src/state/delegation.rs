//! The interface through which a resource type lets [delegated sessions](crate::delegation) hold its locks,
//! permits or tasks.

use atomix_protocol::{ClusterTime, Index};
use bytes::Bytes;

use crate::state::context::Caller;

/// Marks a delegated session's waiting request as *absent*, which means that no poll is currently waiting for
/// it. An absent request isn't granted anything (L31).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Absence {
    /// This is the first time that no poll is waiting for the request. The caller may never poll again, so
    /// any later request can overtake this one.
    First,
    /// The request was absent before and was then polled again, so its caller is polling in a loop.
    ///
    /// Later requests can overtake this one only while the capacity that it wants is free. Without that
    /// restriction, new readers could starve a writer by acquiring the lock between the writer's polls.
    Repeated,
}

/// Allows delegated sessions to hold a resource type's locks or permits. It tells the registry which commands
/// those sessions may use, and how to check the status of their requests.
#[derive(Debug)]
pub struct Holdable<R> {
    /// Returns the current status of a request.
    ///
    /// The resource must publish an event to a request when the request stops waiting, and when what it holds
    /// is revoked.
    pub standing: fn(&R, Caller) -> Standing,
    /// The commands that a delegated session may apply.
    pub commands: Commands,
}

/// The numbers of the commands that a delegated session may use to acquire, change and release a lock or
/// permit.
///
/// The resource sees all commands for one holding as coming from the same [`Caller`], and relies on each
/// caller making only one request. The session therefore applies no other commands, regardless of what a
/// client sends.
#[derive(Clone, Copy, Debug)]
pub struct Commands {
    /// The commands that request a lock or permit.
    pub requests: &'static [u16],
    /// The commands that change what a request holds.
    pub changes: &'static [u16],
    /// The commands that withdraw a request or release what it holds.
    pub endings: &'static [u16],
}

/// The status of a request for a lock, permit or similar.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The request is waiting in the queue.
    Waiting,
    /// The request was granted, and still holds what it asked for.
    Held(Held),
    /// The request's lock or permit was revoked. No other request can acquire it until it is released.
    Revoked,
    /// The request's task was aborted, and holds up other tasks until the request releases it.
    Aborted,
    /// The request is neither waiting nor holding anything.
    Gone,
}

/// Describes what a granted request holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// The fencing token, if there is one.
    pub token: Option<Index>,
    /// The time after which the resource may reassign what this request holds, even though the holder's
    /// session is still open.
    pub until: Option<ClusterTime>,
    /// A description in the resource type's own encoding. It is included in the response to every renewal.
    pub details: Bytes,
    /// The data that the resource delivered with the grant. It is left out of renewal responses.
    pub data: Bytes,
}
