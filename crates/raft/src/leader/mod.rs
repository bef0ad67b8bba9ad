//! What only a leader has and does. The value is created by an election and dropped when the leader steps
//! down.
//!
//! Methods that return `bool` report whether the leader must step down; the caller then drops it.

mod changes;
mod members;
mod read_index;
mod replication;
mod snapshots;
mod transfer;

use alloc::collections::{BTreeMap, VecDeque};
use core::time::Duration;

use atomix_protocol::election::ElectionCause;
use atomix_protocol::{Entry, EntryKind, Index, LocalTime, Round, ServerId};

use crate::lease::Lease;
use crate::progress::{Mode, Progress};
use crate::server::Server;
use crate::{Output, quorum};
use read_index::Reads;
use transfer::Transfer;

/// Age of a write at which its disk counts as hung, in multiples of the maximum election timeout.
const HUNG: u32 = 8;
/// On a slow disk, the write must also have waited this many times as long as the one before.
const HUNG_WRITES: u32 = 4;

/// Volatile state of a leader (Figure 3.1).
#[derive(Debug)]
pub(crate) struct Leader {
    /// Index of the no-op that begins its term.
    pub(crate) first: Index,
    pub(crate) progress: BTreeMap<ServerId, Progress>,
    /// A follower that lost acknowledged entries without noticing the corruption.
    pub(crate) forgetful: Option<ServerId>,
    pub(crate) reads: Reads,
    pub(crate) lease: Lease,
    /// Heartbeats of the last election timeout, and the one before them.
    recent: VecDeque<Heartbeat>,
    /// Number of heartbeats since the election.
    heartbeats: u32,
    /// The committed configuration excludes this leader, so it has begun to hand over.
    is_removed: bool,
    /// When it was elected.
    since: LocalTime,
    /// The leader that handed over to this one (§3.10).
    predecessor: Option<ServerId>,
    /// The transfer of leadership in progress.
    pub(crate) transfer: Option<Transfer>,
    /// Time without an answer after which a follower counts as silent.
    silence: Duration,
    /// Set while another voter should take over from a slow disk or a hung state machine: when this leader
    /// steps down.
    stalled: Option<LocalTime>,
    /// Earliest time for the next hand-over to a server of higher priority.
    yield_at: LocalTime,
}

/// A server that leads, while it processes one input.
#[derive(Debug)]
pub(crate) struct LeaderContext<'a> {
    pub(crate) leader: &'a mut Leader,
    pub(crate) server: &'a mut Server,
    pub(crate) now: LocalTime,
}

/// One heartbeat.
#[derive(Clone, Copy, Debug)]
struct Heartbeat {
    at: LocalTime,
    /// Last entry of the leader's log.
    last: Index,
    /// The round that this heartbeat began.
    round: Round,
}

impl Leader {
    /// Begins to lead, with a no-op of the new term (§3.4, §6.4) (R1, T1).
    pub(crate) fn new(server: &mut Server, now: LocalTime, predecessor: Option<ServerId>) -> Self {
        let last = server.log.last().index;
        server.clock.lead(&server.log, now);
        let followers =
            quorum::log_holders(server.log.configuration()).into_iter().filter(|id| *id != server.id);
        let progress = followers.map(|id| (id, Progress::new(last, now))).collect();
        server.leader_view.leader = Some(server.id);
        server.leader_view.lost = false;
        server.timers.stop_fast();
        server.timers.heartbeat = now + server.config.heartbeat;
        let first = last.next();
        let mut leader = Leader {
            first,
            progress,
            forgetful: None,
            reads: Reads::default(),
            lease: Lease::new(&server.config),
            recent: [Heartbeat { at: now, last: first, round: Round::ZERO.next() }].into(),
            heartbeats: 0,
            is_removed: false,
            since: now,
            predecessor,
            transfer: None,
            silence: server.config.election_timeout.0,
            stalled: None,
            yield_at: now,
        };
        server.append_own(now, EntryKind::NoOp, server.no_op.clone());
        leader.begin_round(now);
        leader
    }

    /// Ends the leadership: fails the waiting reads, and keeps the own lease as a promise.
    pub(crate) fn step_down(self, server: &mut Server, now: LocalTime) {
        // Other leaders may count on the promises of a quorum that includes this server.
        if let Some(until) = self.lease.until {
            server.promise.make(now, until, (server.hard_state.term, self.reads.round));
        }
        let reads = self.reads.into_all();
        let uncommitted = server.log.slice(server.commit_index.next(), server.log.last().index, u64::MAX);
        let is_own_command =
            |entry: &Entry| entry.kind == EntryKind::Session && entry.id.term == server.hard_state.term;
        if !reads.is_empty() || uncommitted.iter().any(is_own_command) {
            server.stats.leader_deposed_with_requests += 1;
        }
        if !reads.is_empty() {
            server.outputs.push(Output::ReadsFailed { reads });
        }
        server.leader_view.lost = true;
        server.clock.follow(&server.log, now);
        server.restart_election(now);
        // Only a leader keeps entries for followers that receive a snapshot.
        server.log.compact(server.snapshots.tail);
    }

    /// The greatest value that a quorum has reached: `own` for this server, and the result of `of` for a
    /// follower.
    fn reached<T: Copy + Default + Ord>(
        &self,
        server: &Server,
        own: T,
        of: impl Fn(&Progress) -> T,
    ) -> Option<T> {
        let value = |id| if id == server.id { own } else { self.progress.get(&id).map_or(T::default(), &of) };
        quorum::reached(server.log.configuration(), value)
    }

    /// Whether a server has answered this leader within the minimum election timeout. The leader itself
    /// always has.
    pub(crate) fn answers(&self, server: &Server, now: LocalTime, id: ServerId) -> bool {
        let recent = |contact| now.since(contact) < server.config.election_timeout.0;
        id == server.id || self.progress.get(&id).is_some_and(|p| p.answered && recent(p.contact))
    }

    /// Whether a server has answered this round or a later one. The leader itself always has.
    pub(crate) fn has_answered(&self, server: &Server, id: ServerId, round: Round) -> bool {
        id == server.id || self.progress.get(&id).map_or(Round::ZERO, |progress| progress.round) >= round
    }

    /// Whether a server [answers](Leader::answers), and its disk is not known to hang (D6).
    ///
    /// A server whose disk hangs still answers heartbeats, but helps to commit nothing.
    pub(crate) fn is_working(&self, server: &Server, now: LocalTime, id: ServerId) -> bool {
        let (waited, before) = match self.progress.get(&id) {
            // A snapshot, a probe and a full disk delay acknowledgements too.
            Some(progress) if matches!(progress.mode, Mode::Replicate) && progress.room => {
                (progress.acks.running_for(now), progress.acks.last())
            }
            Some(_) => (Duration::ZERO, Duration::ZERO),
            None => (server.durability.outstanding_for(now).unwrap_or_default(), server.last_write),
        };
        let hangs = waited >= (server.config.election_timeout.1 * HUNG).max(before * HUNG_WRITES);
        self.answers(server, now, id) && !hangs
    }

    /// Whether a disk that is full or nearly full keeps a quorum of voters from storing commands.
    ///
    /// A voter that has not answered yet counts as one with free space until it is silent for the maximum
    /// election timeout. Otherwise a new leader would refuse commands because the server with the full disk
    /// answered first.
    pub(crate) fn lacks_room(&self, server: &Server, now: LocalTime) -> bool {
        // Each command asks, and the quorums below cost more than the rest of its checks.
        if server.room && self.progress.values().all(|progress| progress.room) {
            return false;
        }
        let configuration = server.log.configuration();
        let room = |id| match self.progress.get(&id) {
            Some(progress) => {
                let silent = now.since(progress.contact) >= server.config.election_timeout.1;
                !silent && (progress.room || !progress.answered)
            }
            None => id == server.id && server.room,
        };
        // Without a responding quorum the cause is not the disks.
        quorum::holds(configuration, |id| self.answers(server, now, id))
            && !quorum::holds(configuration, room)
    }
}

impl LeaderContext<'_> {
    /// Does what is due with every heartbeat, and begins a round. Returns whether the leader steps down.
    pub(crate) fn on_heartbeat(&mut self) -> bool {
        // Rounds begun by reads do not delay the heartbeat: a steady stream of reads would starve the work
        // below.
        self.server.timers.heartbeat = self.now + self.server.config.heartbeat;
        for progress in self.leader.progress.values_mut() {
            progress.retry_fetch();
        }
        if self.leader.has_lost_quorum(self.server, self.now) {
            self.server.stats.check_quorum_step_down += 1;
            // A successor is silent while it writes its vote. The cause of that hand-over stays the cause.
            if !self.leader.has_sent_timeout_now() {
                self.server.resign(ElectionCause::QuorumLost);
            }
            return true;
        }
        self.resend_chunks();
        self.update_members();
        self.end_late_transfer();
        if self.check_health() {
            return true;
        }
        self.yield_to_priority();
        self.server.stats.read_round_repeated += u64::from(self.leader.reads.are_pending());
        self.leader.begin_round(self.now);
        self.advance_transfer();
        false
    }

    /// Continues what any input may have made possible. Returns whether the leader steps down.
    pub(crate) fn after_input(&mut self) -> bool {
        if self.advance_change() {
            return true;
        }
        self.yield_for_disk_space();
        false
    }
}
