//! A node that connects to servers with a false identity and sends them invalid messages, in the `full`
//! profile.
//!
//! The impostor pretends to be a member that is down, a member that is running, a server from another
//! cluster, or a client.
//!
//! If two processes have the same identity, servers must keep using the first one for as long as it is
//! reachable. When the impostor claims to be a running member, it therefore tracks whether the real member,
//! called its *rival*, is reachable. In that role it sends no invalid messages, and disconnects if a server
//! accepts it.

use atomix_protocol::change::Change;
use atomix_protocol::client::{
    Attach, ClientRequest, Consistency, KeepAlive, Manage, ManageAction, QueryHeader,
};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, RefusalReason, Role};
use atomix_protocol::{
    BootNonce, ClusterId, EntryNumber, GroupId, Index, LinkId, Sequence, ServerId, SessionId, SessionKey,
};
use bytes::Bytes;

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::network::{Delivery, Node};
use crate::sim::faults::Class;
use crate::sim::faults::foreign_directory::CONSENSUS;
use crate::sim::faults::impostor_state::{FalseIdentity, Rival, Visit};
use crate::sim::faults::invalid_messages::invalid_message;
use crate::sim::nodes::server::Server;
use crate::sim::run::coverage::Situation;
use crate::sim::run::random::Random;
use crate::sim::run::world::World;

/// Limit of frames for each connection.
const FRAMES_PER_VISIT: u64 = 8;

impl World {
    pub(crate) fn impostor_node(&self) -> Node {
        self.console_node() + 1
    }

    fn leave(&mut self) {
        if let Some(visit) = self.faults.impostor.at.take() {
            self.network.close(self.now, self.impostor_node(), visit.link);
        }
    }

    /// Ends all connections of this node.
    pub(crate) fn end_impostor(&mut self) {
        self.faults.impostor.at = None;
        self.network.gone(self.now, self.impostor_node(), false);
        self.settle_network();
    }

    /// Connects to a server with a false identity. Returns `None` if there is no server or no such identity.
    pub(crate) fn send_impostor(&mut self) -> Option<()> {
        self.leave();
        let server = self.randoms.hostile.pick(&self.servers_that(Server::is_running))?;
        let others = self.servers_that(|other| other.is_running() && other.number != server);
        let mut guises =
            vec![FalseIdentity::Absent, FalseIdentity::Client, FalseIdentity::Double, FalseIdentity::Foreign];
        guises.retain(|guise| self.faults.has(guise.class()));
        let guise = self.randoms.hostile.pick(&guises)?;
        let id = match guise {
            FalseIdentity::Client => None,
            FalseIdentity::Absent => Some(self.draw_absent()?),
            FalseIdentity::Double | FalseIdentity::Foreign => {
                Some(self.servers[self.randoms.hostile.pick(&others)?].id?)
            }
        };
        self.faults.impostor.links += 1;
        let link = LinkId(self.faults.impostor.links);
        self.faults.impostor.at = Some(Visit { link, guise, id, server, called: false, rival: None });
        self.network.dial(self.now, self.impostor_node(), link, server);
        self.settle_network();
        Some(())
    }

    /// Whether a dial to a stopped member reaches this node instead.
    pub(crate) fn is_deceived(&mut self, to: Node) -> bool {
        // It is always the same address. A server stops if most of its peers belong to another cluster.
        let is_place = self.settings.servers > 2 && to == self.settings.servers - 1;
        let is_free = is_place && self.servers[to].process.is_none() && self.faults.impostor.at.is_none();
        self.faults.allows(Class::ForeignClusterPeer) && is_free && self.randoms.hostile.chance(0.3)
    }

    pub(crate) fn tell_impostor(&mut self, delivery: Delivery) -> Check {
        match (delivery, self.faults.impostor.at) {
            (Delivery::Accepted(connection), _) => {
                self.leave();
                self.faults.impostor.links += 1;
                let link = LinkId(self.faults.impostor.links);
                self.network.accepted(connection, link);
                let server = self.network.other_end(self.impostor_node(), link).unwrap_or(0);
                let guise = FalseIdentity::Foreign;
                let id = self.servers[self.settings.servers - 1].id;
                self.faults.impostor.at = Some(Visit { link, guise, id, server, called: true, rival: None });
            }
            (Delivery::Dialed(link), Some(visit)) if link == visit.link => self.greet(visit),
            (Delivery::Closed(link), Some(visit)) if link == visit.link => self.faults.impostor.at = None,
            (Delivery::Frame(link, frame), Some(visit)) if link == visit.link => self.hear(visit, &frame)?,
            _ => {}
        }
        Ok(())
    }

    fn greet(&mut self, visit: Visit) {
        let mut hello = Hello::of_client(None, BootNonce(self.randoms.hostile.next()));
        if visit.guise != FalseIdentity::Client {
            let Some(latest) = self.history.membership.latest() else { return self.leave() };
            let Some(member) = visit.id.and_then(|id| latest.member(id)) else { return self.leave() };
            let cluster =
                Some(ClusterId(latest.cluster.0 ^ u128::from(visit.guise == FalseIdentity::Foreign)));
            let incarnation = member.incarnation;
            hello = Hello { role: Role::Peer, cluster, server: visit.id, incarnation, ..hello };
        }
        self.coverage.fault(visit.guise.class());
        let double = visit.id.filter(|_| visit.guise == FalseIdentity::Double);
        self.faults.impostor.at =
            Some(Visit { rival: double.and_then(|id| self.rival_of(visit.server, id)), ..visit });
        self.send_frame(self.impostor_node(), visit.link, Frame::Hello(hello).encode(GroupId::DEFAULT));
        self.settle_network();
    }

    fn hear(&mut self, visit: Visit, frame: &Bytes) -> Check {
        let same_cluster = visit.guise != FalseIdentity::Foreign;
        let server = visit.server + 1;
        // Corrupt frames don't count.
        let allowed = same_cluster || Frame::decode(frame).is_err() || !CONSENSUS.contains(&frame[0]);
        check!(
            Invariant::ServerIdentity,
            allowed,
            "server {server} speaks of consensus to a server of another cluster"
        )?;
        match Frame::decode(frame) {
            Ok(Frame::Hello(_)) if visit.called => {
                // The server has dialled and speaks first.
                self.greet(visit);
                self.send_invalid(visit);
            }
            Ok(Frame::Hello(answer)) => {
                // A server without a cluster accepts any peer, but only to form a cluster. By now it may
                // belong to one.
                let allowed = same_cluster || answer.cluster.is_none();
                check!(
                    Invariant::ServerIdentity,
                    allowed,
                    "server {server} lets in a server of another cluster"
                )?;
                self.send_invalid(visit);
            }
            Ok(Frame::Refusal(refusal)) => {
                match refusal.reason {
                    RefusalReason::ForeignCluster => self.coverage.count(Situation::ForeignRefused, 1),
                    RefusalReason::DuplicateIdentity => self.coverage.count(Situation::DuplicateRefused, 1),
                    _ => {}
                }
                self.leave();
            }
            _ => {}
        }
        self.settle_network();
        Ok(())
    }

    fn send_invalid(&mut self, visit: Visit) {
        // A running member would be responsible for these messages.
        if visit.guise == FalseIdentity::Double {
            return self.leave();
        }
        for _ in 0..self.randoms.hostile.range(1, FRAMES_PER_VISIT) {
            let frame = match (visit.guise, self.servers[visit.server].raft()) {
                (FalseIdentity::Client, _) => Frame::Request(invalid_request(&mut self.randoms.hostile)),
                (_, Some(raft)) => Frame::Peer(invalid_message(&mut self.randoms.hostile, raft)),
                _ => break,
            };
            self.send_frame(self.impostor_node(), visit.link, frame.encode(GroupId::DEFAULT));
        }
    }

    /// Returns the real member behind an identity, if that member is reachable.
    pub(crate) fn rival_of(&self, server: Node, id: ServerId) -> Option<Rival> {
        let rival = self.rival_now(server, self.node_of(id).filter(|real| *real != server)?, id);
        // Corrupt frames close connections. A machine may pause after a read by lease.
        let is_quiet = !self.faults.has(Class::DamagedFrame) && self.settings.promise.is_zero();
        (is_quiet && self.can_answer(server, &rival)).then_some(rival)
    }

    fn rival_now(&self, server: Node, real: Node, id: ServerId) -> Rival {
        let epochs = (self.servers[server].epoch, self.servers[real].epoch);
        let configuration = self.servers[server].configuration().map(|configuration| configuration.index);
        Rival { real, id, epochs, faults: (self.faults.last_number, self.network.resets), configuration }
    }

    /// Whether both servers run, reach each other, and have a working connection. Then the real member can
    /// answer within the second that it has, even if packets are lost.
    fn can_answer(&self, server: Node, rival: &Rival) -> bool {
        let real = rival.real;
        let runs = |node: Node| self.servers[node].is_running() && !self.servers[node].faults.broken;
        let sends = |from, to| runs(from) && !self.network.is_blocked(from, to);
        let reach = sends(server, real) && sends(real, server) && self.network.extra(server, real) == 0;
        let Some(own) = self.servers[server].id.filter(|_| reach) else { return false };
        let known = |link: &LinkId| {
            let other = self.network.stands(server, *link).filter(|(node, _)| *node == real);
            other.is_some_and(|(_, link)| self.links_with(real, own).contains(&link))
        };
        self.links_with(server, rival.id).iter().any(known)
    }

    pub(crate) fn links_with(&self, server: Node, other: ServerId) -> Vec<LinkId> {
        self.servers[server].engine().map(|engine| engine.links_with(other)).unwrap_or_default()
    }

    /// Before a server steps: checks that the real member was reachable so far.
    pub(crate) fn watch_rival(&mut self, server: Node) {
        let Some(visit) = self.faults.impostor.at.filter(|visit| visit.server == server) else { return };
        let undisturbed = visit.rival.filter(|rival| *rival == self.rival_now(server, rival.real, rival.id));
        let rival = undisturbed.filter(|rival| self.can_answer(server, rival));
        self.faults.impostor.at = Some(Visit { rival, ..visit });
    }

    /// A server accepts no other process instead of a reachable member.
    pub(crate) fn check_rival(&mut self, server: Node) -> Check {
        let visit = self.faults.impostor.at.filter(|visit| visit.server == server);
        let Some(Visit { link, rival: Some(rival), .. }) = visit else { return Ok(()) };
        let Some((_, link)) = self.network.stands(self.impostor_node(), link) else { return Ok(()) };
        let disturbed = rival != self.rival_now(server, rival.real, rival.id);
        let is_linked = self.links_with(server, rival.id).contains(&link);
        check!(
            Invariant::ServerIdentity,
            disturbed || !is_linked,
            "lets in another process as {}, which is reachable",
            rival.id
        )
    }
}

/// Draws an invalid client request.
fn invalid_request(r: &mut Random) -> ClientRequest {
    let number = r.pick(&[0, 1, 1 << 32, u64::MAX - 1, u64::MAX]).unwrap_or(0);
    let session = SessionId(number);
    let key = SessionKey(r.token());
    let index = EntryNumber(number);
    let sequence = Sequence(number);
    let server = ServerId(number);
    let removal = Change { expected: Index(number), remove: vec![server], ..Change::default() };
    let manage = |action| ClientRequest::Manage(Manage { ticket: number, action });
    match r.below(8) {
        0 => ClientRequest::Command(Bytes::from_static(b"\xFF\xFF\xFF\xFF\xFF")),
        1 => ClientRequest::Attach(Attach { session, key, last_event: index, read_only: r.chance(0.5) }),
        2 => {
            let ticket = number;
            let consistency = Consistency::Linearizable;
            let header = QueryHeader { ticket, consistency, after_index: index, after_sequence: sequence };
            ClientRequest::Query(header, Bytes::from_static(b"\xFF"))
        }
        3 => ClientRequest::KeepAlive(KeepAlive {
            contact: number,
            acknowledged_event: index,
            lowest_unanswered: sequence,
        }),
        4 => ClientRequest::Acknowledge { event: index },
        5 => ClientRequest::Close,
        6 => manage(ManageAction::Change(removal)),
        _ => manage(ManageAction::Transfer(Some(server))),
    }
}
