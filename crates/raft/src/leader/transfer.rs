//! Transfer of leadership to another voter (§3.10).
//!
//! Causes: an operator or a removed leader requests it, the own disk is worse than others, is full or has
//! failed, the state machine hangs, or another voter has a higher priority.

use core::cmp::Reverse;
use core::time::Duration;

use atomix_protocol::change::TransferRefused;
use atomix_protocol::election::ElectionCause;
use atomix_protocol::peer::{PeerMessage, TimeoutNow};
use atomix_protocol::{Index, LocalTime, MemberKind, ServerId};

use crate::leader::{HUNG, Leader, LeaderContext};
use crate::{Output, quorum};

/// Minimum leadership before a hand-over to a higher priority, in multiples of the maximum election timeout.
///
/// It keeps an unstable cluster from also moving leadership around.
const MIN_TENURE_FACTOR: u32 = 5;
/// Pause between two hand-overs for priority or for disk space, in multiples of the maximum election timeout.
const PAUSE: u32 = 20;
/// A disk is better than the leader's if it is this many times as fast. On equal disks, one write may take
/// several times as long as another: it may begin a segment, or wait for a snapshot and a compaction.
const FASTER_DISK_FACTOR: u32 = 10;
/// Writes of a slow successor for which a transfer waits: the rest of the log, and then term and vote.
const SUCCESSOR_WRITES: u32 = 5;

/// A transfer of leadership in progress.
#[derive(Debug)]
pub(crate) struct Transfer {
    to: ServerId,
    /// When the leader gives up the transfer.
    until: LocalTime,
    /// Whether the caller requested the transfer, and so learns of its failure.
    requested: bool,
    /// The TimeoutNow was sent. From then on heartbeats request no promises, which would block the
    /// successor's election.
    pub(super) sent: bool,
}

/// A voter that answers and could win an election.
#[derive(Clone, Copy, Debug)]
struct Successor {
    id: ServerId,
    priority: u8,
    durable: Index,
    room: bool,
    /// How long it needs to make entries durable.
    lag: Duration,
    /// Whether its disk is slow, and clearly slower than the leader's.
    is_slower: bool,
}

impl Successor {
    /// Order of preference if the leader can wait until the successor has the whole log.
    fn planned_rank(&self) -> impl Ord + use<> {
        (self.room, !self.is_slower, self.priority, self.durable, Reverse(self.id))
    }

    /// Order of preference if this leader cannot continue.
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
    /// Begins a transfer to `to`, or to the most suitable voter. Returns the successor.
    pub(crate) fn transfer(&mut self, to: Option<ServerId>) -> Result<ServerId, TransferRefused> {
        if self.leader.transfer.is_some() {
            return Err(TransferRefused::Pending);
        }
        // The leader of a change must complete it.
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

    /// Returns the other voters that answered within the minimum election timeout and whose log is whole.
    fn successors(&self) -> impl Iterator<Item = Successor> {
        let members = self.server.log.configuration().members.iter();
        members.filter(|m| m.kind == MemberKind::Voter && m.id != self.server.id).filter_map(move |m| {
            let progress = self.leader.progress.get(&m.id)?;
            let durable = progress.match_index();
            let room = progress.room;
            let eligible = self.leader.answers(self.server, self.now, m.id) && !progress.repairing;
            let lag = progress.acks.lag(self.now);
            // A measurement counts until the next one. Otherwise an idle cluster would return the leadership
            // to a slow disk again and again.
            let limit = self.server.config.election_timeout.0.max(self.server.last_write * 2);
            let is_slower = progress.acks.usual_lag(self.now) > limit;
            eligible.then_some(Successor { id: m.id, priority: m.priority, durable, room, lag, is_slower })
        })
    }

    /// Returns how long a successor may take to be elected: the maximum election timeout, and more if its
    /// disk is slow (D6).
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

    /// Sends the successor a TimeoutNow once it holds the whole log durably. Before that it could not win.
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

    /// Ends the own lease and returns the TimeoutNow. The message names the last round whose promises it
    /// lifts.
    fn timeout_now(&mut self) -> PeerMessage {
        let round = self.leader.reads.round;
        self.leader.lease.give_up(round);
        PeerMessage::TimeoutNow(TimeoutNow { term: self.server.hard_state.term, round })
    }

    /// Ends a transfer whose successor was not elected in time.
    pub(super) fn end_late_transfer(&mut self) {
        let Some(late) = self.leader.transfer.take_if(|late| self.now >= late.until) else { return };
        self.server.stats.hand_over_failed += 1;
        if late.requested {
            self.server.outputs.push(Output::TransferFailed { to: late.to });
        }
    }

    /// Hands over if the state machine hangs, or if the own disk is slow or hangs and those of others are
    /// better. Returns whether the leader steps down, which it does if no successor takes over in time (D6, W2).
    ///
    /// Neither needs the disk, since term and vote stay the same. Until then entries are committed by the
    /// copies of others (§10.2.1).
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

    /// Returns the voter that should lead instead, because the own write takes too long (D6).
    ///
    /// The voters with better disks must be a quorum. Otherwise the election and every commit would wait for
    /// a slow disk anyway. A leader that stays can at least answer reads and keep sessions alive.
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
            // A voter that does not answer this leader may still reach the successor.
            let is_silent = !self.leader.answers(self.server, self.now, id);
            // A voter that waits for this disk can't show how good its own is.
            let progress = self.leader.progress.get(&id);
            let is_starved = progress.is_some_and(|other| other.needs_leaders_disk() && !other.repairing);
            (hangs && (is_silent || is_starved)) || better().any(|other| other.id == id)
        };
        let best = better().max_by_key(Successor::urgent_rank)?;
        quorum::holds(self.server.log.configuration(), may_vote).then_some(best.id)
    }

    /// Hands over to a caught-up voter with free disk space, since a leader with a full disk accepts no
    /// commands (D5).
    ///
    /// The pause before the next such hand-over holds across terms. Otherwise disks that fill up in turn
    /// would keep moving the leadership.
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

    /// Whether nothing else is in progress that a hand-over would disturb.
    fn may_yield(&self) -> bool {
        self.leader.transfer.is_none() && self.leader.stalled.is_none() && !self.server.is_change_pending()
    }

    /// Hands over to a caught-up voter of higher priority, except to the one that handed over to this leader
    /// in this term.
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

    /// Returns a last TimeoutNow for the most suitable voter, after the own disk has failed (D5).
    pub(crate) fn abdicate(&mut self) -> Option<(ServerId, PeerMessage)> {
        let caught_up = self.successors().filter(|other| other.durable >= self.server.commit_index);
        let best = caught_up.max_by_key(Successor::urgent_rank)?;
        if self.leader.has_sent_timeout_now() {
            // A second candidate would compete with the successor that campaigns already.
            return None;
        }
        Some((best.id, self.timeout_now()))
    }
}
