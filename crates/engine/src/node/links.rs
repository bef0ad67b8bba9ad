//! The connections of this server: what each one is used for, and when it is looked at next.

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
use crate::calls::turns::Share;
use crate::connections::naming::Naming;
use crate::connections::spares::Spares;

/// Time between two probes of a dialled link.
pub(crate) const PROBE_EVERY: Duration = Duration::from_secs(1);
/// How long the older of two processes with one identity has to answer a probe.
pub(crate) const CONTEST: Duration = Duration::from_secs(1);

/// One connection.
#[derive(Debug)]
pub(crate) struct Link {
    /// The dialled address; `None` if the link was accepted.
    pub(crate) dialed: Option<Address>,
    pub(crate) stage: LinkStage,
    pub(crate) origin: Origin,
    pub(crate) naming: Naming,
    /// The account for which the link counts. Links of members count for none.
    pub(crate) account: Option<Arc<str>>,
    /// Feature level of the other end. Zero before its handshake.
    pub(crate) feature_level: u32,
    /// The levels of a server that wants to join, if it has reported them.
    pub(crate) joiner_levels: Option<BTreeMap<String, u16>>,
    /// Whether the server that has dialled has shown that it has started from seeds.
    pub(crate) has_profile: bool,
    /// Probes sent since the last frame arrived.
    pub(crate) unanswered: u32,
    /// Set if a member has introduced the client of this link. `origin` is then the client's.
    pub(crate) relayed: Option<Relayed>,
    deadline: Option<LocalTime>,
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

/// What a link is used for.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all links are those of clients")]
pub(crate) enum LinkStage {
    /// Being dialled.
    Dialing,
    /// To a seed that is only asked for its nameplate.
    Surveying,
    /// To the former address of this server, which is only asked for a twin.
    CheckingFormerAddress,
    /// To an address where this server only checks which process responds.
    CheckingAddress,
    /// Open, and waiting for the handshake of the other end.
    Greeting,
    /// The other end shows the server id of another live process. Probes decide which of the two stays.
    Contested(Hello),
    /// To a server without a common cluster. Only messages about forming and joining a cluster pass.
    Forming(Hello),
    /// To a member. Raft messages go from the dialling end to the other one. Only a server whose
    /// configuration does not name this one's address yet answers on the same link.
    Peer(PeerLink),
    /// From a client.
    Client(ClientLink),
    /// Part of a relay, in which a server passes the frames of a client on to a member.
    Relay(RelayStage),
}

/// Progress of a relay. `server` is its destination.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RelayStage {
    /// From a client that has asked for a relay. `call` is the link to the destination, once it is dialled.
    Waiting { server: RelayTarget, as_leader: bool, call: Option<LinkId> },
    /// To the destination, which has not sent its handshake yet.
    Connecting { server: RelayTarget, client: LinkId },
    /// Either link of a complete relay. Its frames leave on the other one.
    Forwarding { server: RelayTarget, other: LinkId },
    /// To a voter, which has got the handshake of a client with a token. That client is still `Waiting`.
    Checking { server: RelayTarget, client: LinkId },
    /// At the destination, from a relay that has not introduced its client yet. `by` is as in [`Relayed`].
    AwaitingIntroduction { by: Option<ServerId> },
}

/// The server that a relay calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RelayTarget {
    Member(ServerId),
    /// A server without a cluster, which an operator wants to add.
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
    /// The member at the other end of the link. `None` if this server had no cluster, and so knew no members.
    pub(crate) by: Option<ServerId>,
    /// Number of relays on the way.
    pub(crate) relays: u8,
}

/// How a driver treats a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkUse {
    /// To or from a member, for consensus.
    Member,
    /// One of the two links with which this server relays a client.
    Relaying,
    /// From a client that a member relays.
    Relayed,
    /// Any other link, or none.
    Other,
}

/// A link to a member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerLink {
    pub(crate) server: ServerId,
    /// The data directory shown in the handshake. Invariant: no frame counts once a record of `server` names
    /// another directory.
    pub(crate) incarnation: Incarnation,
    pub(crate) boot_nonce: BootNonce,
}

/// A link from a client.
#[derive(Debug, Default)]
pub(crate) struct ClientLink {
    /// The session whose commands come on this link. Set only at a leader.
    pub(crate) session: Option<SessionId>,
    /// The session that only reads on this link.
    pub(crate) reads_as: Option<SessionId>,
    /// Whether a session was attached, and its client has learned that it no longer is. Requests sent before
    /// that are ignored.
    pub(crate) detached: bool,
    /// A request that waits until this leader is established, or until the session is known here.
    pub(crate) parked: Option<ClientRequest>,
    /// Number of reads that wait.
    pub(crate) reads: usize,
    /// Memory that these reads take.
    pub(crate) read_bytes: usize,
    /// The part of this memory that counts for the client's account.
    pub(crate) charged_bytes: usize,
    /// The time that these reads have had.
    pub(crate) share: Share,
    /// Results that the client has not taken yet.
    pub(crate) pacing: Pacing,
    /// What the client reports of itself. `None` if its version does not send that.
    pub(crate) introduction: Option<Box<Introduction>>,
    pub(crate) traffic: Traffic,
    /// Whether a backup was allowed under rules that were up to date.
    pub(crate) backs_up: bool,
    /// The latest state that the client had seen when it connected. `None` if its version does not send that.
    pub(crate) seen: Option<Seen>,
}

impl ClientLink {
    /// Takes the session from this link. The link may carry another one afterwards.
    pub(crate) fn detach(&mut self) {
        self.session = None;
        self.detached = true;
    }

    /// Returns whether a session depends on this link.
    pub(crate) fn is_served(&self) -> bool {
        self.session.is_some() || self.reads_as.is_some() || self.detached || self.parked.is_some()
    }
}

/// All links. Invariant: `deadlines` holds exactly the deadlines of the links in `map`.
#[derive(Debug, Default)]
pub(crate) struct Links {
    last: u64,
    map: BTreeMap<LinkId, Link>,
    deadlines: BTreeSet<(LocalTime, LinkId)>,
    /// Clients' links with a parked request.
    pub(crate) parked: BTreeSet<LinkId>,
    pub(crate) spares: Spares,
    /// Closed links that the parts of the engine have not forgotten yet.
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
            unanswered: 0,
            relayed: None,
            deadline: None,
        };
        self.map.insert(id, link);
    }

    pub(crate) fn remove(&mut self, id: LinkId) -> Option<Link> {
        self.set_deadline(id, None);
        self.parked.remove(&id);
        self.map.remove(&id)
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

    /// Returns the ids of all links, so that the caller can close links while it goes through them.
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

    /// Sets or clears the time at which a link is looked at again. What happens then depends on its stage.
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
