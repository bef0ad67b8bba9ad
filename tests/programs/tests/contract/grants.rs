//! Checks that application code stops when it loses the lock or other grant that it runs under. Each test
//! applies one fault to the different ways of running such code.

use std::future::pending;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use atomix::queue::QueueSettings;
use atomix::shards::{HandlerResult, Shard, ShardMember};
use atomix::{Atomix, DistributedTaskQueue, Session, SessionId};
use atomix_programs::{in_steps, is_confirmed, simulate};
use atomix_sim::{Fault, Process, Result, World};

const SECOND: Duration = Duration::from_secs(1);
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
/// Duration of a fault. A session without keep-alives expires within it.
const FAULT: Duration = Duration::from_secs(8);

/// A way in which the library runs a program's future under a grant.
#[derive(Clone, Copy)]
pub(super) struct Way {
    pub(super) name: &'static str,
    place: Place,
    run: fn(Program) -> Call,
}

type Call = Pin<Box<dyn Future<Output = Result>>>;

/// The part of a process that polls the work.
#[derive(Clone, Copy, PartialEq)]
enum Place {
    Main,
    Task,
}

macro_rules! ways {
    (|$x:ident| $($place:ident $name:literal: $call:expr;)*) => {
        vec![$(Way {
            name: $name,
            place: Place::$place,
            run: |$x: Program| -> Call {
                Box::pin(async move {
                    $call;
                    Ok(())
                })
            },
        }),*]
    };
}

pub(super) fn ways() -> Vec<Way> {
    ways! { |x|
        Main "LockGuard::run": x.atomix.lock(&x.path).await?.lock().await?.run(x.work::<()>()).await?;
        Task "LockGuard::run in a task": {
            let guard = x.atomix.lock(&x.path).await?.lock().await?;
            let work = x.work::<()>();
            tokio::spawn(async move { guard.run(work).await }).await??;
        };
        Main "LockGuard::run of a writer":
            x.atomix.read_write_lock(&x.path).await?.write().await?.run(x.work::<()>()).await?;
        Main "ReadGuard::run":
            x.atomix.read_write_lock(&x.path).await?.read().await?.run(x.work::<()>()).await?;
        Main "Permit::run":
            x.atomix.semaphore(&x.path, 2).await?.acquire(1).await?.run(x.work::<()>()).await?;
        Main "Leadership::run": {
            let mut elections = x.atomix.election(&x.path).await?.on_election().await?;
            elections.next().await?.run(x.work::<()>()).await?;
        };

        Main "ShardMember::run": x.member().await?.run(async |_| x.work().await).await?;
        Main "ShardMember::run_until":
            x.member().await?.run_until(pending(), async |_| x.work().await).await?;
        Task "ShardMember::run_spawned": x.member().await?.run_spawned(move |_| x.work()).await?;
        Task "ShardMember::run_spawned_until":
            x.member().await?.run_spawned_until(pending(), move |_| x.work()).await?;
        Main "Shard::run":
            x.member().await?.never_drop_handlers().run(move |shard: Shard| x.work_under(shard)).await?;
        Task "Shard::run in a task":
            x.member().await?.never_drop_handlers().run_spawned(move |shard| x.work_under(shard)).await?;

        Main "Taken::run": {
            let queue = x.atomix.queue::<u8>(&x.path).await?;
            queue.push(&1).await?;
            queue.take().await?.run(x.work::<()>()).await?;
        };
        Main "TakenTask::run": x.tasks().await?.take().await?.run(x.work::<()>()).await?;
        Main "DistributedTaskQueue::work":
            x.tasks().await?.work(async |_| x.work::<Result<(), String>>().await).await?;
        Main "Worker::run": x.tasks().await?.worker().run(async |_, _| x.work().await).await?;
        Main "Worker::run_until":
            x.tasks().await?.worker().run_until(pending::<()>(), async |_, _| x.work().await).await?;
        Task "Worker::run_spawned": x.tasks().await?.worker().run_spawned(move |_, _| x.work()).await?;
        Task "Worker::run_spawned_until":
            x.tasks().await?.worker().run_spawned_until(pending::<()>(), move |_, _| x.work()).await?;
    }
}

/// Returns all ways at the full size of the tests, and the `chosen` ones at the small size.
fn sized(chosen: impl Fn(&Way) -> bool) -> Vec<Way> {
    ways().into_iter().filter(|way| test_sizes::is_full() || chosen(way)).collect()
}

/// Returns all ways at the full size, and a sample of those in this place at the small size.
fn sample(place: Place) -> Vec<Way> {
    // Between them, these ways use each caller of `run_while_valid`.
    let names = ["LockGuard::run", "Shard::run", "Shard::run in a task", "Worker::run_spawned"];
    sized(|way| way.place == place && names.contains(&way.name))
}

impl Way {
    fn machine(&self) -> String {
        self.name.replace("::", "-").replace(' ', "-")
    }
}

/// A kind of work. Neither ends by itself.
#[derive(Clone, Copy)]
enum Work {
    /// It takes steps, and panics if it is polled while its session may have expired.
    Steps,
    /// It waits, so only the library can wake its task.
    Wait,
}

#[derive(Default)]
struct Progress {
    /// Set when the work begins.
    session: OnceLock<SessionId>,
    is_dropped: AtomicBool,
}

struct Running(Arc<Progress>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.is_dropped.store(true, Ordering::Relaxed);
    }
}

/// The input of one row.
#[derive(Clone)]
struct Program {
    process: Process,
    atomix: Atomix,
    session: Arc<dyn Session>,
    path: String,
    settings: QueueSettings,
    work: Work,
    progress: Arc<Progress>,
}

impl Program {
    fn work<T: 'static>(&self) -> Pin<Box<dyn Future<Output = T> + Send>> {
        let Program { process, session, work, progress, .. } = self.clone();
        Box::pin(async move {
            progress.session.get_or_init(|| session.id());
            let _running = Running(progress);
            match work {
                Work::Steps => in_steps(process, move || is_confirmed(&*session), pending::<T>()).await,
                Work::Wait => pending().await,
            }
        })
    }

    async fn work_under(self, shard: Shard) -> HandlerResult {
        Ok(shard.run(self.work::<()>()).await?)
    }

    async fn member(&self) -> Result<ShardMember> {
        Ok(self.atomix.shards::<()>(&self.path, 1).await?.member("a", &()))
    }

    /// Returns a queue with one task.
    async fn tasks(&self) -> Result<DistributedTaskQueue<u8>> {
        let tasks = self.atomix.task_queue::<u8>(&self.path, self.settings).await?;
        tasks.submit(&1).await?;
        Ok(tasks)
    }
}

/// One process for each way.
struct Holders(Vec<(Way, Arc<Progress>)>);

impl Holders {
    /// Returns when all work has begun.
    fn start(world: &mut World, ways: Vec<Way>, work: Work, settings: QueueSettings) -> Self {
        assert!(!ways.is_empty(), "no way has the chosen name");
        world.cluster(1);
        world.coarse_timers();
        let all = Vec::from_iter(ways.into_iter().map(|way| (way, Arc::<Progress>::default())));
        for (way, progress) in all.clone() {
            world.processes([way.machine()], async move |process| {
                let atomix = process.client().end_with_session().connect(process.servers()).await?;
                let session = atomix.session().await?;
                let path = format!("/{}", way.machine());
                let program = Program {
                    process,
                    atomix: atomix.clone(),
                    session,
                    path,
                    settings,
                    work,
                    progress: progress.clone(),
                };
                let ended = (way.run)(program).await;
                assert!(ended.is_err(), "{} has ended with `Ok`", way.name);
                pending().await
            });
        }
        world.run_until(30 * SECOND, || all.iter().all(|(_, progress)| progress.session.get().is_some()));
        let holders = Holders(all);
        holders.assert_all_run();
        holders
    }

    fn inject(&self, world: &mut World, fault: Fault) {
        for (way, _) in &self.0 {
            world.inject(&way.machine(), fault, FAULT);
        }
    }

    /// Returns the ways whose work in this place was not dropped.
    fn running_in(&self, place: Place) -> Vec<&'static str> {
        let running = self.0.iter().filter(|(_, progress)| !progress.is_dropped.load(Ordering::Relaxed));
        running.filter(|(way, _)| way.place == place).map(|(way, _)| way.name).collect()
    }

    fn assert_all_run(&self) {
        for (way, progress) in &self.0 {
            assert!(!progress.is_dropped.load(Ordering::Relaxed), "{} ends before its grant", way.name);
        }
    }

    fn assert_all_dropped(&self) {
        assert_none(&self.running_in(Place::Main));
        assert_none(&self.running_in(Place::Task));
    }
}

#[track_caller]
fn assert_none(running: &[&str]) {
    assert!(running.is_empty(), "work outlives its grant in {running:?}");
}

/// Lets all sessions expire under faults during which only the work in `awake` can be polled.
fn expire(world: &mut World, ways: Vec<Way>, work: Work, faults: &[Fault], awake: Place) {
    let holders = Holders::start(world, ways, work, QueueSettings::default());
    // Keep-alives move the deadline for which the work began to wait.
    world.run_for(2 * SECOND);
    holders.assert_all_run();
    for fault in faults {
        holders.inject(world, *fault);
    }
    // No session can have expired earlier than its timeout after the last keep-alive.
    let before_expiry = SESSION_TIMEOUT * 19 / 20;
    world.run_for(before_expiry);
    let late = holders.running_in(awake);
    world.run_for(FAULT - before_expiry + SECOND);
    assert_none(&late);
    holders.assert_all_dropped();
}

#[test]
fn l2_no_step_begins_after_the_process_was_frozen() {
    simulate(&[], 2, |world| {
        let holders = Holders::start(world, ways(), Work::Steps, QueueSettings::default());
        holders.inject(world, Fault::Pause);
        world.run_for(FAULT + SECOND);
        holders.assert_all_dropped();
    });
}

#[test]
fn l2_no_step_begins_after_the_loss_while_the_runtime_stands_still() {
    simulate(&[], 2, |world| {
        expire(world, sample(Place::Main), Work::Steps, &[Fault::StallTasks], Place::Main)
    });
}

#[test]
fn l2_waiting_work_is_dropped_on_time_while_the_runtime_stands_still() {
    simulate(&[], 2, |world| {
        expire(world, sample(Place::Main), Work::Wait, &[Fault::StallTasks], Place::Main)
    });
}

#[test]
fn l2_no_step_begins_after_the_loss_while_main_is_blocked() {
    simulate(&[], 2, |world| {
        // For work in `main`, this fault is like a frozen process.
        let chosen = sized(|way| way.place == Place::Task);
        expire(world, chosen, Work::Steps, &[Fault::StallMain, Fault::Isolate], Place::Task);
    });
}

#[test]
fn waiting_work_ends_with_its_session_while_main_is_blocked() {
    simulate(&[], 1, |world| {
        let spawned = sample(Place::Task).into_iter().filter(|way| way.place == Place::Task).collect();
        let holders = Holders::start(world, spawned, Work::Wait, QueueSettings::default());
        holders.inject(world, Fault::StallMain);
        let sessions =
            Vec::from_iter(holders.0.iter().filter_map(|(_, progress)| progress.session.get().copied()));
        world.complete("admin", SESSION_TIMEOUT, async move |process| {
            let atomix = process.atomix().await?;
            for session in sessions {
                assert!(atomix.end_session(session).await?.is_some());
            }
            Ok(())
        });
        world.run_for(SECOND);
        holders.assert_all_dropped();
    });
}

#[test]
fn a_handler_ends_with_its_time_limit_while_main_is_blocked() {
    simulate(&[], 1, |world| {
        let mut spawned = sample(Place::Task);
        spawned.retain(|way| way.name.starts_with("Worker::run_spawned"));
        let limit = FAULT / 2;
        let holders = Holders::start(world, spawned, Work::Wait, QueueSettings::default().time_limit(limit));
        holders.inject(world, Fault::StallMain);
        world.run_for(limit + SECOND);
        holders.assert_all_dropped();
    });
}

#[test]
fn work_keeps_its_grant_while_main_is_blocked() {
    simulate(&[], 1, |world| {
        let chosen = sized(|way| ["Worker::run", "Worker::run_spawned"].contains(&way.name));
        let holders = Holders::start(world, chosen, Work::Steps, QueueSettings::default());
        holders.inject(world, Fault::StallMain);
        world.run_for(FAULT + SECOND);
        holders.assert_all_run();
    });
}
