//! Tests embedded servers that form a cluster from seed addresses.

use std::path::Path;
use std::time::Duration;

use atomix::admin::{Change, ManageAction, ManageOutcome, manage};
use atomix::permissions::{PATH, Permissions};
use atomix::{Cluster, Error, MemberKind, Replica, Status};
use atomix_cli::cluster::{free_addresses, until};
use atomix_tests::{ClusterExt as _, relaxed};
use futures_util::future::join_all;
use tokio::time::timeout;

/// Nothing here takes this long unless it hangs.
const LIMIT: Duration = Duration::from_secs(60);

/// Starts the instance with this number, over TCP and with a data directory. The first three addresses are the seeds.
async fn start(folder: &Path, addresses: &[String], number: usize) -> Replica {
    let builder = relaxed(Replica::builder(&addresses[number])).data_dir(folder.join(number.to_string()));
    let builder = builder.segment_bytes(1 << 20).replace_after(Duration::from_secs(5));
    builder.start(&addresses[..3]).await.expect("it starts")
}

/// Starts instances in virtual time. Also returns the unrelated cluster that lends them its clock and network.
async fn start_in_memory(count: usize) -> (Cluster, Vec<Replica>) {
    let lender = Cluster::dev(1).await.expect("the cluster starts");
    let addresses = Vec::from_iter((0..count).map(|number| format!("instance-{number}")));
    let start = async |address: &String| {
        let builder = lender.newcomer(address).replace_after(Duration::from_secs(5));
        builder.start(&addresses[..3]).await.expect("it starts")
    };
    let replicas = all_ready(addresses.iter().map(start)).await;
    (lender, replicas)
}

async fn all_ready(starts: impl Iterator<Item = impl Future<Output = Replica>>) -> Vec<Replica> {
    let replicas = join_all(starts).await;
    for replica in &replicas {
        timeout(LIMIT, replica.ready()).await.expect("in time").expect("it runs");
    }
    replicas
}

async fn count(replica: &Replica) -> i64 {
    replica.atomix().long("/count").await.expect("it opens").increment_and_get().await.expect("done")
}

#[tokio::test(start_paused = true)]
async fn u3_five_of_eight_instances_stop_at_once_with_all_voters() {
    let (_lender, mut replicas) = start_in_memory(8).await;
    assert_eq!(count(&replicas[7]).await, 1);
    replicas.sort_by_key(|replica| replica.status().votes);
    for stopped in join_all(replicas.drain(3..).map(Replica::shutdown)).await {
        stopped.expect("it had not failed");
    }
    assert_eq!(count(&replicas[0]).await, 2);
    let all_vote = async || replicas.iter().all(|replica| replica.status().votes).then_some(());
    until("three votes", LIMIT, all_vote).await.expect("in time");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn u4_an_instance_returns_after_leaving_but_not_after_an_operators_removal() {
    let (folder, addresses) = (tempfile::tempdir().expect("a folder"), free_addresses(4).expect("ports"));
    let mut replicas = all_ready((0..4).map(|number| start(folder.path(), &addresses, number))).await;
    assert_eq!(count(&replicas[0]).await, 1);
    let first_id = replicas[0].status().server;
    replicas.remove(0).leave().await.expect("it has left");

    let returned = start(folder.path(), &addresses, 0).await;
    timeout(LIMIT, returned.ready()).await.expect("in time").expect("it runs");
    let status = returned.status();
    let own = status.members.iter().find(|member| Some(member.id) == status.server).expect("a member");
    assert!(status.server > first_id && own.kind == MemberKind::Learner, "{status:?}");
    assert!(folder.path().join("0/manifest-0.removed").exists());
    assert_eq!(count(&returned).await, 2);

    let remove = async || {
        let expected = replicas[0].status().configuration_index;
        let change = Change { expected, remove: vec![own.id], ..Change::default() };
        let outcome = manage(&addresses, ManageAction::Change(change), LIMIT).await;
        matches!(outcome, Ok(ManageOutcome::Changed(_))).then_some(())
    };
    until("the removal", LIMIT, remove).await.expect("in time");
    timeout(LIMIT, returned.failed()).await.expect("it stops");
    _ = returned.shutdown().await;
    let refused = start(folder.path(), &addresses, 0).await;
    let error = timeout(LIMIT, refused.ready()).await.expect("in time").expect_err("it was removed");
    assert!(error.to_string().contains(atomix::advice::REJOIN), "{error}");
}

#[tokio::test(start_paused = true)]
async fn an_instance_is_not_ready_while_its_client_has_ended() {
    let (_lender, replicas) = start_in_memory(3).await;
    replicas[0].atomix().close().await.expect("it was open");
    let mut statuses = replicas[0].statuses();
    let has_ended = statuses.wait_for(|status| status.notice.contains(Status::CLIENT_HAS_ENDED));
    let status = timeout(LIMIT, has_ended).await.expect("in time").expect("it runs").clone();
    assert!(!status.is_ready());
    assert!(status.notice.contains("the program's client has ended"), "a released text: {status:?}");
    timeout(LIMIT, replicas[0].ready()).await.expect("a new client").expect("it runs");
    assert_eq!(count(&replicas[0]).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_member_without_a_copy_refuses_local_reads() {
    let (_lender, replicas) = start_in_memory(6).await;
    let one_refuses = async || {
        let readers = Vec::from_iter(replicas.iter().map(Replica::local_reader));
        let reads = join_all(readers.iter().map(|reader| reader.read::<Permissions>(PATH))).await;
        let errors = Vec::from_iter(reads.into_iter().filter_map(Result::err));
        matches!(&errors[..], [Error::Refused(_)]).then_some(())
    };
    until("one refusal", LIMIT, one_refuses).await.expect("in time");
}
