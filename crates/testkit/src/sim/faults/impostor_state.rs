//! The state of the impostor, which is an extra node that connects to servers with a false identity.

use atomix_protocol::{Index, LinkId, ServerId};

use crate::sim::devices::network::Node;
use crate::sim::faults::Class;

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
    pub(crate) guise: FalseIdentity,
    /// The id that the impostor claims.
    pub(crate) id: Option<ServerId>,
    /// Whether a server has dialled this node instead of a member.
    pub(crate) called: bool,
    /// The real member, while that one is reachable.
    pub(crate) rival: Option<Rival>,
}

/// The false identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FalseIdentity {
    /// A stopped member.
    Absent,
    /// A running member.
    Double,
    /// A server of another cluster with a member's id.
    Foreign,
    /// A client.
    Client,
}

impl FalseIdentity {
    pub(crate) fn class(self) -> Class {
        match self {
            FalseIdentity::Absent | FalseIdentity::Client => Class::InvalidMessages,
            FalseIdentity::Double => Class::DuplicateIdentity,
            FalseIdentity::Foreign => Class::ForeignClusterPeer,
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
