//! What a kind tells the registry about the grants of [delegated sessions](crate::delegation).

use atomix_protocol::{ClusterTime, Index};
use bytes::Bytes;

use crate::state::context::Caller;

/// The time between two polls of a request. The request gets no grant meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Absence {
    /// The caller may have skipped its turn, so all requests pass it.
    First,
    /// The caller polls in a loop, so requests pass it only while what it wants is free. Otherwise new readers
    /// would enter between any two polls of a writer, and starve it.
    Repeated,
}

/// What a kind tells the registry, so that delegated sessions can hold its grants.
#[derive(Debug)]
pub struct Holdable<R> {
    /// Returns what has become of a request. The kind must publish an event to a request that stops waiting, or
    /// whose grant is revoked.
    pub standing: fn(&R, Caller) -> Standing,
    /// The commands that a session may apply.
    pub commands: Commands,
}

/// The numbers of the commands for each step of a holding. A resource sees all of them from one [`Caller`], and
/// relies on one request for each. So a session applies no other command, whatever a client sends.
#[derive(Clone, Copy, Debug)]
pub struct Commands {
    /// The commands that request a grant.
    pub requests: &'static [u16],
    /// Those that change a grant.
    pub changes: &'static [u16],
    /// Those that end a request or a grant.
    pub endings: &'static [u16],
}

/// What has become of a request at a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It waits for its grant.
    Waiting,
    /// It has its grant.
    Held(Held),
    /// Its grant is revoked, and no other request gets it until it is given back.
    Revoked,
    /// It has ended.
    Gone,
}

/// The grant of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// Its fencing token.
    pub token: Option<Index>,
    /// Time from which the resource may give it to another request, although the session goes on.
    pub until: Option<ClusterTime>,
    /// A description in the kind's own encoding, which each renewal repeats.
    pub details: Bytes,
    /// What was handed out. A renewal leaves it out.
    pub data: Bytes,
}
