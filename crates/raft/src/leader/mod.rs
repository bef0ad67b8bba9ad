//! The state and behavior that only a leader has. A `Leader` is created when the server wins an election, and
//! dropped when it steps down.
//!
//! A `LeaderContext` can't change the server's role. Methods such as `on_heartbeat` and `after_input`
//! therefore return `true` when the leader must step down, and `Raft` makes the transition.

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

/// A disk counts as hung once a write has been pending for this many maximum election timeouts.
const HUNG: u32 = 8;
/// `Leader::is_working` treats a disk as hung, rather than just slow, only if its pending write has also
/// taken this many times as long as its previous write.
const HUNG_WRITES: u32 = 4;

/// A leader's volatile state (Figure 3.1).
#[derive(Debug)]
pub(crate) struct Leader {
    /// The index of the no-op entry that starts this leader's term.
    pub(crate) first: Index,
    pub(crate) progress: BTreeMap<ServerId, Progress>,
    /// A follower that lost acknowledged entries without detecting any corruption. Cleared by
    /// `Raft::take_forgetful`.
    pub(crate) forgetful: Option<ServerId>,
    pub(crate) reads: Reads,
    pub(crate) lease: Lease,
    /// The heartbeats from the last maximum election timeout, plus the one before them, oldest first.
    recent: VecDeque<Heartbeat>,
    /// The number of heartbeats since the election.
    heartbeats: u32,
    /// Whether this leader has started to leave because it isn't a voter in the committed configuration.
    is_removed: bool,
    /// When this leader was elected.
    since: LocalTime,
    /// The leader that transferred leadership to this one, if any (§3.10).
    predecessor: Option<ServerId>,
    /// The leadership transfer in progress.
    pub(crate) transfer: Option<Transfer>,
    /// How long a follower can go without responding before it counts as unresponsive.
    silence: Duration,
    /// The deadline for stepping down if no other voter takes over. Set while this leader has a slow disk or
    /// a hung state machine.
    stalled: Option<LocalTime>,
    /// The earliest time for the next transfer to a server with a higher priority.
    yield_at: LocalTime,
}

/// Borrows the leader's state and the server's state together for the duration of one operation.
#[derive(Debug)]
pub(crate) struct LeaderContext<'a> {
    pub(crate) leader: &'a mut Leader,
    pub(crate) server: &'a mut Server,
    pub(crate) now: LocalTime,
}

/// A record of one heartbeat, used to judge how recent a round is and whether a learner has caught up.
#[derive(Clone, Copy, Debug)]
struct Heartbeat {
    at: LocalTime,
    /// The last index in the leader's log at the time.
    last: Index,
    /// The round that this heartbeat started.
    round: Round,
}

impl Leader {
    /// Starts a new leader's term by appending a no-op entry and starting the first round (§3.4, §6.4) (R1,
    /// T1).
    pub(crate) fn new(server: &mut Server, now: LocalTime, predecessor: Option<ServerId>) -> Self {
        let last = server.log.last().index;
        server.clock.lead(&server.log);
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

    /// Gives up leadership. Pending reads fail, and any remaining lease becomes a promise not to vote.
    pub(crate) fn step_down(self, server: &mut Server, now: LocalTime) {
        // The lease counted this server as part of the quorum that won't vote, so the server must not vote
        // until the lease expires.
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
        // Only a leader needs to keep extra entries for followers that are receiving a snapshot.
        server.log.compact(server.snapshots.tail);
    }

    /// Returns the highest value that a quorum has reached, using `own` for this server and `of` for each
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

    /// Whether server `id` responded to this leader within the minimum election timeout. Always true for the
    /// leader itself.
    pub(crate) fn answers(&self, server: &Server, now: LocalTime, id: ServerId) -> bool {
        let recent = |contact| now.since(contact) < server.config.election_timeout.0;
        id == server.id || self.progress.get(&id).is_some_and(|p| p.answered && recent(p.contact))
    }

    /// Whether server `id` responded to `round` or a later one. Always true for the leader itself.
    pub(crate) fn has_answered(&self, server: &Server, id: ServerId, round: Round) -> bool {
        id == server.id || self.progress.get(&id).map_or(Round::ZERO, |progress| progress.round) >= round
    }

    /// Whether server `id` is [responding](Leader::answers) and its disk doesn't appear to be hung (D6).
    ///
    /// A server with a hung disk still responds to heartbeats, but can't help to commit entries.
    pub(crate) fn is_working(&self, server: &Server, now: LocalTime, id: ServerId) -> bool {
        let (waited, before) = match self.progress.get(&id) {
            // Time a follower's acknowledgments only during normal replication. Snapshots, probing and a full
            // disk also delay them, which could be mistaken for a hung disk.
            Some(progress) if matches!(progress.mode, Mode::Replicate) && progress.room => {
                (progress.acks.running_for(now), progress.acks.last())
            }
            Some(_) => (Duration::ZERO, Duration::ZERO),
            None => (server.durability.outstanding_for(now).unwrap_or_default(), server.last_write),
        };
        let hangs = waited >= (server.config.election_timeout.1 * HUNG).max(before * HUNG_WRITES);
        self.answers(server, now, id) && !hangs
    }

    /// Whether full or nearly full disks prevent a quorum of voters from storing commands.
    ///
    /// A voter that hasn't responded yet is assumed to have free space, for up to the maximum election
    /// timeout. Otherwise, a new leader would reject commands just because a server with a full disk
    /// responded first.
    pub(crate) fn lacks_room(&self, server: &Server, now: LocalTime) -> bool {
        // This runs for every command, so skip the comparatively expensive quorum checks in the common case.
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
        // If no quorum is responding, the disks aren't the cause.
        quorum::holds(configuration, |id| self.answers(server, now, id))
            && !quorum::holds(configuration, room)
    }
}

impl LeaderContext<'_> {
    /// Performs the leader's periodic work and starts a new round. Returns whether the leader must step down.
    pub(crate) fn on_heartbeat(&mut self) -> bool {
        // Only heartbeats reset this timer. Reads also send messages to the followers, but if they reset the
        // timer, a steady stream of reads would keep the work below from ever running.
        self.server.timers.heartbeat = self.now + self.server.config.heartbeat;
        for progress in self.leader.progress.values_mut() {
            progress.retry_fetch();
        }
        if self.leader.has_lost_quorum(self.server, self.now) {
            self.server.stats.check_quorum_step_down += 1;
            // During a leadership transfer, the successor doesn't respond while it writes its vote, which can
            // look like a lost quorum. In that case, keep the transfer as the recorded reason for stepping
            // down.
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

    /// Checks after each input whether a membership change can advance, or a full disk calls for a leadership
    /// transfer. Returns whether the leader must step down.
    pub(crate) fn after_input(&mut self) -> bool {
        if self.advance_change() {
            return true;
        }
        self.yield_for_disk_space();
        false
    }
}
