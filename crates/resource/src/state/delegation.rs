//! Delegated sessions: the cluster holds grants for a caller that has no client, and any gateway serves that
//! caller (L31).
//!
//! A gateway opens an ordinary session, [delegates](Command::Delegate) it, and drops its client. From then on
//! the registry does what the client did. It keeps the session's *holdings*, follows their events, and ends the
//! session when its caller is silent. Each request of the caller is one command, which a gateway sends in a
//! session of its own. So gateways keep nothing.
//!
//! Each holding has an instance of its own, and its request has the sequence [`REQUEST`]. So a gateway can encode
//! the commands that end a holding in advance, and the registry needs to know little of a kind: see
//! [`Holdable`].
//!
//! A request is *absent* between two polls. It keeps its place, but its resource passes over it, because the caller
//! has had its answer and may never ask again.
//!
//! | module | job |
//! |---|---|
//! | `wire` | commands and answers |
//! | `client` | runs in gateways: sends them |
//! | `session`, `table` | the replicated state |
//! | `agent` | acts for one session at its resources |
//! | `registry` | applies commands, timers and the end of a session |
//! | `admission` | what a leader asks before it logs a command |
//! | `legacy` | frozen rules for the entries of earlier releases |

mod admission;
mod agent;
mod client;
mod legacy;
mod registry;
mod session;
mod table;
pub(crate) mod wire;

use atomix_protocol::{ClusterTime, Index};
use bytes::Bytes;

pub use self::client::{Wakes, await_delivery, check_completions, is_available, open_error, reply_of, send};
pub(crate) use self::table::Delegations;
pub use self::wire::{
    Action, Answer, Ask, Call, Command, DONE, Key, Loss, Name, Origin, Poll, Promise, REQUEST, Renewal,
    Shortage, Terms, digest,
};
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
