//! The table of this server's connections, or *links*, with the stage and the next deadline of each.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;

use atomix_protocol::client::{ClientRequest, Seen};
use atomix_protocol::handshake::Hello;
use atomix_protocol::introduction::Introduction;
use atomix_protocol::{Address, BootNonce, Incarnation, LinkId, LocalTime, ServerId, SessionId};

use super::pacing::Pacing;
use super::traffic::Traffic;
use crate::admission::origin::Origin;
use crate::calls::scheduler::Share;
use crate::connections::naming::Naming;
use crate::connections::spares::Spares;

/// The interval between pings on a connection that this server dialed.
pub(crate) const PROBE_EVERY: Duration = Duration::from_secs(1);
/// How long a process has to respond to a ping before it loses its connection. This is used, for example,
/// when a second process claims its server ID (I5).
pub(crate) const CONTEST: Duration = Duration::from_secs(1);

/// One connection.
#[derive(Debug)]
pub(crate) struct Link {
    /// The address that this server dialed, or `None` if it accepted the connection.
    pub(crate) dialed: Option<Address>,
    pub(crate) stage: LinkStage,
    pub(crate) origin: Origin,
    pub(crate) naming: Naming,
    /// The account that this connection is charged to. Connections between members have none.
    pub(crate) account: Option<Arc<str>>,
    /// The feature level of the other end, or zero before its handshake.
    pub(crate) feature_level: u32,
    /// The feature versions that a joining server announced, if any.
    pub(crate) joiner_levels: Option<BTreeMap<String, u16>>,
    /// Whether the server that opened this connection sent a profile, which shows that it was started from
    /// seeds.
    pub(crate) has_profile: bool,
    /// Whether the joining server that opened this connection has an ephemeral disk, and must not be added to
    /// a cluster that has only persistent ones.
    pub(crate) avoids_persistent: bool,
    /// The number of liveness checks since the last frame arrived.
    pub(crate) unanswered: u32,
    /// Set if this connection carries a relayed client. `origin` then describes the client, not the relay.
    pub(crate) relayed: Option<Relayed>,
    pub(crate) voter_check: VoterCheck,
    deadline: Option<LocalTime>,
}

/// How far a reserve member has got with asking a voter whether a client's name has any permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VoterCheck {
    /// The question is answered, or doesn't arise.
    Settled,
    Pending,
    /// The client was admitted without an answer, so it must learn nothing about the rest of the cluster.
    Unconfirmed,
}

impl Link {
    pub(crate) fn has_deadline(&self) -> bool {
        self.deadline.is_some()
    }

    pub(crate) fn usage(&self) -> LinkUse {
        match self.stage {
            LinkStage::Peer(_) => LinkUse::Member,
            LinkStage::Relay(_) => LinkUse::Relaying,
            _ if self.relayed.is_some() => LinkUse::Relayed,
            _ => LinkUse::Other,
        }
    }
}

/// What a connection is currently used for.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all links are those of clients")]
pub(crate) enum LinkStage {
    /// This server is still dialing.
    Dialing,
    /// A connection to a seed, used only to ask for its `Nameplate`, which identifies its process and
    /// cluster.
    Surveying,
    /// A connection to this server's former address, used only to check whether a process with the same
    /// identity is still running there (I7).
    CheckingFormerAddress,
    /// A connection that is used only to check which process responds at an address (I8).
    CheckingAddress,
    /// The connection is open, and is waiting for the other end's handshake.
    Greeting,
    /// The other end claims the server ID of a process that is already connected. Pinging that process
    /// decides which of the two is kept (I5).
    Contested(Hello),
    /// A connection to a server that doesn't share a cluster with this one. It carries only messages about
    /// forming or joining a cluster.
    Forming(Hello),
    /// A connection to or from a member.
    ///
    /// Raft messages normally travel from the end that dialed to the other end. A server sends them on an
    /// accepted connection only if it has no outgoing one, for example because its configuration doesn't
    /// contain the other server's address yet.
    Peer(PeerLink),
    /// A connection from a client.
    Client(ClientLink),
    /// Part of a relay, in which one server forwards a client's frames to another.
    Relay(RelayStage),
}

/// The stage of a connection that is part of a relay. `server` is the relay's destination.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RelayStage {
    /// A connection from a client that asked for a relay. `call` is the connection to the destination, once
    /// it has been dialed.
    Waiting { server: RelayTarget, as_leader: bool, call: Option<LinkId> },
    /// A connection to the destination, which hasn't sent its handshake yet.
    Connecting { server: RelayTarget, client: LinkId },
    /// Either connection of an established relay. Its frames are forwarded to `other`.
    Forwarding { server: RelayTarget, other: LinkId },
    /// A connection to a voter that is checking a client's permissions and handshake. The client's
    /// connection is still `Waiting`.
    Checking { server: RelayTarget, client: LinkId },
    /// On the destination server, a connection from a relay that hasn't yet said who its client is. `by` has
    /// the same meaning as in [`Relayed`].
    AwaitingIntroduction { by: Option<ServerId> },
}

/// The destination of a relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RelayTarget {
    Member(ServerId),
    /// A server that has no cluster yet, and that an operator wants to add.
    Newcomer,
}

impl fmt::Display for RelayTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RelayTarget::Member(server) => write!(f, "server {server}"),
            RelayTarget::Newcomer => f.write_str("the new server"),
        }
    }
}

/// How a relayed client reaches this server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Relayed {
    /// The member that relays the client. This is `None` if this server had no cluster at the time, and
    /// therefore knew no members.
    pub(crate) by: Option<ServerId>,
    /// The number of relays between the client and this server.
    pub(crate) relays: u8,
}

/// What a connection is used for, as far as that matters to a driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkUse {
    /// A connection to or from a member, which carries Raft messages.
    Member,
    /// One of the two connections through which this server relays a client.
    Relaying,
    /// A connection from a client that another member relays.
    Relayed,
    /// Any other connection, or one that doesn't exist.
    Other,
}

/// A connection to or from a member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerLink {
    pub(crate) server: ServerId,
    /// The incarnation from the handshake, which identifies the other server's data directory. Invariant: if
    /// the member record for `server` has a different incarnation, the engine acts on no more frames from
    /// this connection.
    pub(crate) incarnation: Incarnation,
    pub(crate) boot_nonce: BootNonce,
}

/// A connection from a client.
#[derive(Debug, Default)]
pub(crate) struct ClientLink {
    /// The session whose commands arrive on this connection. Only a leader sets this.
    pub(crate) session: Option<SessionId>,
    /// The session that is attached to this connection only for reading.
    pub(crate) reads_as: Option<SessionId>,
    /// Whether a session was detached from this connection. Requests that the client sent before it learned
    /// of that aren't protocol violations, so they are dropped or redirected.
    pub(crate) detached: bool,
    /// A request that can't be decided yet, for example because this leader isn't established, or because
    /// this server doesn't know the session yet.
    pub(crate) parked: Option<ClientRequest>,
    /// The number of waiting reads.
    pub(crate) reads: usize,
    /// The memory that the waiting reads use.
    pub(crate) read_bytes: usize,
    /// The part of `read_bytes` that is charged to the client's account.
    pub(crate) charged_bytes: usize,
    /// How much of the state machine's time this connection's queries have used.
    pub(crate) share: Share,
    /// Flow control for the results that the client hasn't read yet.
    pub(crate) pacing: Pacing,
    /// The client's description of itself, if it sent one.
    pub(crate) introduction: Option<Box<Introduction>>,
    pub(crate) traffic: Traffic,
    /// Whether a backup was authorized on this connection while the ACL rules were up to date.
    pub(crate) backs_up: bool,
    /// The latest state that the client had seen when it connected, if it reported that.
    pub(crate) seen: Option<Seen>,
}

impl ClientLink {
    /// Detaches the session from this connection. Another session can be attached afterward.
    pub(crate) fn detach(&mut self) {
        self.session = None;
        self.detached = true;
    }

    /// Returns whether a session depends on this connection.
    pub(crate) fn is_served(&self) -> bool {
        self.session.is_some() || self.reads_as.is_some() || self.detached || self.parked.is_some()
    }
}

/// All connections. Invariant: `deadlines` contains exactly the deadlines of the connections in `map`.
#[derive(Debug, Default)]
pub(crate) struct Links {
    last: u64,
    map: BTreeMap<LinkId, Link>,
    deadlines: BTreeSet<(LocalTime, LinkId)>,
    /// The client connections that have a parked request.
    pub(crate) parked: BTreeSet<LinkId>,
    pub(crate) spares: Spares,
    /// The closed connections that the engine's parts haven't been told about yet.
    pub(crate) closed: VecDeque<(LinkId, LinkStage)>,
}

impl Links {
    pub(crate) fn continue_after(&mut self, earlier: &Links) {
        self.last = earlier.last;
    }

    pub(crate) fn next_id(&mut self) -> LinkId {
        self.last += 1;
        LinkId(self.last)
    }

    pub(crate) fn insert(&mut self, id: LinkId, dialed: Option<Address>, stage: LinkStage) {
        self.remove(id);
        let link = Link {
            dialed,
            stage,
            origin: Origin::default(),
            naming: Naming::default(),
            account: None,
            feature_level: 0,
            joiner_levels: None,
            has_profile: false,
            avoids_persistent: false,
            unanswered: 0,
            relayed: None,
            voter_check: VoterCheck::Settled,
            deadline: None,
        };
        self.map.insert(id, link);
    }

    pub(crate) fn remove(&mut self, id: LinkId) -> Option<Link> {
        self.set_deadline(id, None);
        self.parked.remove(&id);
        self.map.remove(&id)
    }

    pub(crate) fn is_unconfirmed(&self, id: LinkId) -> bool {
        self.link(id).is_some_and(|link| link.voter_check == VoterCheck::Unconfirmed)
    }

    pub(crate) fn link(&self, id: LinkId) -> Option<&Link> {
        self.map.get(&id)
    }

    pub(crate) fn link_mut(&mut self, id: LinkId) -> Option<&mut Link> {
        self.map.get_mut(&id)
    }

    pub(crate) fn stage(&self, id: LinkId) -> Option<&LinkStage> {
        self.link(id).map(|link| &link.stage)
    }

    pub(crate) fn set_stage(&mut self, id: LinkId, stage: LinkStage) {
        if let Some(link) = self.map.get_mut(&id) {
            link.stage = stage;
        }
    }

    pub(crate) fn relay(&self, id: LinkId) -> Option<RelayStage> {
        match self.stage(id)? {
            LinkStage::Relay(stage) => Some(*stage),
            _ => None,
        }
    }

    /// Returns a copy of all connection IDs, so that the caller can close connections while iterating.
    pub(crate) fn ids(&self) -> Vec<LinkId> {
        self.map.keys().copied().collect()
    }

    pub(crate) fn client(&self, id: LinkId) -> Option<&ClientLink> {
        match self.stage(id)? {
            LinkStage::Client(client) => Some(client),
            _ => None,
        }
    }

    pub(crate) fn clients(&self) -> impl Iterator<Item = (LinkId, &ClientLink)> {
        self.map.keys().filter_map(|id| Some((*id, self.client(*id)?)))
    }

    pub(crate) fn client_mut(&mut self, id: LinkId) -> Option<&mut ClientLink> {
        match self.map.get_mut(&id) {
            Some(Link { stage: LinkStage::Client(client), .. }) => Some(client),
            _ => None,
        }
    }

    pub(crate) fn peer(&self, id: LinkId) -> Option<PeerLink> {
        match self.map.get(&id) {
            Some(Link { stage: LinkStage::Peer(peer), .. }) => Some(*peer),
            _ => None,
        }
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (LinkId, &mut Link)> {
        self.map.iter_mut().map(|(id, link)| (*id, link))
    }

    pub(crate) fn len(&self) -> u64 {
        self.map.len() as u64
    }

    /// Sets or clears a connection's deadline. What happens at the deadline depends on the connection's
    /// stage.
    pub(crate) fn set_deadline(&mut self, id: LinkId, deadline: Option<LocalTime>) {
        let Some(link) = self.map.get_mut(&id) else { return };
        if let Some(old) = core::mem::replace(&mut link.deadline, deadline) {
            self.deadlines.remove(&(old, id));
        }
        if let Some(new) = deadline {
            self.deadlines.insert((new, id));
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<LocalTime> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    pub(crate) fn take_due(&mut self, now: LocalTime) -> Option<LinkId> {
        let (deadline, id) = *self.deadlines.first()?;
        if deadline > now {
            return None;
        }
        self.set_deadline(id, None);
        Some(id)
    }
}
