//! Duties of a leader beside serving clients: expiring silent sessions, and logging the entries that it decides on by itself.

use core::time::Duration;

use atomix_protocol::client::ClientResponse;
use atomix_protocol::session::{Expire, SessionEntry};
use atomix_protocol::{Index, LocalTime, Round, ServerId, SessionId, Term};
use atomix_raft::{Refused, Role};

use crate::Notice;
use crate::engine::Engine;
use crate::leader::Leader;

/// Longest time between two entries while a timer of a resource is pending. Each entry carries the cluster time.
const TIME_ENTRY_EVERY: Duration = Duration::from_secs(60);

impl Engine {
    pub(crate) fn on_role_changed(
        &mut self,
        now: LocalTime,
        role: Role,
        term: Term,
        leader: Option<ServerId>,
    ) {
        self.notice(Notice::Role { role, term, leader });
        self.confirm_place();
        if role == Role::Leader && self.leader.as_ref().is_some_and(|leader| leader.term == term) {
            return;
        }
        self.step_down();
        // A new leader needs all hashes, also those that an earlier leader has.
        self.agreement.tell_again(now);
        if role == Role::Leader {
            let since = self.raft.as_ref().map_or(Index::ZERO, |raft| raft.last().index);
            self.leader = Some(Leader::new(term, since, now, &self.options, &self.table));
        }
    }

    /// Ends this server's leadership, if it had one. Clients that wait for a reply are sent to the next leader.
    pub(crate) fn step_down(&mut self) {
        if let Some(leader) = self.leader.take() {
            self.agreement.step_down();
            self.accounts.applied(Index(u64::MAX));
            let held = !leader.held.is_empty();
            self.stats.deposed_in_flight += u64::from(self.detach_all(leader) || held);
        }
    }

    /// Notes that a frame came from a session. `contact` is the client's number for it, if it wants a confirmation.
    pub(crate) fn record_contact(&mut self, now: LocalTime, session: SessionId, contact: Option<u64>) {
        let is_established = self.is_established();
        let (Some(raft), Some(leader)) = (&self.raft, &mut self.leader) else { return };
        if is_established {
            leader.liveness.contact(now, session, contact, raft.round());
        }
    }

    /// Confirms the contacts of sessions after a quorum has answered a heartbeat round.
    pub(crate) fn on_round_confirmed(&mut self, term: Term, round: Round) {
        let is_established = self.is_established();
        let leader = self.leader.as_mut().filter(|leader| is_established && leader.term == term);
        for (session, contact) in leader.map(|leader| leader.liveness.confirmed(round)).unwrap_or_default() {
            if let Some(id) = self.link_of(session) {
                self.respond(id, ClientResponse::Confirmed { contact });
            }
        }
    }

    /// Proposes the entries that are due in this leader's term. After a refusal the next attempt follows one heartbeat later.
    pub(crate) fn lead(&mut self, now: LocalTime) {
        let Some(leader) = &mut self.leader else { return };
        let due = leader.liveness.due(now);
        leader.silent.extend(due);
        if leader.retry_at.is_some_and(|at| at > now) {
            return;
        }
        leader.retry_at = None;
        let refused = self.expire_silent(now).is_err()
            || self.raise_levels(now).is_err()
            || self.give_up_overflowing(now).is_err()
            || self.log_stops(now).is_err()
            || self.fold_if_wanted(now).is_err()
            || self.log_time(now).is_err();
        if let Some(leader) = self.leader.as_mut().filter(|_| refused) {
            leader.retry_at = Some(now + self.options.raft.heartbeat);
        }
    }

    /// Logs the expiry of silent sessions. Only the committed entry ends a session, and only if it was logged in the term of the decision.
    fn expire_silent(&mut self, now: LocalTime) -> Result<(), Refused> {
        while let Some(session) = self.leader.as_ref().and_then(|leader| leader.silent.front().copied()) {
            self.propose_in_term(now, |decided_in| SessionEntry::Expire(Expire { session, decided_in }))?;
            if let Some(leader) = &mut self.leader {
                leader.silent.pop_front();
            }
        }
        Ok(())
    }

    /// Logs the cluster time when a timer is due, and while ended sessions are being cleaned up.
    fn log_time(&mut self, now: LocalTime) -> Result<(), Refused> {
        let (Some(raft), Some(leader)) = (&self.raft, &self.leader) else { return Ok(()) };
        if leader.time_entry.is_some() || !self.is_established() {
            return Ok(());
        }
        let pending = self.table.next_deadline();
        let due = pending.is_some_and(|deadline| deadline <= raft.cluster_time(now))
            || (pending.is_some() && now.since(leader.last_entry) >= TIME_ENTRY_EVERY)
            || self.table.is_cleaning();
        if !due {
            return Ok(());
        }
        self.propose_in_term(now, |_| SessionEntry::Time)?;
        self.stats.time_entries += 1;
        if let (Some(raft), Some(leader)) = (&self.raft, &mut self.leader) {
            leader.time_entry = Some(raft.last().index);
        }
        Ok(())
    }

    /// Returns the earliest time at which [`Engine::lead`] will have something to do.
    pub(crate) fn next_duty(&self) -> Option<LocalTime> {
        let (raft, leader) = (self.raft.as_ref()?, self.leader.as_ref()?);
        let time = match (self.table.next_deadline(), leader.time_entry) {
            (Some(deadline), None) if self.is_established() => {
                let left = Duration::from_millis(deadline.0.saturating_sub(raft.cluster_time(self.now).0));
                Some((self.now + left).min(leader.last_entry + TIME_ENTRY_EVERY))
            }
            _ => None,
        };
        let earliest = [leader.liveness.next_deadline(), time].into_iter().flatten().min();
        match leader.retry_at {
            Some(retry) => Some(earliest.map_or(retry, |earliest| earliest.max(retry))),
            None => earliest,
        }
    }
}
