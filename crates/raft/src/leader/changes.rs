//! How a leader carries out membership changes: one at a time, and through joint consensus if the set of
//! voters changes (§4.1–§4.4).

use atomix_protocol::change::{Change, ChangeRefused, Tolerance};
use atomix_protocol::{Configuration, EntryId, EntryKind, LocalTime, Round, codec};

use crate::leader::{Leader, LeaderContext};
use crate::membership::{completed, joint, promoted};
use crate::quorum;
use crate::server::Server;

impl Leader {
    /// Checks whether the change to `target` can start now.
    ///
    /// If the set of voters changes, only servers that responded to round `since` or a later one count as
    /// responding.
    pub(crate) fn check_change(
        &self,
        server: &Server,
        now: LocalTime,
        change: &Change,
        target: Result<&Configuration, &ChangeRefused>,
        since: Round,
    ) -> Result<(), ChangeRefused> {
        let current = server.log.configuration();
        // The leader must first commit an entry from its own term. Otherwise, two successive leaders could
        // each make a change that the other doesn't know about (§4.1).
        if server.commit_index < self.first {
            return Err(ChangeRefused::NotEstablished);
        }
        if self.transfer.is_some() {
            return Err(ChangeRefused::HandingOver);
        }
        if server.is_change_pending() {
            return Err(ChangeRefused::Pending(current.index));
        }
        if change.expected != current.index {
            return Err(ChangeRefused::Changed(current.index));
        }
        let target = target.map_err(Clone::clone)?;
        let since = if target.voters().eq(current.voters()) { Round::ZERO } else { since };
        let has_answered = |id| self.has_answered(server, id, since);
        for id in promoted(current, target) {
            self.check_caught_up(server, now, id, since)?;
        }
        // Without a working quorum of the new voters, the change would halt the cluster as soon as it
        // started.
        let Tolerance { voters, quorum, answering, .. } =
            quorum::tolerance(target, |id| has_answered(id) && self.is_working(server, now, id));
        if answering < quorum {
            return Err(ChangeRefused::NoQuorum { answering, voters });
        }
        // A joint configuration needs a quorum of the old voters too. If they aren't responding, this leader
        // is about to step down.
        if !quorum::holds(current, has_answered) {
            return Err(ChangeRefused::NotLeader { leader: None });
        }
        if server.log.pinned_bytes() >= server.own_entries_bound() {
            return Err(ChangeRefused::Busy);
        }
        Ok(())
    }
}

impl LeaderContext<'_> {
    /// Starts a change by appending either `target` or the joint configuration that leads to it.
    pub(crate) fn begin_change(
        &mut self,
        change: &Change,
        target: Result<Configuration, ChangeRefused>,
    ) -> Result<EntryId, ChangeRefused> {
        self.leader.check_change(self.server, self.now, change, target.as_ref(), Round::ZERO)?;
        let target = target?;
        // No joint configuration is needed if the set of voters remains the same.
        let next = joint(self.server.log.configuration(), &target).unwrap_or(target);
        Ok(self.append_configuration(next))
    }

    fn append_configuration(&mut self, mut configuration: Configuration) -> EntryId {
        configuration.index = self.server.log.last().index.next();
        let id = self.server.append_own(self.now, EntryKind::Configuration, codec::to_bytes(&configuration));
        self.follow_members();
        id
    }

    /// Takes the next step of a membership change once the latest configuration is committed (R7). Returns
    /// whether the leader must step down.
    ///
    /// A committed joint configuration is followed by the final one, even if a previous leader started the
    /// change. After the final configuration is committed, a leader that is no longer a voter gives up
    /// leadership.
    pub(super) fn advance_change(&mut self) -> bool {
        let configuration = self.server.log.configuration();
        // Both the latest configuration and this leader's no-op must be committed.
        if self.server.commit_index < self.leader.first.max(configuration.index) {
            return false;
        }
        let Some(outgoing) = &configuration.outgoing_voters else {
            if configuration.is_voter(self.server.id) {
                return false;
            }
            return self.leave();
        };
        let adopted = self.server.log.term(configuration.index) != Some(self.server.hard_state.term);
        self.server.stats.change_completed_by_another += u64::from(adopted);
        let new = configuration.voters().filter(|id| !outgoing.contains(id)).count();
        self.server.stats.learner_promoted += new as u64;
        let next = completed(configuration);
        self.append_configuration(next);
        false
    }

    /// Transfers leadership because this leader isn't a voter in the committed configuration (§4.2.2).
    /// Returns whether the leader must step down.
    ///
    /// The leader steps down as soon as it has sent `TimeoutNow`, because the new leader won't contact a
    /// removed server. It therefore first sends the new commit index to all followers, including any that
    /// were removed along with it.
    fn leave(&mut self) -> bool {
        let first = !core::mem::replace(&mut self.leader.is_removed, true);
        self.server.stats.leader_removed_itself += u64::from(first);
        if self.leader.transfer.is_none() {
            self.leader.begin_round(self.now);
            self.replicate();
            // Try only one transfer. If it failed or can't start, step down without a successor.
            if !first || self.transfer(None).is_err() {
                return true;
            }
        }
        self.leader.has_sent_timeout_now()
    }
}
