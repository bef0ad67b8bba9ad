//! Tests when waits start, and how waits, workers and streams behave between two sessions.

use std::fmt::Display;
use std::future::pending;
use std::time::Duration;

use atomix::queue::{Outcome, QueueSettings, Schedule};
use atomix::{Atomix, AtomixBuilder, ClientState, Cluster, LockError, ResourceError, StreamEnd, StreamItem};
use atomix_sim::Result;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const OPERATION_TIMEOUT: Duration = Duration::from_secs(30);

/// A client whose sessions are lost, and another one that is always connected.
struct Clients {
    atomix: Atomix,
    other: Atomix,
    _cluster: Cluster,
}

impl Clients {
    async fn new(set: fn(AtomixBuilder) -> AtomixBuilder) -> Result<Self> {
        let cluster = atomix_sim::cluster(1).await?;
        let atomix = set(cluster.client_builder()).connect(cluster.addresses()).await?;
        Ok(Clients { atomix, other: cluster.client().await?, _cluster: cluster })
    }

    /// Lets spawned calls begin, and then ends the session of `atomix`.
    async fn lose_session(&self) -> Result {
        sleep(SECOND).await;
        let mut states = self.atomix.states();
        self.other.end_session(self.atomix.session().await?.id()).await?;
        states.wait_for(|state| matches!(state, ClientState::Recovering { .. } | ClientState::Ended)).await?;
        Ok(())
    }
}

/// Spawns a call, and keeps only the text of its error.
fn spawn<T, E: Display>(call: impl Future<Output = Result<T, E>> + Send + 'static) -> JoinHandle<String> {
    tokio::spawn(async move { call.await.err().map(|error| error.to_string()).unwrap_or_default() })
}

#[tokio::test]
async fn a_call_that_obtains_something_starts_when_it_is_polled_but_a_write_does_not() -> Result {
    let atomix = atomix_sim::atomix().await;
    let (lock, file) = (atomix.lock("/lock").await?, atomix.read_write_lock("/file").await?);
    let (slots, election) = (atomix.semaphore("/slots", 1).await?, atomix.election("/leader").await?);
    let (barrier, items) = (atomix.barrier("/phase", 2).await?, atomix.queue::<u8>("/items").await?);
    let tasks = atomix.task_queue::<u8>("/tasks", QueueSettings::default()).await?;
    drop((items.push(&1), tasks.submit_and_wait(&1)));
    let _disabled = (
        (lock.lock(), lock.try_lock(), file.read(), file.try_read(), file.try_read_for(SECOND)),
        (file.write(), file.try_write(), file.try_write_for(SECOND)),
        (slots.acquire(1), slots.try_acquire(1), slots.try_acquire_for(1, SECOND)),
        (election.on_election(), election.on_election_with(&1), barrier.wait(), barrier.wait_for(SECOND)),
        (items.take(), items.take_for(SECOND), items.pop(), tasks.take(), tasks.take_for(SECOND)),
    );
    let late = lock.try_lock_for(SECOND);
    sleep(SECOND / 2).await;
    assert!(lock.holder().await?.is_none() && file.try_write().await?.is_some());
    assert_eq!((slots.available().await?, election.inspect().await?.leader), (1, None));
    assert!(barrier.wait_for(Duration::ZERO).await?.is_none());
    assert_eq!((items.len().await?, tasks.counts().await?.due), (1, 1));
    sleep(2 * SECOND).await;
    assert!(late.await?.is_some(), "a time limit starts with its request");
    Ok(())
}

// Rule: S14
#[tokio::test]
async fn waits_continue_in_the_next_session() -> Result {
    for set in [AtomixBuilder::recover, AtomixBuilder::wait_for_recovery] {
        let clients = Clients::new(set).await?;
        let Clients { atomix, other, .. } = &clients;
        let held =
            (other.lock("/lock").await?.lock().await?, other.semaphore("/slots", 1).await?.acquire(1).await?);
        let (lock, latch) = (atomix.lock("/lock").await?, atomix.latch("/ready", 1).await?);
        let tasks = atomix.task_queue::<u8>("/tasks", QueueSettings::default()).await?;
        let mut waits = vec![
            spawn(lock.lock()),
            spawn(atomix.semaphore("/slots", 1).await?.acquire(1)),
            spawn(latch.wait()),
            spawn(atomix.queue::<u8>("/items").await?.take()),
            spawn(tasks.take()),
        ];
        // This guard is dropped in time, so it must not end any wait.
        let guard = atomix.lock("/kept").await?.lock().await?;
        clients.lose_session().await?;
        waits.extend([spawn(lock.lock()), spawn(latch.wait())]);
        sleep(OPERATION_TIMEOUT - 2 * SECOND).await;
        drop(guard);
        sleep(10 * SECOND).await;
        assert!(!waits.iter().any(JoinHandle::is_finished));
        drop(held);
        other.latch("/ready", 1).await?.count_down(1).await?;
        other.queue::<u8>("/items").await?.push(&1).await?;
        tasks.submit(&1).await?;
        for wait in waits {
            assert_eq!(timeout(SECOND, wait).await??, "");
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_new_session_does_not_extend_a_time_limit() -> Result {
    let clients = Clients::new(AtomixBuilder::recover).await?;
    let _held = clients.other.lock("/lock").await?.lock().await?;
    let lock = clients.atomix.lock("/lock").await?;
    let guard = clients.atomix.lock("/kept").await?.lock().await?;
    let begun = Instant::now();
    let [short, long] = [10, 25].map(|seconds| tokio::spawn(lock.try_lock_for(seconds * SECOND)));
    clients.lose_session().await?;
    assert!(lock.try_lock().await.is_err_and(|error| error.is_not_done()), "this call doesn't wait");
    assert!(short.await??.is_none());
    assert_eq!(begun.elapsed().as_secs(), 10, "in simulated time");
    drop(guard);
    assert!(long.await??.is_none());
    assert_eq!(begun.elapsed().as_secs(), 25, "in simulated time");
    Ok(())
}

#[tokio::test]
async fn a_submitter_gets_the_outcome_of_a_task_that_ran_between_its_sessions() -> Result {
    let clients = Clients::new(AtomixBuilder::recover).await?;
    let tasks = clients.atomix.task_queue::<u8>("/tasks", QueueSettings::default()).await?;
    let workers = clients.other.task_queue::<u8>("/tasks", QueueSettings::default()).await?;
    let guard = clients.atomix.lock("/kept").await?.lock().await?;
    let [early, late] = [1, 2].map(|task| tokio::spawn(tasks.submit_and_wait(&task)));
    clients.lose_session().await?;
    workers.take().await?.done().await?;
    sleep(10 * SECOND).await;
    drop(guard);
    assert_eq!(early.await??, Outcome::Done);
    sleep(10 * SECOND).await;
    workers.take().await?.done().await?;
    assert_eq!(timeout(SECOND / 10, late).await???, Outcome::Done, "the queue notifies the submitter");
    assert!(workers.take_for(SECOND).await?.is_none(), "no task was submitted twice");
    Ok(())
}

#[tokio::test]
async fn an_outcome_does_not_expire_before_its_future_is_polled() -> Result {
    let atomix = atomix_sim::atomix().await;
    let tasks = atomix.task_queue::<u8>("/tasks", QueueSettings::default()).await?;
    let outcome = tasks.submit_and_wait(&1);
    tasks.take().await?.done().await?;
    sleep(1_300 * SECOND).await;
    assert_eq!(outcome.await?, Outcome::Done);
    Ok(())
}

#[tokio::test]
async fn waits_that_belong_to_their_session_end_with_it() -> Result {
    let clients = Clients::new(AtomixBuilder::end_with_session).await?;
    let taking = spawn(clients.atomix.queue::<u8>("/items").await?.take());
    clients.lose_session().await?;
    assert!(timeout(SECOND, taking).await??.contains("session"));

    let clients = Clients::new(AtomixBuilder::recover_despite_guards).await?;
    let atomix = &clients.atomix;
    let items = atomix.queue::<u8>("/items").await?;
    let (guard, taking) = (atomix.lock("/lock").await?.lock().await?, items.take());
    let guarded = spawn(async move { guard.run(taking).await });
    let arrival = spawn(atomix.barrier("/phase", 2).await?.wait());
    let (sender, mut failures) = mpsc::unbounded_channel();
    let member = atomix.shards::<()>("/shards", 1).await?.member("one", &()).never_drop_handlers();
    tokio::spawn(member.run_spawned(move |_| async move { Ok(sender.send(items.take().await.is_err())?) }));
    sleep(20 * SECOND).await;
    clients.lose_session().await?;
    assert!(timeout(SECOND, guarded).await??.contains("lost"));
    assert!(timeout(SECOND, arrival).await??.contains("session"));
    assert_eq!(timeout(SECOND, failures.recv()).await?, Some(true), "the shard's handler stops waiting");
    Ok(())
}

#[tokio::test]
async fn a_task_does_not_wait_for_a_session_that_its_own_lost_guard_blocks() -> Result {
    let clients = Clients::new(AtomixBuilder::recover).await?;
    let lock = clients.atomix.lock("/lock").await?;
    let guard = lock.lock().await?;
    clients.lose_session().await?;
    guard.lost().await;
    let error = timeout(SECOND, lock.lock()).await?.expect_err("the guard is kept");
    assert!(error.to_string().contains("\"/lock\""), "{error}");
    Ok(())
}

/// Starts everything that resumes in a new session without a call from the application.
async fn start_workers_and_streams(
    Clients { atomix, other, .. }: &Clients,
) -> Result<Vec<JoinHandle<String>>> {
    let tasks = atomix.task_queue::<u8>("/tasks", QueueSettings::default()).await?;
    let map = atomix.map::<u8, u8>("/map").await?;
    let mut changes = map.watch().await?.resubscribing();
    let view = map.view().await?;
    let mut joined = atomix.group::<()>("/group").await?.on_join().await?;
    let mut messages = atomix.topic::<u8>("/topic").await?.on_message().await?.resubscribing();
    let leadership = other.election("/leader").await?.on_election().await?.next().await?;
    let election = atomix.election("/leader").await?;
    let mut leaders = election.watch().await?.resubscribing();
    assert!(matches!(leaders.next().await?, StreamItem::Value(Some(_))));
    let mut elections = election.on_election().await?;
    let member = atomix.shards::<()>("/shards", 1).await?.member("one", &());
    Ok(vec![
        spawn(tasks.worker().run_spawned(async |_, _| Ok(()))),
        spawn(tasks.schedule("often", Schedule::every(SECOND), &1)),
        spawn(member.run_spawned(|_| pending())),
        spawn(async move { (elections.next().await, leadership).0 }),
        spawn(async move { changes.next().await.and(changes.next().await) }),
        spawn(async move { messages.next().await.and(messages.next().await) }),
        spawn(async move { leaders.next().await.and(leaders.next().await) }),
        spawn(async move { joined.next().await }),
        spawn(async move { view.changed().await.and(view.changed().await) }),
    ])
}

// Rule: S14
#[tokio::test]
async fn a_kept_guard_ends_workers_streams_and_waits_after_the_operation_timeout() -> Result {
    let clients = Clients::new(AtomixBuilder::recover).await?;
    let atomix = &clients.atomix;
    let mut running = start_workers_and_streams(&clients).await?;
    let latch = atomix.latch("/ready", 1).await?;
    let unserved = atomix.task_queue::<u8>("/unserved", QueueSettings::default()).await?;
    running.extend([spawn(latch.wait()), spawn(unserved.submit_and_wait(&1))]);
    let view = atomix.map::<u8, u8>("/map").await?.view().await?;
    let bus = atomix.bus("/bus").await?;
    bus.open("one:9000").await?;
    let mut consumer = bus.consumer::<u8, u8>("echo").await?;
    let guard = atomix.lock("/kept").await?.lock().await?;
    clients.lose_session().await?;
    sleep(OPERATION_TIMEOUT - SECOND).await;
    assert!(!running.iter().any(JoinHandle::is_finished));
    for (number, call) in running.into_iter().enumerate() {
        let error = timeout(3 * SECOND, call).await??;
        assert!(error.contains("\"/kept\", acquired at"), "call {number}: {error}");
    }
    let late = timeout(SECOND, latch.wait()).await?.expect_err("the guard is kept");
    assert_eq!(timeout(SECOND, consumer.next()).await?.err(), Some(StreamEnd::RecoveryBlocked));
    view.mark_unchanged();
    assert_eq!(timeout(SECOND, view.changed()).await?, Err(StreamEnd::RecoveryBlocked));

    drop(guard);
    assert!(matches!(late, LockError::Resource(ResourceError::RecoveryBlocked(_))));
    assert!(late.to_string().contains("\"/kept\""), "the error outlives the guard: {late}");
    clients.other.map::<u8, u8>("/map").await?.put(&1, &2).await?;
    sleep(10 * SECOND).await;
    assert_eq!(view.get(&1)?, Some(2), "a view catches up");
    drop(bus.producer("echo").send::<u8, u8>(&3));
    assert_eq!(*timeout(SECOND, consumer.next()).await??.message(), 3, "a bus stays open");
    Ok(())
}

#[tokio::test]
async fn workers_and_streams_outlast_a_guard_that_is_dropped_in_time_or_if_the_client_waits() -> Result {
    let waits = AtomixBuilder::wait_for_recovery as fn(_) -> _;
    for (set, kept) in [(waits, 3 * OPERATION_TIMEOUT), (AtomixBuilder::recover, OPERATION_TIMEOUT - SECOND)]
    {
        let clients = Clients::new(set).await?;
        let running = start_workers_and_streams(&clients).await?;
        let tasks = clients.other.task_queue::<u8>("/tasks", QueueSettings::default()).await?;
        // The time doesn't add up over several recoveries.
        for _ in 0..2 {
            let guard = clients.atomix.lock("/kept").await?.lock().await?;
            clients.lose_session().await?;
            sleep(kept).await;
            drop(guard);
            assert_eq!(timeout(10 * SECOND, tasks.submit_and_wait(&2)).await??, Outcome::Done);
        }
        for call in running.into_iter().filter(JoinHandle::is_finished) {
            assert_eq!(call.await?, "", "a stream may only have reported its gaps");
        }
    }
    Ok(())
}
