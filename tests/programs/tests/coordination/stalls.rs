//! Checks that threads and group task handlers find out that a lock was lost, even while its client gets no
//! responses. The contract suite covers every way of running code under a lock or other grant.

use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use atomix::coordination::Lost;
use atomix::coordination::group::{Task, Tasks};
use atomix::{Cluster, Join, LockGuard};
use atomix_programs::{is_confirmed, simulate};
use atomix_sim::{Fault, Result};
use serde::{Deserialize, Serialize};
use tokio::runtime::{Builder, Runtime};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Job;

impl Task for Job {
    const NAME: &'static str = "job";
    type Output = ();
}

#[test]
fn a_group_handler_sees_its_lock_lapse_in_an_outage_and_still_answers() {
    simulate(&[], 2, |world| {
        world.cluster(1);
        let output = Arc::new(AtomicBool::new(false));
        let has_output = output.clone();
        world.processes(["member"], async move |process| {
            let atomix = process.atomix().await?;
            let session = atomix.session().await?;
            let guard = Arc::new(atomix.lock("/lock").await?.lock().await?);
            let group = atomix.group::<()>("/group").await?;
            let member = group.join().await?;
            let tasks = Tasks::new().on(move |Job| {
                let (session, guard) = (session.clone(), guard.clone());
                async move {
                    assert_eq!(guard.run(pending::<()>()).await, Err(Lost));
                    assert!(!is_confirmed(&*session), "the handler has stood still during the outage");
                }
            });
            let _serving = tokio::spawn(group.serve(tasks));
            member.execute(&Job).await?;
            has_output.store(true, Ordering::Relaxed);
            Ok(())
        });
        world.run_for(4 * SECOND);
        // Sessions don't expire while the cluster is down.
        world.inject("server-1", Fault::Crash, 9 * SECOND);
        world.run_until(20 * SECOND, || output.load(Ordering::Relaxed));
    });
}

fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime starts")
}

/// Returns whether it has seen the loss.
type Waiter = fn(&Runtime, LockGuard) -> bool;

const WAITERS: [(&str, Waiter); 5] = [
    ("`block_on` of the client's runtime", |own, guard| {
        own.block_on(guard.run(pending::<()>())) == Err(Lost)
    }),
    ("a task of another runtime", |_, guard| {
        let other = runtime();
        other.block_on(other.spawn(async move { guard.lost().await })).is_ok()
    }),
    ("`lost().join()`", |_, guard| {
        guard.lost().join();
        guard.valid_for().is_zero()
    }),
    ("`run(..).join()`", |_, guard| guard.run(pending::<()>()).join() == Err(Lost)),
    ("one poll that outlasts the lock", |own, guard| {
        let blocking = async {
            while !guard.valid_for().is_zero() {
                thread::sleep(Duration::from_millis(20));
            }
        };
        own.block_on(guard.run(blocking)) == Err(Lost)
    }),
];

/// This test has real threads and real time.
#[test]
fn l2_each_thread_learns_of_the_loss_while_all_workers_are_blocked() -> Result {
    let (servers, own) = (runtime(), Arc::new(runtime()));
    let cluster = servers.block_on(Cluster::dev(1).into_future())?;
    let atomix = own.block_on(cluster.client())?;
    let (report, reports) = mpsc::channel();
    for (number, (name, wait)) in WAITERS.into_iter().enumerate() {
        let lock = own.block_on(atomix.lock(&format!("/lock-{number}")))?;
        let guard = own.block_on(lock.lock())?;
        let (own, report) = (own.clone(), report.clone());
        thread::spawn(move || report.send((name, wait(&own, guard))));
    }
    // The only worker is blocked until the test ends.
    let (_unblock, blocked) = mpsc::channel::<()>();
    own.spawn(async move { blocked.recv() });
    let mut waiting = Vec::from(WAITERS.map(|(name, _)| name));
    while !waiting.is_empty() {
        let (name, has_seen_loss) =
            reports.recv_timeout(60 * SECOND).map_err(|_| format!("{waiting:?} wait"))?;
        assert!(has_seen_loss, "{name}");
        waiting.retain(|other| *other != name);
    }
    Ok(())
}
