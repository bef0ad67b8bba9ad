//! Finds out whether a server with a full disk belongs to a cluster that is full as a whole.
//!
//! Such a cluster still renews sessions and accepts deletions, so `/ready` must keep it reachable for the
//! clients that can free space. Only the leader hears about other members' disks, so a full server asks the
//! voters for their status.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use atomix::{Member, MemberKind, Replica, ServerId, Status, Transport, cluster_status_over};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// How often a full server asks the voters, and how long it waits for each one.
const INTERVAL: Duration = Duration::from_secs(1);

/// The voters that last reported a full disk. The set is empty while the asking server has free space.
pub(crate) type FullVoters = watch::Receiver<BTreeSet<ServerId>>;

/// Starts a task that tracks the full voters until `replica` stops.
pub(crate) fn follow(replica: &Replica) -> FullVoters {
    let (sender, full_voters) = watch::channel(BTreeSet::new());
    let (statuses, transport) = (replica.statuses(), replica.client_transport());
    tokio::spawn(async move {
        while statuses.has_changed().is_ok() {
            let status = statuses.borrow().clone();
            let known = sender.borrow().clone();
            let full = if status.full { ask(&transport, &status, known).await } else { BTreeSet::new() };
            sender.send_replace(full);
            sleep(INTERVAL).await;
        }
    });
    full_voters
}

/// Updates `full` with the voters' responses. A voter that doesn't respond keeps its previous state.
async fn ask(
    transport: &Arc<dyn Transport>,
    own: &Status,
    mut full: BTreeSet<ServerId>,
) -> BTreeSet<ServerId> {
    let mut requests = JoinSet::new();
    for voter in voters(own).filter(|voter| Some(voter.id) != own.server) {
        let (id, asking) = (voter.id, cluster_status_over(transport.clone(), voter.client_address.clone()));
        requests.spawn(async move { Some((id, timeout(INTERVAL, asking).await.ok()?.ok()?.full)) });
    }
    for (id, is_full) in requests.join_all().await.into_iter().flatten() {
        _ = if is_full { full.insert(id) } else { full.remove(&id) };
    }
    full
}

fn voters(status: &Status) -> impl Iterator<Item = &Member> {
    status.members.iter().filter(|member| member.kind == MemberKind::Voter)
}

/// Returns whether this server's disk is full, and the cluster rejects writes because of full disks.
pub(crate) fn is_cluster_full(own: &Status, others: &BTreeSet<ServerId>) -> bool {
    let has_space = |voter: &&Member| Some(voter.id) != own.server && !others.contains(&voter.id);
    // A full leader hands over to any voter with free space, so it remains the leader only if there is none.
    own.full && (own.role == "leader" || voters(own).filter(has_space).count() <= voters(own).count() / 2)
}
