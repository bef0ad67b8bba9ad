//! A workload for elections. Candidates are elected, resign, and evict or promote each other, while other
//! clients watch who the leader is.

use atomix_coordination::election::Leader;
use atomix_coordination::{DistributedLeaderElection, Leadership};
use atomix_protocol::SessionId;
use atomix_resource::fencing::Fencing;

use super::{ELECTION, Pass, User, before};
use crate::sim::checks::{Check, Invariant};

/// Number of candidacies before a client opens the election again.
const ROUNDS: usize = 5;

impl User {
    /// Runs for leadership repeatedly.
    pub(super) async fn stand(&mut self) -> Pass {
        let election = DistributedLeaderElection::open(&self.session, ELECTION).await?;
        let mut elections = if self.random.chance(0.5) {
            election.on_election_with(&self.session.id()).await?
        } else {
            election.on_election().await?
        };
        for _ in 0..ROUNDS {
            self.think().await?;
            let patience = self.patience().min(2 * self.settings.demand.wait);
            match before(elections.next(), self.sleep(patience)).await {
                Some(Ok(leadership)) if leadership.valid_for().is_zero() => {}
                Some(Ok(leadership)) => self.lead(&election, leadership).await?,
                Some(Err(_)) => break,
                None => self.meddle(&election).await,
            }
        }
        drop(elections);
        self.delete(ELECTION).await
    }

    /// Leads for a while. After it has resigned, the client must not be leader.
    async fn lead(&mut self, election: &DistributedLeaderElection, leadership: Leadership) -> Check {
        let epoch = leadership.epoch();
        self.count_on(leadership.fencing_token(), leadership.lost(), || leadership.loss()).await;
        let resigned = self.random.chance(0.5) && leadership.resign().await.is_ok();
        let still_leads = resigned && matches!(election.is_leader(epoch).await, Ok(true));
        check!(Invariant::ResourceGuarantees, !still_leads, "the client resigned {epoch:?}, and leads")
    }

    /// Evicts the leader, or promotes the last candidate.
    async fn meddle(&mut self, election: &DistributedLeaderElection) {
        let Ok(inspection) = election.inspect().await else { return };
        // Both calls may come too late.
        match (inspection.leader, inspection.candidates.last()) {
            (Some(leader), _) if self.random.chance(0.5) => drop(election.evict(leader.epoch).await),
            (_, Some(last)) => drop(election.promote(*last).await),
            _ => {}
        }
    }

    /// Watches the leader. Epochs must ascend.
    pub(super) async fn follow_leaders(&mut self) -> Pass {
        let election = DistributedLeaderElection::open(&self.session, ELECTION).await?;
        if let Some(leader) = election.leader_with_data().await? {
            // The data is the candidate's first session. A recovery leads to a later one.
            let is_own = leader.data::<SessionId>().is_ok_and(|first| first <= Some(leader.session()));
            check!(Invariant::ResourceGuarantees, is_own, "{leader:?} has the data of a later candidate")?;
        }
        let mut leaders = election.watch().await?;
        let mut last: Option<Leader> = None;
        loop {
            let leader = leaders.next().await?;
            let ascends = last.zip(leader).is_none_or(|(last, next)| last.epoch < next.epoch);
            check!(Invariant::EventDelivery, ascends, "{leader:?} leads after {last:?}")?;
            last = leader.or(last);
            if self.random.chance(0.05) && !self.rests() {
                return Ok(());
            }
        }
    }
}
