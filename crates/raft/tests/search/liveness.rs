//! Checks that the cluster recovers once the faults have ended.

use std::time::Duration;

use atomix_protocol::{EntryId, MemberKind, ServerId};
use atomix_testkit::succession::has_quorum;

use super::execution::restart;
use crate::support::Cluster;

/// How long the cluster may take for each stage of its recovery. This is 20 of the longest election timeouts.
const TIME_LIMIT: Duration = Duration::from_secs(12);

/// How an execution ended if it passed every check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The cluster committed a new command, and every member caught up.
    Recovered,
    /// Too many logs are damaged to elect a leader, so only safety was checked.
    TooDamaged,
}

/// Checks the recovery in two stages: first without the crashed servers, and then with them.
///
/// # Panics
/// If a healthy majority fails to commit, or if a member fails to catch up.
pub(super) fn check(cluster: &mut Cluster) -> Outcome {
    cluster.run_until_idle();
    let crashed = Vec::from_iter(cluster.all().into_iter().filter(|id| !cluster.is_up(*id)));
    if !crashed.is_empty() {
        let is_stuck = has_healthy_majority(cluster) && !commits(cluster);
        assert!(!is_stuck, "liveness: a healthy majority commits nothing without {crashed:?}");
        crashed.into_iter().for_each(|id| restart(cluster, id));
        cluster.run_until_idle();
    }
    if !has_healthy_majority(cluster) && cluster.leader().is_none() {
        return Outcome::TooDamaged;
    }
    if !commits(cluster) {
        assert!(!has_healthy_majority(cluster), "liveness: a healthy majority commits nothing");
        return Outcome::TooDamaged;
    }
    assert!(eventually(cluster, |cluster| has_converged(cluster)), "liveness: a member never catches up");
    Outcome::Recovered
}

/// Follows the normal schedule until the condition holds. Returns `false` at the time limit.
fn eventually(cluster: &mut Cluster, mut condition: impl FnMut(&mut Cluster) -> bool) -> bool {
    let end = cluster.now + TIME_LIMIT;
    while !condition(cluster) {
        let Some(tick) = cluster.advance(end) else { return false };
        cluster.take_step(tick);
        cluster.run_until_idle();
    }
    true
}

/// Offers each leader a new command until one is committed. Returns `false` at the time limit.
fn commits(cluster: &mut Cluster) -> bool {
    let mut proposed: Option<EntryId> = None;
    eventually(cluster, |cluster| {
        if let Some(leader) = cluster.leader()
            && proposed.is_none_or(|entry| entry.term != cluster.raft(leader).term())
        {
            proposed = cluster.propose(leader, "last").ok();
            cluster.run_until_idle();
        }
        proposed.is_some_and(|entry| cluster.checker.is_committed(entry))
    })
}

/// Whether the server is running and may vote. Sealed servers need no mention, because a seal fails the search.
fn is_healthy(cluster: &Cluster, id: ServerId) -> bool {
    cluster.is_up(id.0) && !cluster.server(id.0).is_damaged()
}

/// Whether the healthy servers are a quorum of the committed configuration, and of any newer one that a running
/// server uses.
fn has_healthy_majority(cluster: &Cluster) -> bool {
    let committed = cluster.checker.committed_configuration();
    let newer =
        cluster.running().map(|(_, raft)| raft.configuration()).filter(|it| it.index > committed.index);
    newer.chain([committed]).all(|it| has_quorum(it, |voter| is_healthy(cluster, voter.id)))
}

/// Whether a voter leads, no change is pending, every member knows the configuration, and every member with a log has repaired,
/// stored and applied all of it.
fn has_converged(cluster: &Cluster) -> bool {
    let Some(leader) = cluster.leader().map(|id| cluster.raft(id)) else { return false };
    let last = leader.last().index;
    let is_current = |id: u64, kind| {
        let raft = cluster.raft(id);
        // A reserve member may keep an abandoned change at the end of its log, because it receives no entries that
        // could overwrite it. It therefore takes its role from the committed configuration (R7).
        if kind == MemberKind::Reserve {
            return raft.committed_configuration() == leader.configuration();
        }
        let has_log = cluster.has_applied(id, last) && !cluster.server(id).is_damaged();
        has_log && raft.configuration() == leader.configuration()
    };
    let mut members = leader.configuration().members.iter();
    let is_settled = !leader.is_change_pending() && leader.configuration().is_voter(leader.server());
    is_settled && members.all(|member| is_current(member.id.0, member.kind))
}
