//! Leadership transfer to another voter (§3.10).
//!
//! A leader transfers leadership in these cases:
//! - The caller requests it, or the leader is no longer a voter.
//! - Its disk is full, has failed, or is much slower than the other voters' disks.
//! - Its state machine is hung.
//! - Another voter has a higher priority.

use core::cmp::Reverse;
use core::time::Duration;

use atomix_protocol::change::TransferRefused;
use atomix_protocol::election::ElectionCause;
use atomix_protocol::peer::{PeerMessage, TimeoutNow};
use atomix_protocol::{Index, LocalTime, MemberKind, ServerId};

use crate::leader::{HUNG, Leader, LeaderContext};
use crate::{Output, quorum};

/// How long a server must have led before it transfers leadership because of priority, as a multiple of the
/// maximum election timeout.
///
/// This avoids adding more leader changes to a cluster that is already unstable.
const MIN_TENURE_FACTOR: u32 = 5;
/// The minimum time between two leadership transfers that are triggered by priority or by a full disk, as a
/// multiple of the maximum election timeout. This also limits how much a transfer's timeout is extended for a
/// slow successor.
const PAUSE: u32 = 20;
/// A disk counts as better than the leader's if it is this many times as fast.
///
/// The margin is wide because write times vary even on identical disks. A write may have to start a new
/// segment, or wait for a snapshot and a compaction.
const FASTER_DISK_FACTOR: u32 = 10;
/// If the successor has a slow disk, the transfer's timeout is extended by the duration of this many writes.
/// The successor must write the rest of the log, and then its term and vote.
const SUCCESSOR_WRITES: u32 = 5;

/// A leadership transfer in progress.
#[derive(Debug)]
pub(crate) struct Transfer {
    to: ServerId,
    /// When the transfer times out.
    until: LocalTime,
    /// Whether to report a timeout with `Output::TransferFailed`.
    requested: bool,
    /// Whether `TimeoutNow` was sent. From then on, heartbeats don't ask for promises, which would block the
    /// successor's election.
    pub(super) sent: bool,
}

/// A responding voter that could take over as the leader.
#[derive(Clone, Copy, Debug)]
struct Successor {
    id: ServerId,
    priority: u8,
    durable: Index,
    room: bool,
    /// How long the voter takes to make entries durable.
    lag: Duration,
    /// Whether the voter's disk is slow, and clearly slower than the leader's.
    is_slower: bool,
}

impl Successor {
    /// Ranks successors for a transfer that can wait until the successor has the whole log. Higher is better.
    fn planned_rank(&self) -> impl Ord + use<> {
        (self.room, !self.is_slower, self.priority, self.durable, Reverse(self.id))
    }

    /// Ranks a successor for an urgent transfer, in which the leader can't continue. The length of the
    /// successor's log matters most. Higher is better.
    fn urgent_rank(&self) -> impl Ord + use<> {
        (self.durable, self.room, !self.is_slower, self.priority, Reverse(self.id))
    }
}

impl Leader {
    pub(super) fn has_sent_timeout_now(&self) -> bool {
        self.transfer.as_ref().is_some_and(|transfer| transfer.sent)
    }
}

impl LeaderContext<'_> {
    /// Starts a transfer to `to`, or to the most suitable voter if `to` is `None`. Returns the successor.
    pub(crate) fn transfer(&mut self, to: Option<ServerId>) -> Result<ServerId, TransferRefused> {
        if self.leader.transfer.is_some() {
            return Err(TransferRefused::Pending);
        }
        // The leader must finish a membership change first.
        if self.server.is_change_pending() {
            return Err(TransferRefused::Changing);
        }
        let is_other_voter = |id| id != self.server.id && self.server.log.configuration().is_voter(id);
        if let Some(to) = to
            && !is_other_voter(to)
        {
            return Err(TransferRefused::NotATarget(to));
        }
        let eligible = self.successors().filter(|other| to.is_none_or(|to| to == other.id));
        let best = eligible.max_by_key(Successor::planned_rank).ok_or(TransferRefused::Nobody)?;
        self.begin_transfer(best.id, ElectionCause::Planned, true);
        Ok(best.id)
    }

    /// Returns the other voters that responded within the minimum election timeout and aren't repairing their
    /// logs.
    fn successors(&self) -> impl Iterator<Item = Successor> {
        let members = self.server.log.configuration().members.iter();
        members.filter(|m| m.kind == MemberKind::Voter && m.id != self.server.id).filter_map(move |m| {
            let progress = self.leader.progress.get(&m.id)?;
            let durable = progress.match_index();
            let room = progress.room;
            let eligible = self.leader.answers(self.server, self.now, m.id) && !progress.repairing;
            let lag = progress.acks.lag(self.now);
            // Use the measured disk latency no matter how old it is. If measurements expired, an idle cluster
            // would keep transferring leadership back to a server with a slow disk.
            let limit = self.server.config.election_timeout.0.max(self.server.last_write * 2);
            let is_slower = progress.acks.usual_lag(self.now) > limit;
            eligible.then_some(Successor { id: m.id, priority: m.priority, durable, room, lag, is_slower })
        })
    }

    /// Returns how long `to` may take to get elected. This is the maximum election timeout, plus extra time
    /// if its disk is slow (D6).
    fn transfer_time(&self, to: ServerId) -> Duration {
        let longest = self.server.config.election_timeout.1;
        let write = self.leader.progress.get(&to).map_or(Duration::ZERO, |progress| progress.acks.usual());
        if write <= self.server.config.heartbeat {
            return longest;
        }
        longest + (write * SUCCESSOR_WRITES).min(longest * PAUSE)
    }

    fn begin_transfer(&mut self, to: ServerId, cause: ElectionCause, requested: bool) {
        let until = self.now + self.transfer_time(to);
        self.server.resign(cause);
        self.leader.transfer = Some(Transfer { to, until, requested, sent: false });
        self.server.stats.hand_over_begun += 1;
        self.advance_transfer();
    }

    /// Sends `TimeoutNow` once the successor has durably stored the whole log. Before that, the successor
    /// might lose the election.
    pub(super) fn advance_transfer(&mut self) {
        let Some(transfer) = &mut self.leader.transfer else { return };
        let to = transfer.to;
        let last = self.server.log.last().index;
        if self.leader.progress.get(&to).is_some_and(|progress| progress.match_index() >= last) {
            transfer.sent = true;
            let message = self.timeout_now();
            self.server.send(to, message);
        }
    }

    /// Gives up the lease and builds a `TimeoutNow`. That message releases the followers from the promises
    /// not to vote that they made up to the current round.
    fn timeout_now(&mut self) -> PeerMessage {
        let round = self.leader.reads.round;
        self.leader.lease.give_up(round);
        PeerMessage::TimeoutNow(TimeoutNow { term: self.server.hard_state.term, round })
    }

    /// Abandons the transfer if the successor wasn't elected in time.
    pub(super) fn end_late_transfer(&mut self) {
        let Some(late) = self.leader.transfer.take_if(|late| self.now >= late.until) else { return };
        self.server.stats.hand_over_failed += 1;
        if late.requested {
            self.server.outputs.push(Output::TransferFailed { to: late.to });
        }
    }

    /// Transfers leadership if the state machine is hung, or if this server's disk is slow or hung and other
    /// voters have better ones (D6, W2).
    ///
    /// Returns whether the leader must step down, which happens if no successor takes over in time. Neither
    /// transferring nor stepping down changes the term or vote, so neither needs the disk. In the meantime,
    /// the followers' copies are enough to commit entries (§10.2.1).
    pub(super) fn check_health(&mut self) -> bool {
        let (best, cause) = if self.server.machine_hangs {
            let best = self.successors().max_by_key(Successor::urgent_rank);
            (best.map(|best| best.id), ElectionCause::HungResource)
        } else if let Some(best) = self.successor_with_better_disk() {
            (Some(best), ElectionCause::SlowDisk)
        } else {
            self.leader.stalled = None;
            return false;
        };
        let until = best.map_or(self.now, |best| self.now + self.transfer_time(best));
        if self.now >= *self.leader.stalled.get_or_insert(until) {
            self.server.stats.stalled_step_down += 1;
            self.server.resign(cause);
            return true;
        }
        if let Some(best) = best
            && self.leader.transfer.is_none()
        {
            self.server.stats.stalled_hand_over += 1;
            self.begin_transfer(best, cause, false);
        }
        false
    }

    /// Returns the voter that should take over because the leader's pending write is taking too long (D6).
    ///
    /// The voters with better disks must form a quorum. Otherwise, the election and every later commit would
    /// wait for a slow disk anyway. By staying, the leader can at least serve reads and keep sessions alive.
    fn successor_with_better_disk(&self) -> Option<ServerId> {
        if !self.server.is_disk_stalled(self.now) {
            return None;
        }
        let waited = self.server.durability.outstanding_for(self.now)?;
        let own = self.server.durability.index();
        let better = || {
            self.successors().filter(|other| other.durable > own && other.lag * FASTER_DISK_FACTOR <= waited)
        };
        let hangs = waited >= self.server.config.election_timeout.1 * HUNG;
        let may_vote = |id| {
            // A voter that isn't responding to this leader may still be able to reach the successor.
            let is_silent = !self.leader.answers(self.server, self.now, id);
            // A voter that is waiting for data from the leader's disk can't show how fast its own disk is.
            let progress = self.leader.progress.get(&id);
            let is_starved = progress.is_some_and(|other| other.needs_leaders_disk() && !other.repairing);
            (hangs && (is_silent || is_starved)) || better().any(|other| other.id == id)
        };
        let best = better().max_by_key(Successor::urgent_rank)?;
        quorum::holds(self.server.log.configuration(), may_vote).then_some(best.id)
    }

    /// If the leader's disk is full, transfers leadership to a caught-up voter that has free space, because a
    /// leader with a full disk rejects commands (D5).
    ///
    /// The pause before the next such transfer lasts across terms. Otherwise, leadership would keep moving
    /// between servers whose disks fill up one after another.
    pub(super) fn yield_for_disk_space(&mut self) {
        let is_pausing = self.now < self.server.yield_full_at;
        let has_committed_no_op = self.server.commit_index >= self.leader.first;
        if self.server.room || is_pausing || !has_committed_no_op || !self.may_yield() {
            return;
        }
        let with_space =
            self.successors().filter(|other| other.room && other.durable >= self.server.commit_index);
        let Some(best) = with_space.max_by_key(Successor::planned_rank) else { return };
        self.server.yield_full_at = self.now + self.server.config.election_timeout.1 * PAUSE;
        self.server.stats.full_hand_over += 1;
        self.begin_transfer(best.id, ElectionCause::FullDisk, false);
    }

    /// Whether an optional transfer can start, which requires that no other transfer, step-down or membership
    /// change is pending.
    fn may_yield(&self) -> bool {
        self.leader.transfer.is_none() && self.leader.stalled.is_none() && !self.server.is_change_pending()
    }

    /// Transfers leadership to a caught-up voter with a higher priority, unless that voter is the one that
    /// transferred leadership to this server.
    pub(super) fn yield_to_priority(&mut self) {
        let longest = self.server.config.election_timeout.1;
        let settled = self.now.since(self.leader.since) >= longest * MIN_TENURE_FACTOR;
        if !settled || self.now < self.leader.yield_at || !self.may_yield() {
            return;
        }
        let own = self.server.log.configuration().member(self.server.id).map(|m| m.priority);
        let Some(own) = own else { return };
        let preferred = self.successors().filter(|other| {
            let is_ready = other.durable >= self.server.commit_index && other.room && !other.is_slower;
            let is_predecessor = Some(other.id) == self.leader.predecessor;
            other.priority > own && is_ready && !is_predecessor
        });
        let Some(best) = preferred.max_by_key(Successor::planned_rank) else { return };
        self.leader.yield_at = self.now + longest * PAUSE;
        self.server.stats.priority_hand_over += 1;
        self.begin_transfer(best.id, ElectionCause::Planned, false);
    }

    /// Returns the most suitable successor and a final `TimeoutNow` for it, after the leader's disk failed
    /// (D5).
    pub(crate) fn abdicate(&mut self) -> Option<(ServerId, PeerMessage)> {
        let caught_up = self.successors().filter(|other| other.durable >= self.server.commit_index);
        let best = caught_up.max_by_key(Successor::urgent_rank)?;
        if self.leader.has_sent_timeout_now() {
            // A second candidate would compete with the successor that is already campaigning.
            return None;
        }
        Some((best.id, self.timeout_now()))
    }
}
