//! Messages and proposals of Raft state machines without sessions. Messages can be lost, duplicated and late.

use atomix_protocol::codec::Frame;
use atomix_protocol::peer::PeerMessage;
use atomix_protocol::{Entry, GroupId, Member, MemberKind, ServerId};
use atomix_raft::Input as RaftInput;

use crate::sim::checks::Check;
use crate::sim::devices::network::{Node, Parcel};
use crate::sim::faults::Class;
use crate::sim::nodes::server::{Input, Machine};
use crate::sim::run::random::{Random, mix};
use crate::sim::run::settings::Time;
use crate::sim::run::world::World;

impl World {
    pub(crate) fn send_message(&mut self, from: Node, to: ServerId, message: PeerMessage) -> Check {
        self.checker.sent(from, Some(to), &message)?;
        self.check_size(&message)?;
        let (Some(sender), Some(node)) = (self.servers[from].id, self.node_of(to)) else { return Ok(()) };
        let are_linked = self.is_expected(from, node) && self.is_expected(node, from);
        if self.network.is_blocked(from, node) || !are_linked {
            return Ok(());
        }
        let delay = self.network.delay() + self.network.extra(from, node);
        let bytes = Frame::Peer(message.clone()).encode(GroupId::DEFAULT);
        let epoch = self.servers[node].epoch;
        let parcel = Parcel { from, sender, to: node, receiver: to, bytes, epoch, late: false };
        if self.faults_on {
            self.repeat(&parcel, &message, delay);
        }
        let loss = self.swarm.rate(Class::N1);
        if loss > 0.0 && self.randoms.message.chance(loss) && self.faults_on {
            self.coverage.fault(Class::N1);
        } else if !self.is_only_late(&message) {
            self.call_after(delay, |world| world.on_message(parcel));
        }
        Ok(())
    }

    /// Messages stay within their limits. A single entry may exceed the limit.
    fn check_size(&self, message: &PeerMessage) -> Check {
        let (bytes, limit) = match message {
            PeerMessage::AppendEntries(append) if append.entries.len() > 1 => {
                (append.entries.iter().map(Entry::weight).sum(), self.settings.append_bytes)
            }
            PeerMessage::InstallSnapshot(chunk) => {
                (chunk.data.len() as u64, self.settings.snapshot_chunk_bytes as u64)
            }
            _ => return Ok(()),
        };
        check!("I17", bytes <= limit, "sends {bytes} bytes in {message:?}")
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
        let of_term = mix(mix(self.seed, Class::M16.key()), timeout_now.term.0);
        self.faults_on && self.swarm.has(Class::M16) && Random::of(of_term).chance(0.5)
    }

    /// Repeats a message soon or some terms later. Old acknowledgements and TimeoutNow messages are the most
    /// dangerous ones.
    fn repeat(&mut self, parcel: &Parcel, message: &PeerMessage, delay: Time) {
        let rate = self.swarm.rate(Class::N2);
        let (class, rate, times, late) = match message {
            PeerMessage::PreVoteReply(_) if self.swarm.has(Class::N8) => (Class::N8, 0.5, 1, 0.8),
            PeerMessage::TimeoutNow(_) if self.swarm.has(Class::M16) => (Class::M16, 0.8, 2, 0.8),
            PeerMessage::AppendEntriesReply(_) => (Class::N2, rate, 3, 0.8),
            _ => (Class::N2, rate, 1, 0.2),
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
            let parcel = Parcel { late, ..parcel.clone() };
            self.call_after(delay + later, |world| world.on_message(parcel));
        }
    }

    /// Returns the running server with this id.
    pub(crate) fn node_of(&self, id: ServerId) -> Option<Node> {
        self.servers.iter().position(|server| server.raft().is_some_and(|raft| raft.server() == id))
    }

    fn on_message(&mut self, parcel: Parcel) -> Check {
        let Parcel { from, sender, to, receiver, late, .. } = parcel;
        if late {
            self.deaf.remove(&to);
        } else if self.network.is_blocked(from, to) {
            return Ok(());
        }
        // The handshake refuses a server whose id has changed.
        let is_refused = self.servers[to].raft().is_none_or(|raft| raft.server() != receiver);
        // A repairing server relies on a leader's knowledge of its log. Messages to an earlier process don't
        // count, because its links have closed.
        let is_outdated = self.checker.is_repairing(to) && self.servers[to].epoch != parcel.epoch;
        if is_refused || is_outdated || self.is_damaged(&parcel) {
            return Ok(());
        }
        let message = match Frame::decode(&parcel.bytes) {
            Ok(Frame::Peer(message)) => message,
            other => return fail!("X2", "a sound frame is read as {other:?}"),
        };
        self.note(from as u64);
        self.give(to, Input::Raft(RaftInput::Received { from: sender, message }))
    }

    pub(crate) fn on_link(&mut self, at: Node, other: Node, up: bool) -> Check {
        let Some(other) = self.servers[other].id else { return Ok(()) };
        let input =
            if up { RaftInput::LinkOpened { to: other } } else { RaftInput::LinkClosed { from: other } };
        self.give(at, Input::Raft(input))
    }

    pub(crate) fn on_propose(&mut self) -> Check {
        let random = &mut self.proposals.random;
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
        if self.quiet || !self.servers[server].is_running() {
            return Ok(());
        }
        let local = self.servers[server].clock.read(self.now);
        let Some(Machine::Core(bare)) = self.servers[server].machine_mut() else { return Ok(()) };
        for _ in 0..count {
            self.proposals.begin(local, bare, &self.settings);
        }
        self.step(server)
    }
}
