//! The leader's background work: confirming keep-alives, expiring sessions, and proposing the entries that
//! don't come from clients.
//!
//! A *contact* is any frame from a session's client. A session expires after a full timeout without one (S7).

use core::time::Duration;

use atomix_protocol::client::{ClientResponse, KeepAlive};
use atomix_protocol::session::{Expire, SessionEntry};
use atomix_protocol::{LocalTime, Round, SessionId, Term};
use atomix_raft::Refused;

use super::Leader;
use crate::admission::{default_quota, waiting_period};
use crate::members::mixed_disks;
use crate::node::Node;
use crate::node::lending::HasState;

/// The maximum time between two log entries while a timer is pending or a session is open. Every entry
/// records the cluster time (T2).
pub(super) const TIME_ENTRY_EVERY: Duration = Duration::from_secs(60);

impl Leader {
    pub(crate) fn keep_alive(&mut self, node: &mut Node, session: SessionId, alive: KeepAlive) {
        // Process the acknowledgment first, because a keep-alive doesn't count while the session has
        // unacknowledged events that writers are waiting for.
        self.acknowledge(node, session, alive.acknowledged_event, Some(alive.lowest_unanswered));
        self.record_contact(node, session, Some(alive.contact));
        self.schedule_extra_round(node, alive.contact);
    }

    /// Records that the leader heard from a session's client. For a keep-alive, `contact` is the number that
    /// the client wants confirmed (S6).
    pub(crate) fn record_contact(&mut self, node: &Node, session: SessionId, contact: Option<u64>) {
        if node.is_established()
            && let Some(raft) = &node.raft
        {
            self.liveness.contact(node.now, session, contact, raft.round());
        }
    }

    pub(crate) fn on_backlog(&mut self, time: Duration) {
        self.liveness.backlogged(time);
    }

    /// Confirms the keep-alives that were waiting for a quorum to respond to this heartbeat round.
    pub(crate) fn on_round_confirmed(&mut self, node: &mut Node, term: Term, round: Round) {
        if !node.is_established() || term != self.term {
            return;
        }
        let confirmed = self.liveness.confirmed(round);
        if !confirmed.is_empty() {
            self.update_invitation(node);
        }
        for (session, contact) in confirmed {
            if let Some(id) = self.link_of(session) {
                node.respond(id, ClientResponse::Confirmed { contact });
            }
            self.invite(node, session);
        }
    }

    /// Does the leader's pending work, and proposes any entries that are due. If a proposal is rejected,
    /// tries again one heartbeat interval later.
    pub(crate) fn lead(&mut self, node: &mut Node) {
        self.begin_extra_round(node);
        // Clients can't keep their sessions alive until this term's no-op entry is applied, which can take a
        // long time on slow disks or with a long log, so that time doesn't count against them. This also reads
        // the clock during a state machine call, which must not be mistaken for a stall of the whole process.
        self.liveness.set_paused(node.now, !node.is_established());
        let Some(state) = node.has_state() else { return };
        self.announce(node);
        self.log_queued(node, state);
        self.push_unsent(node, state);
        if node.is_established() {
            self.housekeeping.silent.extend(self.liveness.due(node.now));
        }
        if self.housekeeping.retry_at.is_some_and(|at| at > node.now) {
            return;
        }
        self.housekeeping.retry_at = match self.propose_due(node, state) {
            Ok(()) => None,
            Err(_) => Some(node.now + node.options.raft.heartbeat),
        };
    }

    /// Proposes the entries that are due, stopping at the first one that Raft rejects.
    fn propose_due(&mut self, node: &mut Node, state: HasState) -> Result<(), Refused> {
        waiting_period::begin_if_owed(node)?;
        self.expire_silent(node, state)?;
        self.raise_levels(node, state)?;
        self.log_record(node, state)?;
        self.give_up_overflowing(node, state)?;
        self.give_up_readers(node, state)?;
        self.log_stops(node, state)?;
        self.fold_if_wanted(node, state)?;
        self.log_time(node, state)?;
        self.describe_clients(node, state)
    }

    /// Proposes the next record that is due. Records depend on the applied state, so this waits until the
    /// previous one is applied.
    fn log_record(&mut self, node: &mut Node, state: HasState) -> Result<(), Refused> {
        if !node.is_established() || node.table.get(state).applied().0 < self.housekeeping.record {
            return Ok(());
        }
        let due = waiting_period::due_record(node, state)
            .or_else(|| mixed_disks::due_record(node))
            .or_else(|| default_quota::due_record(node, state, self.since));
        if let Some((name, level)) = due {
            self.housekeeping.record = node.propose_level(name, level)?;
        }
        Ok(())
    }

    /// Proposes to expire the sessions that timed out. A session ends only when its entry is committed, and
    /// only if the entry was logged in this leader's term (S7).
    fn expire_silent(&mut self, node: &mut Node, state: HasState) -> Result<(), Refused> {
        while let Some(&session) = self.housekeeping.silent.front() {
            // A delegated session, which a gateway opens for a caller, has no client to send keep-alives. The
            // state machine ends such a session instead.
            if node.machine.get(state).last_delegated_request(session).is_none() {
                self.propose_in_term(node, &SessionEntry::Expire(Expire { session, decided_in: self.term }))?;
            }
            self.housekeeping.silent.pop_front();
        }
        Ok(())
    }

    /// Proposes time entries if the next one is due, or if sessions that ended still need cleaning up (S9).
    fn log_time(&mut self, node: &mut Node, state: HasState) -> Result<(), Refused> {
        let is_due = self.next_time_entry(node, state).is_some_and(|at| at <= node.now)
            || node.table.get(state).is_cleaning();
        let is_due = is_due || waiting_period::needs_entry(node, self.since);
        if is_due && self.housekeeping.time_entry.is_none() && node.is_established() {
            let (_, applied_time) = node.table.get(state).applied();
            let is_behind =
                node.table.get(state).next_deadline().is_some_and(|deadline| deadline <= applied_time);
            for _ in 0..self.housekeeping.pace.next_round(is_behind) {
                self.housekeeping.time_entry = Some(self.propose_in_term(node, &SessionEntry::Time)?);
                node.stats.time_entries += 1;
            }
        }
        Ok(())
    }

    /// Returns the time when the leader should next log a `Time` entry.
    fn next_time_entry(&self, node: &Node, state: HasState) -> Option<LocalTime> {
        if self.housekeeping.time_entry.is_some() || !node.is_established() {
            return None;
        }
        self.next_timer_entry(node, state).into_iter().chain(self.next_entry_for_readers(node)).min()
    }

    /// Returns the deadline for logging a `Time` entry in order to fire a timer, end an upgrade hold or advance
    /// a waiting period. If none is pending, returns the deadline for an idle cluster to log its time.
    fn next_timer_entry(&self, node: &Node, state: HasState) -> Option<LocalTime> {
        let deadlines = node
            .table
            .get(state)
            .next_deadline()
            .into_iter()
            .chain(Leader::end_of_hold(node, state))
            .chain(waiting_period::next_step(node, state));
        let Some(deadline) = deadlines.min() else { return self.next_idle_entry(node, state) };
        let raft = node.raft.as_ref()?;
        let left = Duration::from_millis(deadline.0.saturating_sub(raft.cluster_time(node.now).0));
        Some((node.now + left.min(TIME_ENTRY_EVERY)).min(self.housekeeping.last_entry + TIME_ENTRY_EVERY))
    }

    /// Returns the earliest time at which [`Leader::lead`] or [`Leader::compare_copies`] will have work to
    /// do.
    pub(crate) fn next_deadline(&self, node: &Node, state: HasState) -> Option<LocalTime> {
        let expiry = self.liveness.next_deadline().filter(|_| node.is_established());
        let earliest = expiry.into_iter().chain(self.next_time_entry(node, state)).min();
        // After a rejected proposal, the leader proposes nothing until `retry_at`.
        let proposal = earliest.max(self.housekeeping.retry_at);
        let (announcement, readers) = (self.announcements.next_deadline(node), self.end_of_reads(node));
        [proposal, self.comparison.due, announcement, readers].into_iter().flatten().min()
    }
}
