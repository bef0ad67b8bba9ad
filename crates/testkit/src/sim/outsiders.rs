//! State of the two nodes that are neither servers nor clients: the operator's console and the impostor.

use atomix_protocol::change::Change;
use atomix_protocol::client::ManageAction;
use atomix_protocol::{Index, LinkId, ServerId, Term};

use super::faults::Class;
use super::network::Node;
use super::settings::Time;

/// State of the console.
#[derive(Debug, Default)]
pub(super) struct Console {
    pub(super) links: u64,
    pub(super) asking: Option<Asking>,
    /// The change in progress when all faults ended. A leader may have received it without handling it.
    pub(super) late: Option<Change>,
    /// One element for each requested change that may have been carried out, or may still be.
    pub(super) open: Vec<Change>,
    refused: Vec<Change>,
}

#[derive(Debug)]
pub(super) struct Asking {
    /// Each request has its own connection. The number of the connection is also the ticket.
    pub(super) link: LinkId,
    pub(super) server: Node,
    pub(super) action: ManageAction,
    pub(super) since: Time,
    pub(super) redirections: u32,
    /// Term of the server at the time of the request.
    pub(super) term: Term,
}

impl Console {
    /// The leader has refused one request for this change.
    pub(super) fn refused(&mut self, change: &Change) {
        self.refused.extend(self.open.iter().position(|open| open == change).map(|at| self.open.remove(at)));
    }

    /// Changes whose every request was refused.
    pub(super) fn refused_for_good(&self) -> impl Iterator<Item = &Change> {
        self.refused.iter().filter(|change| !self.open.contains(change))
    }
}

/// A node with a false identity. It has one connection at a time.
#[derive(Debug, Default)]
pub(super) struct Impostor {
    pub(super) links: u64,
    pub(super) at: Option<Visit>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Visit {
    pub(super) link: LinkId,
    pub(super) server: Node,
    pub(super) guise: Guise,
    /// The id that the impostor claims.
    pub(super) id: Option<ServerId>,
    /// Whether a server has dialled this node instead of a member.
    pub(super) called: bool,
    /// The real member, while that one is reachable.
    pub(super) rival: Option<Rival>,
}

/// The false identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Guise {
    /// A stopped member.
    Absent,
    /// A running member.
    Double,
    /// A server of another cluster with a member's id.
    Foreign,
    /// A client.
    Client,
}

impl Guise {
    pub(super) fn class(self) -> Class {
        match self {
            Guise::Absent | Guise::Client => Class::X3,
            Guise::Double => Class::O2,
            Guise::Foreign => Class::N12,
        }
    }
}

/// The real member, while it is reachable. The value changes whenever anything happens to the two servers or
/// between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rival {
    pub(super) real: Node,
    pub(super) id: ServerId,
    pub(super) epochs: (u32, u32),
    /// Numbers of lasting faults and of broken connections so far.
    pub(super) faults: (u64, u64),
    pub(super) configuration: Option<Index>,
}
