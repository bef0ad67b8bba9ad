//! State of the two nodes that are neither servers nor clients: the operator's console and the impostor.

use atomix_protocol::change::Change;
use atomix_protocol::client::ManageAction;
use atomix_protocol::{Index, LinkId, ServerId, Term};

use crate::sim::devices::network::Node;
use crate::sim::faults::Class;
use crate::sim::run::settings::Time;

/// State of the console.
#[derive(Debug, Default)]
pub(crate) struct Console {
    pub(crate) links: u64,
    pub(crate) asking: Option<Asking>,
    /// The change in progress when all faults ended. A leader may have received it without handling it.
    pub(crate) late: Option<Change>,
    /// One element for each requested change that may have been carried out, or may still be.
    pub(crate) open: Vec<Change>,
    refused: Vec<Change>,
}

#[derive(Debug)]
pub(crate) struct Asking {
    /// Each request has its own connection. The number of the connection is also the ticket.
    pub(crate) link: LinkId,
    pub(crate) server: Node,
    pub(crate) action: ManageAction,
    pub(crate) since: Time,
    pub(crate) redirections: u32,
    /// Term of the server at the time of the request.
    pub(crate) term: Term,
}

impl Console {
    /// The leader has refused one request for this change.
    pub(crate) fn refused(&mut self, change: &Change) {
        self.refused.extend(self.open.iter().position(|open| open == change).map(|at| self.open.remove(at)));
    }

    /// Changes whose every request was refused.
    pub(crate) fn refused_for_good(&self) -> impl Iterator<Item = &Change> {
        self.refused.iter().filter(|change| !self.open.contains(change))
    }
}

/// A node with a false identity. It has one connection at a time.
#[derive(Debug, Default)]
pub(crate) struct Impostor {
    pub(crate) links: u64,
    pub(crate) at: Option<Visit>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Visit {
    pub(crate) link: LinkId,
    pub(crate) server: Node,
    pub(crate) guise: Guise,
    /// The id that the impostor claims.
    pub(crate) id: Option<ServerId>,
    /// Whether a server has dialled this node instead of a member.
    pub(crate) called: bool,
    /// The real member, while that one is reachable.
    pub(crate) rival: Option<Rival>,
}

/// The false identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Guise {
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
    pub(crate) fn class(self) -> Class {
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
pub(crate) struct Rival {
    pub(crate) real: Node,
    pub(crate) id: ServerId,
    pub(crate) epochs: (u32, u32),
    /// Numbers of lasting faults and of broken connections so far.
    pub(crate) faults: (u64, u64),
    pub(crate) configuration: Option<Index>,
}
