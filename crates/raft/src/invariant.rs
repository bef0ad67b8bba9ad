//! Invariants that are checked after every step: the properties from Figure 3.2 that a single server can
//! verify, and the ordering of its indexes.

use atomix_protocol::{HardState, Index};

use crate::{Raft, Role};

/// The values at the previous check, which must not go backward.
#[derive(Debug, Default)]
pub(crate) struct Watermarks {
    hard_state: HardState,
    commit_index: Index,
    /// The last log index, if this server was the leader. A leader never overwrites or deletes its entries.
    leads_through: Option<Index>,
}

impl Raft {
    /// Checks that the state is consistent, and that nothing went backward since the previous check.
    ///
    /// # Panics
    /// Panics if an invariant is violated, because continuing could lose committed entries.
    pub(crate) fn check_invariants(&mut self) {
        let server = &self.server;
        let checked = &self.checked;
        let hard_state = server.hard_state;
        let before = checked.hard_state;
        let durable = server.durability.hard_state();
        let applied = server.snapshots.applied.index;
        let last = server.log.last();
        let same_term = hard_state.term == before.term;
        let voted_again = same_term && before.voted_for.is_some() && hard_state.voted_for != before.voted_for;
        let leads_through = (self.role() == Role::Leader).then_some(last.index);
        let shrank = same_term && leads_through.is_some() && leads_through < checked.leads_through;
        let check = |rule: &str, holds: bool| {
            if !holds {
                self.broken(rule);
            }
        };
        check("the term never decreases", hard_state.term >= before.term);
        check("one vote per term", !voted_again);
        check("durable term <= term", durable.term <= hard_state.term);
        check("term of the last entry <= term", last.term <= hard_state.term);
        check("the commit index never decreases", server.commit_index >= checked.commit_index);
        check("snapshot <= applied", server.snapshots.published_index() <= applied);
        check("applied <= handed out", applied <= server.handed);
        check("handed out <= committed", server.handed <= server.commit_index);
        check("committed <= last", server.commit_index <= last.index);
        check("durable <= last", server.durability.index() <= last.index);
        check("a leader's log only grows", !shrank);
        check(
            "a follower's match index never exceeds the leader's last index",
            self.matches_within(last.index),
        );
        check("one configuration change at a time", self.changes_one_at_a_time());
        check("only a follower repairs its log", !server.is_repairing() || self.role() == Role::Follower);
        self.checked = Watermarks { hard_state, commit_index: server.commit_index, leads_through };
    }

    #[cold]
    fn broken(&self, rule: &str) -> ! {
        let server = &self.server;
        let (hard_state, before, last) = (server.hard_state, self.checked.hard_state, server.log.last());
        panic!(
            "server {} term {} index {}: broken invariant: {rule} (committed {}, handed out {}, applied {}, durable {}, last {last:?}, {hard_state:?} after {before:?})",
            server.id,
            hard_state.term,
            last.index,
            server.commit_index,
            server.handed,
            server.snapshots.applied.index,
            server.durability.index(),
        );
    }

    /// Whether the leader's latest configuration is a valid successor of a committed one (§4.3).
    ///
    /// A configuration that changes the voters must be joint, and a joint configuration can only be followed
    /// by the one that completes it.
    fn changes_one_at_a_time(&self) -> bool {
        let Some(leader) = self.as_leader() else { return true };
        let log = &self.server.log;
        let latest = log.configuration();
        if latest.index < leader.first {
            // A previous leader appended this configuration.
            return true;
        }
        let Some(before) = log.configuration_before() else { return true };
        let is_valid_step = match (&before.outgoing_voters, &latest.outgoing_voters) {
            (None, Some(outgoing)) => before.voters().eq(outgoing.iter().copied()),
            (_, None) => latest.voters().eq(before.voters()),
            (Some(_), Some(_)) => false,
        };
        before.index <= self.server.commit_index && is_valid_step
    }

    fn matches_within(&self, last: Index) -> bool {
        let Some(leader) = self.as_leader() else { return true };
        leader.progress.values().all(|progress| {
            progress.match_index() < progress.next_index() && progress.next_index() <= last.next()
        })
    }
}
