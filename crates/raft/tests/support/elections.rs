//! Helpers for electing a leader in a [`Cluster`].

use atomix_raft::Role;

use super::Cluster;

impl Cluster {
    /// Advances the time until a leader has committed an entry of its term, for ten seconds at most.
    pub(crate) fn elect(&mut self) -> Option<u64> {
        self.elect_but(0)
    }

    /// As [`Cluster::elect`], but ignores this leader.
    pub(crate) fn elect_but(&mut self, not: u64) -> Option<u64> {
        (0..10_000).find_map(|_| {
            self.run(1);
            self.leader().filter(|id| *id != not && self.raft(*id).is_established())
        })
    }

    /// Lets this server win the first election.
    pub(crate) fn elect_first(&mut self, id: u64) {
        self.tick_one(id);
        self.settle();
        assert_eq!(self.elect(), Some(id), "it is elected first");
    }

    /// Lets a server win an election with these voters. No other server learns of it, and no message of the
    /// new leader arrives.
    pub(crate) fn elect_by(&mut self, id: u64, voters: &[u64]) {
        for _ in 0..3 {
            self.campaign(id);
            // First the pre-votes, then the votes.
            for _ in 0..2 {
                self.persist(id);
                for voter in voters {
                    if self.raft(id).role() != Role::Leader {
                        self.exchange(id, *voter);
                    }
                }
            }
            if self.raft(id).role() == Role::Leader {
                return;
            }
            self.all().into_iter().for_each(|other| self.drop_link(id, other));
        }
        panic!("{id} is not elected");
    }
}
