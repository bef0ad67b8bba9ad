//! Tests queues and task queues with panics, bursts, large items, full disks and lost sessions.

use std::cell::RefCell;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use atomix::collections::queue::{Outcome, QueueChange, QueueSettings, Returned};
use atomix::resource::StreamItem;
use atomix_sim::{Fault, Result, Simulation};
use atomix_testkit::loopback::started;
use serde::{Deserialize, Deserializer, Serialize};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

#[tokio::test]
async fn a_panic_is_a_failed_attempt_and_ends_no_worker() -> Result {
    let atomix = atomix_sim::atomix().await;
    let tasks = atomix.task_queue::<u32>("/tasks", QueueSettings::default().attempts(3)).await?;
    let outcomes: Vec<_> = (0..20).map(|task| tasks.submit_and_wait(&task)).collect();
    let mut workers = JoinSet::new();
    for tasks in [tasks.clone(), tasks.clone()] {
        // One bug is in the call of the closure, and one in its future.
        let handler = |task: u32| {
            assert_ne!(task, 3);
            async move {
                sleep(20 * MS).await;
                assert_ne!(task, 7);
                Ok::<(), ()>(())
            }
        };
        workers.spawn(async move { tasks.work(handler).await });
    }
    for (task, outcome) in outcomes.into_iter().enumerate() {
        let expected = if task == 3 || task == 7 { Outcome::Dead } else { Outcome::Done };
        assert_eq!(timeout(10 * SECOND, outcome).await??, expected);
    }
    let dead = tasks.dead().await?;
    assert!(
        dead.iter().all(|dead| (dead.attempts, dead.returned) == (3, Some(Returned::Failed))),
        "{dead:?}"
    );
    assert!(workers.try_join_next().is_none());

    atomix.close().await?;
    assert!(timeout(10 * SECOND, workers.join_all()).await?.iter().all(|end| end.is_err()));
    Ok(())
}

/// A task whose decoding panics for one value.
#[derive(Serialize)]
#[serde(transparent)]
struct Even(u32);

impl<'de> Deserialize<'de> for Even {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        u32::deserialize(deserializer).inspect(|number| assert_eq!(number % 2, 0)).map(Even)
    }
}

#[tokio::test]
async fn a_panic_while_a_task_is_decoded_ends_no_worker() -> Result {
    let atomix = atomix_sim::atomix().await;
    let settings = QueueSettings::default().attempts(2);
    let numbers = atomix.task_queue::<u32>("/tasks", settings).await?;
    let tasks = atomix.task_queue::<Even>("/tasks", settings).await?;
    tokio::spawn(async move { tasks.work(async |_| Ok::<(), ()>(())).await });
    let outcomes = async { (numbers.submit_and_wait(&1).await, numbers.submit_and_wait(&2).await) };
    assert_eq!(timeout(10 * SECOND, outcomes).await?, (Ok(Outcome::Dead), Ok(Outcome::Done)));
    Ok(())
}

#[tokio::test]
async fn reports_pass_a_client_that_has_no_room() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let client = cluster.client_builder().waiting_bytes(1 << 20).connect(cluster.addresses()).await?;
    let queue = client.queue::<String>("/items").await?;
    queue.push("done").await?;
    queue.push("failed").await?;
    let (done, failed) = (queue.take().await?, queue.take().await?);
    let large = "x".repeat(100_000);
    let small = String::new();
    let items = std::iter::repeat_n(&large, 100).chain(std::iter::repeat_n(&small, 3_000));
    let pushes: JoinSet<_> = items.map(|item| queue.push(item)).collect();
    assert_eq!(tokio::join!(done.done(), failed.fail()), (Ok(true), Ok(())));
    assert!(pushes.join_all().await.iter().any(|pushed| pushed.is_err()), "the client had room");
    assert_eq!(queue.take().await?.returned(), Some(Returned::Failed));
    Ok(())
}

#[test]
fn a_worker_reports_its_task_and_goes_on_after_a_full_disk() {
    Simulation::seeds(test_sizes::seeds(0..2)).check(|world| {
        world.cluster(1);
        let done = Rc::new(RefCell::new(Vec::new()));
        let seen = done.clone();
        world.processes(["worker"], async move |process| {
            assert_eq!(process.restarts(), 0, "the worker has ended");
            let tasks = process.atomix().await?.task_queue::<u32>("/tasks", QueueSettings::default()).await?;
            for task in 0..20 {
                tasks.submit(&task).await?;
            }
            let work = tasks.work(async |task| {
                sleep(200 * MS).await;
                seen.borrow_mut().push(task);
                Ok::<(), ()>(())
            });
            panic!("the worker has ended: {:?}", work.await);
        });
        world.run_until(10 * SECOND, || done.borrow().len() == 3);
        let leader = world.leader();
        world.inject(&leader, Fault::FullDisk, 2 * SECOND);
        world.run_for(15 * SECOND);
        assert!(done.borrow().iter().copied().eq(0..20), "{done:?}");
    });
}

#[tokio::test]
async fn the_largest_items_reach_many_waiting_takes_of_one_client() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (first, second) = (cluster.client().await?, cluster.client().await?);
    let own = first.queue::<String>("/items").await?;
    let other = second.queue::<String>("/items").await?;
    let large = "x".repeat((1 << 20) - 100);
    // Together, the items exceed the 64 MiB that a server queues for one connection.
    let count: usize = test_sizes::pick(70, 100);
    let takes: JoinSet<_> = (0..count).map(|_| own.take()).collect();
    let pushes: JoinSet<_> = (0..count).map(|_| other.push(&large)).collect();
    assert_eq!(pushes.join_all().await, vec![Ok(()); count]);
    let taken: Vec<_> = takes.join_all().await.into_iter().collect::<Result<_, _>>()?;
    // All items return at once, and go to the other client.
    let takes: JoinSet<_> = (0..count).map(|_| other.take()).collect();
    other.len().await?;
    first.close().await?;
    drop(taken);
    for taken in takes.join_all().await {
        assert!(*taken? == large);
    }
    Ok(())
}

#[tokio::test]
async fn cancelled_calls_lose_no_item_and_durations_may_be_endless() -> Result {
    let atomix = atomix_sim::atomix().await;
    let settings = QueueSettings::default().attempts(1).patience(Duration::MAX);
    let tasks = atomix.task_queue::<u32>("/tasks", settings).await?;
    let queue = atomix.queue::<u32>("/tasks").await?;
    assert!(timeout(SECOND, queue.take_for(Duration::MAX)).await.is_err());
    let unseen = started(queue.take());
    assert!(timeout(SECOND, tasks.submit_and_wait(&7)).await.is_err());
    drop((unseen, started(queue.take())));
    let taken = queue.take_for(Duration::MAX).await?.ok_or("the item is lost")?;
    sleep(10 * SECOND).await;
    assert_eq!((*taken, taken.attempts(), taken.done().await), (7, 1, Ok(true)));
    Ok(())
}

#[test]
fn a_watch_goes_on_and_a_late_report_ends_no_item_of_the_next_session() {
    Simulation::seeds(0..1).must_reach(["checked"]).check(|world| {
        world.cluster(1);
        world.processes(["alice"], async |process| {
            let client = process.client().recover_despite_guards().wait_for_recovery();
            let queue = client.connect(process.servers()).await?.queue::<u32>("/items").await?;
            let mut changes = queue.watch().await?.resubscribing();
            queue.push(&1).await?;
            let old = queue.take().await?;
            assert_eq!(changes.next().await?, StreamItem::Value(QueueChange::Added(1)));
            assert_eq!(changes.next().await?, StreamItem::Gap);
            // This request has the sequence number of the old one.
            queue.push(&2).await?;
            let new = queue.take().await?;
            assert!(old.done().await.is_err_and(|error| error.is_not_done()));
            assert_eq!((*new, new.done().await), (1, Ok(true)));
            assert_eq!(changes.next().await?, StreamItem::Value(QueueChange::Added(2)));
            atomix_sim::mark("checked");
            pending().await
        });
        world.run_for(3 * SECOND);
        world.end_session("alice");
        world.run_for(10 * SECOND);
    });
}
