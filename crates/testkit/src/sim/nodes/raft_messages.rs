//! Delivers Raft messages and proposals in the `core` profile, where messages can be lost, duplicated and
//! delayed.

use atomix_protocol::codec::Frame;
use atomix_protocol::peer::PeerMessage;
use atomix_protocol::{GroupId, Member, MemberKind, ServerId};
use atomix_raft::Input as RaftInput;

use crate::sim::checks::checkers::check_sent;
use crate::sim::checks::{Check, Invariant, size_limits};
use crate::sim::devices::network::{Node, RaftMessage};
use crate::sim::faults::Class;
use crate::sim::nodes::server::{Input, Machine};
use crate::sim::run::random::{Random, mix};
use crate::sim::run::settings::Time;
use crate::sim::run::world::World;
use crate::sim::trace::{Actor, wording};

impl World {
    pub(crate) fn send_message(&mut self, from: Node, to: ServerId, message: PeerMessage) -> Check {
        check_sent(&self.history, from, Some(to), &message)?;
        size_limits::check_message(&message, &self.settings)?;
        let (Some(sender), Some(node)) = (self.servers[from].id, self.node_of(to)) else { return Ok(()) };
        let are_linked = self.is_expected(from, node) && self.is_expected(node, from);
        if self.network.is_blocked(from, node) || !are_linked {
            return Ok(());
        }
        let delay = self.network.delay() + self.network.extra(from, node);
        let bytes = Frame::Peer(message.clone()).encode(GroupId::DEFAULT);
        let epoch = self.servers[node].epoch;
        let parcel = RaftMessage { from, sender, to: node, receiver: to, bytes, epoch, late: false };
        if self.faults.enabled {
            self.repeat(&parcel, &message, delay);
        }
        let loss = self.faults.swarm.rate(Class::MessageLoss);
        if loss > 0.0 && self.randoms.message.chance(loss) && self.faults.enabled {
            self.coverage.fault(Class::MessageLoss);
            self.trace_detail(Actor::Server(from), |_| {
                format!("loses that message to {} on the way", Actor::Server(node))
            });
        } else if !self.is_only_late(&message) {
            self.call_after(delay, |world| world.on_message(parcel));
        }
        Ok(())
    }

    /// Whether a server accepts another one under its id. Two leaders may give the same id to different
    /// servers. The handshake then refuses the wrong one.
    fn is_expected(&self, server: Node, other: Node) -> bool {
        let configuration = self.servers[server].configuration();
        let member = configuration.zip(self.servers[other].id).and_then(|(known, id)| known.member(id));
        // An earlier leader may have added the learner without committing that.
        let of_earlier_leader = self.servers[server].raft().is_some_and(|raft| {
            let change = raft.configuration().index;
            change > raft.commit_index() && raft.entry_term(change) != Some(raft.term())
        });
        let is_sure = |member: &Member| member.kind != MemberKind::Learner || !of_earlier_leader;
        member.is_none_or(|member| !is_sure(member) || member.incarnation == self.servers[other].incarnation)
    }

    /// In some terms, all TimeoutNow messages arrive after the hand-over has failed.
    fn is_only_late(&self, message: &PeerMessage) -> bool {
        let PeerMessage::TimeoutNow(timeout_now) = message else { return false };
        let of_term = mix(mix(self.seed, Class::LateTimeoutNow.key()), timeout_now.term.0);
        self.faults.allows(Class::LateTimeoutNow) && Random::of(of_term).chance(0.5)
    }

    /// Repeats a message soon or some terms later. Old acknowledgements and TimeoutNow messages are the most
    /// dangerous ones.
    fn repeat(&mut self, parcel: &RaftMessage, message: &PeerMessage, delay: Time) {
        let rate = self.faults.swarm.rate(Class::MessageDuplication);
        let (class, rate, times, late) = match message {
            PeerMessage::PreVoteReply(_) if self.faults.has(Class::LatePreVoteReply) => {
                (Class::LatePreVoteReply, 0.5, 1, 0.8)
            }
            PeerMessage::TimeoutNow(_) if self.faults.has(Class::LateTimeoutNow) => {
                (Class::LateTimeoutNow, 0.8, 2, 0.8)
            }
            PeerMessage::AppendEntriesReply(_) => (Class::MessageDuplication, rate, 3, 0.8),
            _ => (Class::MessageDuplication, rate, 1, 0.2),
        };
        if rate == 0.0 || !self.randoms.message.chance(rate) {
            return;
        }
        let longest = self.settings.longest_election();
        let only_late = self.is_only_late(message);
        for _ in 0..times {
            let random = &mut self.randoms.message;
            let late = random.chance(late) || only_late;
            let earliest = if only_late { longest } else { 0 };
            let later = if late { random.range(earliest, 6 * longest) } else { random.below(delay + 1) };
            self.coverage.fault(class);
            let parcel = RaftMessage { late, ..parcel.clone() };
            self.call_after(delay + later, |world| world.on_message(parcel));
        }
    }

    /// Returns the running server with this id.
    pub(crate) fn node_of(&self, id: ServerId) -> Option<Node> {
        self.servers.iter().position(|server| server.raft().is_some_and(|raft| raft.server() == id))
    }

    fn on_message(&mut self, parcel: RaftMessage) -> Check {
        let RaftMessage { from, sender, to, receiver, late, .. } = parcel;
        if late {
            self.checkers.term_stability.forget(to);
        } else if self.network.is_blocked(from, to) {
            return Ok(());
        }
        // The handshake refuses a server whose id has changed.
        let is_refused = self.servers[to].raft().is_none_or(|raft| raft.server() != receiver);
        // A repairing server relies on a leader's knowledge of its log. Messages to an earlier process don't
        // count, because its links have closed.
        let is_outdated = self.history.is_repairing(to) && self.servers[to].epoch != parcel.epoch;
        if is_refused || is_outdated || self.is_damaged(&parcel) {
            return Ok(());
        }
        let message = match Frame::decode(&parcel.bytes) {
            Ok(Frame::Peer(message)) => message,
            other => return fail!(Invariant::FrameIntegrity, "a sound frame is read as {other:?}"),
        };
        self.add_to_hash(from as u64);
        self.trace_detail(Actor::Server(to), |_| {
            let copy = if late { " a late copy" } else { "" };
            format!("receives{copy} from {}: {}", Actor::Server(from), wording::message(&message))
        });
        self.give(to, Input::Raft(RaftInput::Received { from: sender, message }))
    }

    pub(crate) fn on_link(&mut self, at: Node, other: Node, up: bool) -> Check {
        let Some(other) = self.servers[other].id else { return Ok(()) };
        let input =
            if up { RaftInput::LinkOpened { to: other } } else { RaftInput::LinkClosed { from: other } };
        self.give(at, Input::Raft(input))
    }

    pub(crate) fn on_propose(&mut self) -> Check {
        let random = &mut self.workload.proposals.random;
        // Sometimes no command comes for several elections.
        let pause = random.chance(0.03);
        let mean = if pause { 3 * self.settings.longest_election() } else { self.settings.think };
        let wait: Time = random.exponential(mean) + 1;
        let any = random.below(self.servers.len() as u64) as usize;
        let leader = random.chance(0.8);
        let burst = random.below(self.settings.burst) + 1;
        self.call_after(wait, World::on_propose);
        let server = if leader { self.leader().unwrap_or(any) } else { any };
        self.propose(server, burst)
    }

    /// Sends commands and reads to a server, even if it does not lead.
    pub(crate) fn propose(&mut self, server: Node, count: u64) -> Check {
        if self.workload.quiet || !self.servers[server].is_running() {
            return Ok(());
        }
        let local = self.servers[server].clock.read(self.now);
        let Some(Machine::Core(host)) = self.servers[server].machine_mut() else { return Ok(()) };
        for _ in 0..count {
            self.workload.proposals.begin(local, host, &self.settings);
        }
        self.step(server)
    }
}
