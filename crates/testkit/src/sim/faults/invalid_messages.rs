//! Sends invalid Raft messages to servers, usually in the name of a member that is down.
//!
//! Raft doesn't tolerate servers that lie convincingly. These messages therefore never contain a plausible
//! acknowledgment, or a vote or entry from the current term or one shortly after it. They do include extreme
//! terms and indexes, responses that nobody asked for, chunks past the end of a snapshot, and messages from
//! old terms.

use atomix_protocol::peer::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Configure, InstallOutcome, InstallSnapshot,
    InstallSnapshotReply, PeerMessage, PreVote, PreVoteReply, RequestVote, RequestVoteReply, SnapshotMeta,
    TimeoutNow,
};
use atomix_protocol::{ClusterTime, Configuration, Entry, EntryId, EntryKind, Index, Round, ServerId, Term};
use atomix_raft::{Input as RaftInput, Raft};
use bytes::Bytes;

use crate::sim::checks::Check;
use crate::sim::devices::network::Node;
use crate::sim::faults::Class;
use crate::sim::nodes::server::{Input, Server};
use crate::sim::run::profile::Profile;
use crate::sim::run::random::Random;
use crate::sim::run::settings::MILLISECOND;
use crate::sim::run::world::World;
use crate::sim::trace::{Actor, wording};

/// Mean time between two attempts.
const MEAN: u64 = 400 * MILLISECOND;
/// An id that no member has.
const NOBODY: ServerId = ServerId(1 << 40);

/// Numbers that may overflow, or that a reader must not trust.
const EXTREMES: [u64; 6] = [0, 1, 1 << 32, (1 << 63) - 1, u64::MAX - 1, u64::MAX];

impl World {
    pub(crate) fn start_hostile(&mut self) {
        if [Class::InvalidMessages, Class::DuplicateIdentity, Class::ForeignClusterPeer]
            .into_iter()
            .any(|class| self.faults.has(class))
        {
            self.call_after(MEAN, World::on_hostile);
        }
    }

    pub(crate) fn on_hostile(&mut self) -> Check {
        if !self.faults.enabled {
            self.end_impostor();
            return Ok(());
        }
        let wait = self.randoms.hostile.exponential(MEAN) + MILLISECOND;
        self.call_after(wait, World::on_hostile);
        if self.profile == Profile::Core {
            return self.send_invalid_to_raft();
        }
        self.send_impostor();
        Ok(())
    }

    /// The servers that meet a condition.
    pub(crate) fn servers_that(&self, condition: impl Fn(&Server) -> bool) -> Vec<Node> {
        (0..self.servers.len()).filter(|node| condition(&self.servers[*node])).collect()
    }

    /// Draws the last id of a stopped member.
    pub(crate) fn draw_absent(&mut self) -> Option<ServerId> {
        let down =
            self.servers_that(|at| at.process.is_none() && at.id.is_some() && self.is_member(at.number));
        self.servers[self.randoms.hostile.pick(&down)?].id
    }

    fn send_invalid_to_raft(&mut self) -> Check {
        let Some(absent) = self.draw_absent() else { return Ok(()) };
        let running = self.servers_that(Server::is_running);
        let Some(to) = self.randoms.hostile.pick(&running) else {
            return Ok(());
        };
        for _ in 0..self.randoms.hostile.range(1, 8) {
            let Some(raft) = self.servers[to].raft() else { return Ok(()) };
            let from = match self.randoms.hostile.below(8) {
                0 => raft.server(),
                1 => NOBODY,
                _ => absent,
            };
            let message = invalid_message(&mut self.randoms.hostile, raft);
            self.coverage.fault(Class::InvalidMessages);
            self.trace_change(Actor::Impostor, |_| {
                format!("sends as member {from} to {}: {}", Actor::Server(to), wording::message(&message))
            });
            self.give(to, Input::Raft(RaftInput::Received { from, message }))?;
        }
        Ok(())
    }
}

/// Draws an invalid message.
pub(crate) fn invalid_message(r: &mut Random, receiver: &Raft) -> PeerMessage {
    let current = receiver.term();
    let last = receiver.last();
    let number = r.pick(&EXTREMES).unwrap_or(0);
    let other = r.pick(&EXTREMES).unwrap_or(0);
    // The term is either past, or too high to be accepted.
    let past = Term(current.0.saturating_sub(1 + r.below(3)));
    let future = Term(r.pick(&[u64::MAX, u64::MAX - 1, 1 << 63, current.0 + (1 << 33)]).unwrap_or(u64::MAX));
    let term = if r.chance(0.5) { past } else { future };
    let any = EntryId::new(Term(number), Index(other));
    let time = ClusterTime(number);
    let either_term = |r: &mut Random| if r.chance(0.5) { current } else { term };
    let append_reply = |term, round, outcome| {
        let reply = AppendEntriesReply { term, round: Round(round), room: true, abstains: false, outcome };
        PeerMessage::AppendEntriesReply(reply)
    };
    // No log can reach this index before the message arrives, so the leader must ignore its acknowledgement.
    let unreachable = Index(last.index.0.saturating_add(1 << 32).max(number));
    let hint = EntryId::new(Term(other), Index(number));
    let refusals = [AppendOutcome::Mismatch { prev: any, hint }, AppendOutcome::StaleTerm];
    let configuration = Configuration::default();
    match r.below(12) {
        0 => PeerMessage::PreVote(PreVote { term: either_term(r), last: any }),
        1 => PeerMessage::PreVoteReply(PreVoteReply {
            asked: Term(number),
            granted: number != current.0 + 1,
            current: term,
            sticky: r.chance(0.5),
        }),
        2 => PeerMessage::RequestVote(RequestVote { term, last: any, transfer: Some(Round(number)) }),
        3 => PeerMessage::RequestVoteReply(RequestVoteReply { term, asked: term, granted: true }),
        4 => PeerMessage::AppendEntries(AppendEntries {
            term,
            prev: any,
            leader_commit: Index(u64::MAX),
            last_index: Index(0),
            time,
            promise_ms: u32::MAX,
            round: Round(other),
            entries: entries(r, any),
        }),
        5 => append_reply(current, u64::MAX, AppendOutcome::Durable(unreachable)),
        6 => append_reply(either_term(r), u64::MAX, refusals[r.below(2) as usize].clone()),
        // A chunk after the end of any snapshot.
        7 => {
            let meta = SnapshotMeta { last: any, time, configuration, size: other, checksum: 0 };
            let offset = number;
            let data = Bytes::from("absurd");
            let done = r.chance(0.5);
            let round = Round(other);
            PeerMessage::InstallSnapshot(InstallSnapshot { term, meta, offset, data, done, time, round })
        }
        8 => PeerMessage::InstallSnapshotReply(InstallSnapshotReply {
            term: either_term(r),
            round: Round(u64::MAX),
            last: if r.chance(0.5) { any } else { EntryId::new(last.term, receiver.snapshot_index()) },
            outcome: match r.below(2) {
                0 => InstallOutcome::Next(number.max(1 << 32)),
                _ => InstallOutcome::StaleTerm,
            },
        }),
        9 => PeerMessage::TimeoutNow(TimeoutNow { term, round: Round(number) }),
        10 => PeerMessage::Configure(Configure { term, configuration }),
        _ => append_reply(term, number, AppendOutcome::Durable(Index(other))),
    }
}

/// Draws entries that can't follow each other, or that have extreme indexes.
fn entries(r: &mut Random, prev: EntryId) -> Vec<Entry> {
    let entry = |index: u64| Entry {
        id: EntryId::new(prev.term, Index(index)),
        time: ClusterTime(index),
        kind: EntryKind::Session,
        payload: Bytes::from_static(b"\xFF\xFF"),
    };
    match r.below(3) {
        0 => Vec::new(),
        1 => vec![entry(prev.index.0.saturating_add(1)), entry(prev.index.0.saturating_add(2))],
        _ => vec![entry(1), entry(u64::MAX), entry(0)],
    }
}
