//! Tests clients on real threads: alongside CPU-bound tasks, in a synchronous application, during a runtime
//! shutdown, and after their cluster was replaced by a new one.

#![cfg(all(unix, feature = "tcp", feature = "file", feature = "coordination", feature = "variables"))]

use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use atomix::{
    Atomix, ClientState, Cluster, Error, Join, NotDone, Replica, ResourceError, Session, SessionEnd,
};
use atomix_transport::MemoryNetwork;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};

type Test = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// Long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

fn runtime(threads: usize) -> Runtime {
    Builder::new_multi_thread().worker_threads(threads).enable_all().build().expect("a runtime starts")
}

/// Blocks this thread until the driver has renewed the session twice. Returns `false` if it does not.
fn computes_through_keep_alives(session: &dyn Session) -> bool {
    let mut seen = vec![session.valid_until()];
    for _ in 0..TIMEOUT.as_millis() / 10 {
        thread::sleep(Duration::from_millis(10));
        seen.push(session.valid_until());
        seen.dedup();
        if seen.len() > 2 {
            return true;
        }
    }
    false
}

#[test]
fn a_task_that_computes_does_not_stop_the_keep_alives() -> Test {
    let (servers, program) = (runtime(1), runtime(4));
    let cluster = servers.block_on(Cluster::dev(1).into_future())?;
    let addresses = cluster.addresses();
    let work = program.spawn(async move {
        let atomix = Atomix::builder().session_timeout(Duration::from_secs(3)).connect(addresses).await?;
        let session = atomix.session().await?;
        let count = atomix.long("/count").await?;
        // A timer has woken this task, so it runs on the thread that was polling the sockets.
        sleep(Duration::from_millis(200)).await;
        assert!(computes_through_keep_alives(&*session), "no thread polls the sockets");
        // The call wakes the driver into this thread's own slot.
        sleep(Duration::from_millis(200)).await;
        let call = count.increment_and_get();
        assert!(computes_through_keep_alives(&*session), "the driver waits behind this task");
        assert_eq!(call.await?, 1);
        Ok(())
    });
    program.block_on(work)?
}

#[test]
fn tasks_that_a_joined_future_spawns_do_not_stop_the_keep_alives() -> Test {
    let servers = runtime(1);
    let cluster = servers.block_on(Cluster::dev(1).into_future())?;
    let atomix =
        Atomix::builder().session_timeout(Duration::from_secs(2)).connect(cluster.addresses()).join()?;
    let session = atomix.session().join()?;
    let work = async {
        let mut tasks = tokio::task::JoinSet::new();
        for _ in 0..tokio::runtime::Handle::current().metrics().num_workers() {
            let session = session.clone();
            tasks.spawn(async move { computes_through_keep_alives(&*session) });
        }
        Ok::<_, Error>(tasks.join_all().await)
    };
    assert!(!work.join()?.contains(&false), "the tasks block the client's thread");
    Ok(())
}

#[test]
fn a_synchronous_client_has_closed_its_session_when_it_is_dropped() -> Test {
    let cluster = Cluster::dev(1).join()?;
    // The drop waits only for a moment, which a busy machine may miss.
    let has_closed = |_| -> Result<bool, Error> {
        let atomix = Atomix::connect(cluster.addresses()).join()?;
        let states = atomix.session().join()?.states();
        drop(atomix);
        Ok(states.borrow().is_final())
    };
    let closed = (0..10).map(has_closed).collect::<Result<Vec<_>, _>>()?;
    assert!(closed.iter().filter(|has_closed| **has_closed).count() > 5, "{closed:?}");
    Ok(())
}

#[test]
fn a_runtime_that_ends_closes_the_sessions_that_the_watchdog_knows() -> Test {
    let (servers, program) = (runtime(1), runtime(2));
    let cluster = servers.block_on(Cluster::dev(1).into_future())?;
    let builder = Atomix::builder().session_timeout(100 * TIMEOUT);
    let atomix = program.block_on(builder.connect(cluster.addresses()))?;
    let (held, is_held) = mpsc::channel();
    program.spawn(async move { held.send(atomix.lock("/lock").await.unwrap().lock().await.unwrap()) });
    let _guard = is_held.recv()?;
    drop(program);
    servers.block_on(async {
        let lock = Atomix::connect(cluster.addresses()).await?.lock("/lock").await?;
        Ok(timeout(TIMEOUT, lock.lock()).await??.unlock().await?)
    })
}

#[tokio::test]
async fn a_client_ends_with_the_reason_if_its_cluster_was_made_anew() -> Test {
    let network = Arc::new(MemoryNetwork::new());
    let start = async |directory: &Path| {
        Replica::builder("server").transport(network.clone()).data_dir(directory).bootstrap(["server"]).await
    };
    let directories = [tempfile::tempdir()?, tempfile::tempdir()?];
    let first = start(directories[0].path()).await?;
    let plain = Atomix::builder().end_with_session().transport(network.clone()).connect(["server"]).await?;
    let patient =
        Atomix::builder().transport(network.clone()).wait_for_recovery().connect(["server"]).await?;
    let count = patient.long("/count").await?;
    first.shutdown().await?;
    let _second = start(directories[1].path()).await?;

    let read = count.get();
    for atomix in [&plain, &patient] {
        timeout(TIMEOUT, atomix.states().wait_for(|state| *state == ClientState::Ended)).await??;
        assert_eq!(atomix.session_end(), Some(SessionEnd::ClusterReplaced));
    }
    assert_eq!(read.await, Err(ResourceError::NotDone(NotDone::SessionEnded)));
    let opening = patient.lock("/lock").await.expect_err("the client has ended");
    assert!(opening.to_string().contains("a different cluster"), "{opening}");
    Ok(())
}

#[cfg(feature = "queues")]
#[test]
fn a_worker_reports_a_task_and_requests_the_next_one_with_one_sync() -> Test {
    const TASKS: u64 = 300;
    let (servers, program) = (runtime(1), runtime(4));
    let cluster = servers.block_on(Cluster::dev(1).into_future())?;
    let address = cluster.addresses().remove(0);
    program.block_on(async {
        let atomix = Atomix::connect([address.clone()]).await?;
        let tasks = atomix.task_queue::<u64>("/tasks", atomix::QueueSettings::default()).await?;
        tasks.submit_all(0..TASKS).await?;
        let before = atomix::cluster_status(address.clone()).await?.counters.syncs;
        let (handled, mut last) = tokio::sync::watch::channel(0);
        let handler = move |task, _| async move { Ok(handled.send(task)?) };
        let stop = async { last.wait_for(|task| task + 1 == TASKS).await.is_ok() };
        tasks.worker().run_spawned_until(stop, handler).await?;
        let syncs = atomix::cluster_status(address).await?.counters.syncs - before;
        // A keep-alive can split a packet, and starting and stopping take a few writes.
        assert!((TASKS..TASKS + TASKS / 10).contains(&syncs), "{syncs} syncs");
        Ok(())
    })
}
