//! Work under each kind of grant, while the runtime of its client stands still.

use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use atomix::coordination::Lost;
use atomix::coordination::group::{Task, Tasks};
use atomix::queue::QueueSettings;
use atomix::shards::Shard;
use atomix::{Atomix, Cluster, DistributedTaskQueue, Join, LockGuard, Session};
use atomix_programs::{in_steps, is_confirmed, simulate};
use atomix_sim::{Fault, Process, Result, World};
use serde::{Deserialize, Serialize};
use tokio::runtime::{Builder, Runtime};

const SECOND: Duration = Duration::from_secs(1);
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);

/// The ways in which the library runs a program's future under a grant.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    Lock,
    Read,
    Write,
    Permit,
    Leadership,
    ShardHandler,
    ShardRun,
    Item,
    TakenTask,
    Work,
    Worker,
}

#[rustfmt::skip]
const WAYS: [Way; 11] = [
    Way::Lock, Way::Read, Way::Write, Way::Permit, Way::Leadership, Way::ShardHandler, Way::ShardRun,
    Way::Item, Way::TakenTask, Way::Work, Way::Worker,
];

#[derive(Serialize, Deserialize)]
struct Job;

impl Task for Job {
    const NAME: &'static str = "job";
    type Output = ();
}

#[derive(Default)]
struct Progress {
    has_begun: AtomicBool,
    is_dropped: AtomicBool,
}

/// Work that never ends by itself.
#[derive(Clone)]
struct Work {
    process: Process,
    session: Arc<dyn Session>,
    progress: Arc<Progress>,
    /// Without steps, only the library can wake the task.
    has_steps: bool,
}

impl Work {
    async fn run<T>(self) -> T {
        let _running = Running(&self.progress);
        self.progress.has_begun.store(true, Ordering::Relaxed);
        if self.has_steps {
            in_steps(self.process, || is_confirmed(&*self.session), pending()).await
        } else {
            pending().await
        }
    }
}

struct Running<'a>(&'a Progress);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.is_dropped.store(true, Ordering::Relaxed);
    }
}

async fn run_in(way: Way, atomix: &Atomix, work: Work) -> Result {
    let path = &format!("/{way:?}");
    let tasks = async || {
        let tasks = atomix.task_queue::<u8>(path, QueueSettings::default()).await?;
        tasks.submit(&1).await?;
        Result::<DistributedTaskQueue<u8>>::Ok(tasks)
    };
    match way {
        Way::Lock => atomix.lock(path).await?.lock().await?.run(work.run()).await?,
        Way::Read => atomix.read_write_lock(path).await?.read().await?.run(work.run()).await?,
        Way::Write => atomix.read_write_lock(path).await?.write().await?.run(work.run()).await?,
        Way::Permit => atomix.semaphore(path, 2).await?.acquire(1).await?.run(work.run()).await?,
        Way::Leadership => {
            let mut elections = atomix.election(path).await?.on_election().await?;
            elections.next().await?.run(work.run()).await?
        }
        Way::ShardHandler => {
            let member = atomix.shards::<()>(path, 1).await?.member("a", &());
            Ok(member.run(async |_| work.clone().run().await).await?)
        }
        Way::ShardRun => {
            let member = atomix.shards::<()>(path, 1).await?.member("a", &()).never_drop_handlers();
            Ok(member.run(async |shard: Shard| shard.run(work.clone().run()).await?).await?)
        }
        Way::Item => {
            let queue = atomix.queue::<u8>(path).await?;
            queue.push(&1).await?;
            queue.take().await?.run(work.run()).await?
        }
        Way::TakenTask => tasks().await?.take().await?.run(work.run()).await?,
        Way::Work => {
            match tasks().await?.work(async |_| work.clone().run::<Result<(), String>>().await).await? {}
        }
        Way::Worker => match tasks().await?.worker().run(async |_, _| work.clone().run().await).await? {},
    }
}

/// Starts work in each way, on a machine of that name. Returns when all has run for longer than a session
/// timeout.
fn start(world: &mut World, has_steps: bool) -> [(Way, Arc<Progress>); WAYS.len()] {
    world.cluster(1);
    world.coarse_timers();
    let all = WAYS.map(|way| (way, Arc::<Progress>::default()));
    for (way, progress) in all.clone() {
        world.processes([format!("{way:?}")], async move |process| {
            let atomix = process.atomix().await?;
            let work =
                Work { process, session: atomix.session().await?, progress: progress.clone(), has_steps };
            let ended = Box::pin(run_in(way, &atomix, work)).await;
            assert!(ended.is_err(), "{way:?} has ended with `Ok`");
            pending().await
        });
    }
    world.run_until(30 * SECOND, || all.iter().all(|(_, work)| work.has_begun.load(Ordering::Relaxed)));
    world.run_for(SESSION_TIMEOUT + SECOND);
    assert_eq!(running(&all), WAYS, "work ends only with its grant");
    all
}

fn running(all: &[(Way, Arc<Progress>)]) -> Vec<Way> {
    all.iter().filter(|(_, work)| !work.is_dropped.load(Ordering::Relaxed)).map(|(way, _)| *way).collect()
}

fn stall_tasks(world: &mut World, has_steps: bool) {
    let all = start(world, has_steps);
    for way in WAYS {
        world.inject(&format!("{way:?}"), Fault::StallTasks, 2 * SESSION_TIMEOUT);
    }
    // No session can have expired earlier than its timeout after the last keep-alive.
    world.run_for(SESSION_TIMEOUT * 19 / 20);
    assert_eq!(running(&all), []);
}

#[test]
fn l2_no_step_begins_after_the_loss_while_the_runtime_stands_still() {
    simulate(&[], 2, |world| stall_tasks(world, true));
}

#[test]
fn l2_waiting_work_is_dropped_on_time_while_the_runtime_stands_still() {
    simulate(&[], 2, |world| stall_tasks(world, false));
}

#[test]
fn work_goes_on_after_its_own_task_has_stood_still() {
    simulate(&[], 1, |world| {
        let all = start(world, true);
        for way in WAYS {
            world.inject(&format!("{way:?}"), Fault::StallMain, 2 * SESSION_TIMEOUT);
        }
        world.run_for(3 * SESSION_TIMEOUT);
        assert_eq!(running(&all), WAYS);
    });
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
