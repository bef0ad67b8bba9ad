//! Changes of the configuration: one at a time, and through joint consensus if the voters change (§4.1–§4.4).

use atomix_protocol::change::{Change, ChangeRefused, Tolerance};
use atomix_protocol::{Configuration, EntryId, EntryKind, LocalTime, Round, codec};

use crate::leader::{Leader, LeaderContext};
use crate::membership::{completed, joint, promoted};
use crate::quorum;
use crate::server::Server;

impl Leader {
    /// Returns why a change to `target` is refused now, if it is. If the voters change, only servers count
    /// that have answered the round `since` or a later one.
    pub(crate) fn check_change(
        &self,
        server: &Server,
        now: LocalTime,
        change: &Change,
        target: Result<&Configuration, &ChangeRefused>,
        since: Round,
    ) -> Result<(), ChangeRefused> {
        let current = server.log.configuration();
        // Without a committed entry of its own term, two successive leaders could each change a configuration
        // that the other does not know (§4.1).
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
        // If no quorum of the new voters works, the change would stop the cluster as soon as it begins.
        let Tolerance { voters, quorum, answering, .. } =
            quorum::tolerance(target, |id| has_answered(id) && self.is_working(server, now, id));
        if answering < quorum {
            return Err(ChangeRefused::NoQuorum { answering, voters });
        }
        // A joint configuration needs the old voters too. Without their quorum, this leader is about to step
        // down.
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
    /// Appends the first configuration on the way to `target`.
    pub(crate) fn begin_change(
        &mut self,
        change: &Change,
        target: Result<Configuration, ChangeRefused>,
    ) -> Result<EntryId, ChangeRefused> {
        self.leader.check_change(self.server, self.now, change, target.as_ref(), Round::ZERO)?;
        let target = target?;
        // A change that leaves the voters alone needs no joint configuration.
        let next = joint(self.server.log.configuration(), &target).unwrap_or(target);
        Ok(self.append_configuration(next))
    }

    fn append_configuration(&mut self, mut configuration: Configuration) -> EntryId {
        configuration.index = self.server.log.last().index.next();
        let id = self.server.append_own(self.now, EntryKind::Configuration, codec::to_bytes(&configuration));
        self.follow_members();
        id
    }

    /// Completes a change once its joint configuration is committed. Returns whether the leader steps down (R7).
    ///
    /// A leader also completes the change of a predecessor, as soon as an entry of its own term is committed.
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

    /// Hands over because the committed configuration excludes this leader. Returns whether it steps down
    /// (§4.2.2).
    ///
    /// First it sends all followers the new commit index, also those that were removed with it: after the
    /// TimeoutNow it sends nothing more. It steps down right after the TimeoutNow, since the new leader does
    /// not inform it.
    fn leave(&mut self) -> bool {
        let first = !core::mem::replace(&mut self.leader.is_removed, true);
        self.server.stats.leader_removed_itself += u64::from(first);
        if self.leader.transfer.is_none() {
            self.leader.begin_round(self.now);
            self.replicate();
            // The leader tries one transfer. If that has failed or can't begin, it steps down without one.
            if !first || self.transfer(None).is_err() {
                return true;
            }
        }
        self.leader.has_sent_timeout_now()
    }
}
