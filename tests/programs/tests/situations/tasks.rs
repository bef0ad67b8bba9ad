//! Tests task queues in situations in which job queues commonly fail.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use atomix::QueueSettings;
use atomix::collections::queue::Outcome;
use atomix::queue::{Missed, Schedule, TaskOptions, TaskState};
use atomix_programs::{coarse_if_small, simulate};
use atomix_sim::{Fault, Result};
use atomix_testkit::loopback::started;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

#[tokio::test]
async fn a_task_that_is_slower_than_the_patience_gets_done_beside_idle_workers() -> Result {
    let atomix = atomix_sim::atomix().await;
    let tasks = atomix.task_queue::<u32>("/tasks", QueueSettings::default().patience(500 * MS)).await?;
    let finished = Cell::new(0);
    let worker = tasks.worker().concurrency(4).run(async |milliseconds, _| {
        sleep(milliseconds * MS).await;
        finished.set(finished.get() + 1);
        Ok(())
    });
    let outcomes = async { tokio::join!(tasks.submit_and_wait(&700), tasks.submit_and_wait(&3_000)) };
    tokio::select! {
        outcomes = timeout(60 * SECOND, outcomes) => assert_eq!(outcomes?, (Ok(Outcome::Done), Ok(Outcome::Done))),
        Err(error) = worker => return Err(error.into()),
    }
    assert_eq!(finished.get(), 2, "a handler that has lost its task goes on");
    Ok(())
}

#[tokio::test]
async fn an_outage_kills_no_task_and_a_task_that_always_fails_blocks_none() -> Result {
    let atomix = atomix_sim::atomix().await;
    let tasks = atomix.task_queue::<u32>("/tasks", QueueSettings::default().attempts(5)).await?;
    tasks.submit_all(0..100).await?;
    let begin = Instant::now();
    let handler =
        async |task| if task == 0 || begin.elapsed() < 3 * SECOND { Err("refused") } else { Ok(()) };
    assert!(timeout(10 * SECOND, tasks.work(handler)).await.is_err());
    let [dead] = &tasks.list(TaskState::Dead, None).await?[..] else { panic!("one task is dead") };
    assert_eq!(
        (dead.errors.len(), dead.errors[4].text.as_str(), tasks.inspect().await?.ready),
        (5, "refused", 0)
    );
    Ok(())
}

#[tokio::test]
async fn a_full_queue_uses_an_attempt_only_if_that_is_the_single_one() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let atomix = cluster.client().await?;
    let full = atomix.task_queue::<u32>("/full", QueueSettings::default().capacity(1)).await?;
    full.submit(&0).await?;
    for (path, attempts, dead) in [("/once", 1, 1), ("/twice", 2, 0)] {
        let tasks = atomix.task_queue::<u32>(path, QueueSettings::default().attempts(attempts)).await?;
        tasks.submit(&7).await?;
        let work = tasks.work(async |task: u32| full.submit(&task).await.map_err(atomix::Error::from));
        assert!(timeout(3 * SECOND, work).await.is_err());
        assert_eq!(tasks.counts().await?.dead, dead, "{path}");
    }
    Ok(())
}

#[tokio::test]
async fn a_worker_that_is_aborted_as_its_client_closes_uses_no_attempt() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let atomix = cluster.client().await?;
    let settings = QueueSettings::default().attempts(2);
    let tasks = atomix.task_queue::<u32>("/tasks", settings).await?;
    tasks.submit_all(0..8).await?;
    let worker = tokio::spawn(tasks.worker().concurrency(8).run(async |_, _| pending().await));
    sleep(SECOND).await;
    assert_eq!(tasks.counts().await?.in_hand, 8);
    worker.abort();
    atomix.close().await?;
    let other = cluster.client().await?;
    let waiting = other.task_queue::<u32>("/tasks", settings).await?.list(TaskState::Waiting, None).await?;
    assert_eq!(Vec::from_iter(waiting.iter().map(|task| task.attempts)), [0; 8]);
    Ok(())
}

#[tokio::test]
async fn single_tasks_spread_over_idle_workers_and_a_backlog_fills_them() -> Result {
    let atomix = atomix_sim::atomix().await;
    let tasks = atomix.task_queue::<u32>("/tasks", QueueSettings::default()).await?;
    let (begun, mut begins) = tokio::sync::mpsc::unbounded_channel();
    let mut workers = JoinSet::new();
    for name in 0..4 {
        let begun = begun.clone();
        workers.spawn(tasks.worker().concurrency(300).run(async move |_, _| {
            begun.send(name)?;
            pending().await
        }));
    }
    sleep(SECOND).await;
    let mut shares = [0; 4];
    for (batch, times, expected) in [(1, 8, 2), (1_500, 1, 300)] {
        for _ in 0..times {
            tasks.submit_all(0..batch).await?;
            sleep(SECOND).await;
        }
        std::iter::from_fn(|| begins.try_recv().ok()).for_each(|name: usize| shares[name] += 1);
        assert_eq!(shares, [expected; 4]);
    }
    Ok(())
}

#[tokio::test]
async fn a_delayed_task_wakes_a_worker_that_waits() -> Result {
    let atomix = atomix_sim::atomix().await;
    let tasks = atomix.task_queue::<u32>("/tasks", QueueSettings::default()).await?;
    let begin = Instant::now();
    let takes = [tasks.take(), tasks.take()].map(started);
    let delayed = |(task, delay)| (task, TaskOptions::new().delay(delay).priority(task as i8));
    tasks.submit_all_with([(3, Duration::MAX), (2, 20 * SECOND), (1, 10 * SECOND)].map(delayed)).await?;
    for (task, take) in (1..).zip(takes) {
        let taken = timeout(60 * SECOND, take).await??;
        assert!(*taken == task && begin.elapsed() >= task * 10 * SECOND && taken.done().await?);
    }
    Ok(())
}

#[test]
fn a_clock_that_was_a_year_ahead_does_not_stop_a_schedule() {
    simulate(&[], 1, |world| {
        coarse_if_small(world);
        world.cluster(1);
        let ticks = Rc::new(RefCell::new(Vec::new()));
        let seen = ticks.clone();
        world.processes(["service"], async move |process| {
            let atomix = process.atomix().await?;
            let tasks = atomix.task_queue::<()>("/tasks", QueueSettings::default()).await?;
            let worker = tasks.worker().run(async |(), attempt| {
                seen.borrow_mut()
                    .push(attempt.tick().ok_or("no tick")?.duration_since(SystemTime::UNIX_EPOCH)?.as_secs());
                Ok(())
            });
            match tokio::try_join!(worker, tasks.schedule("poll", Schedule::every(10 * SECOND), &()))? {}
        });
        for ahead in [Duration::ZERO, 8_760 * HOUR, Duration::ZERO] {
            world.set_wall_clock_ahead("service", ahead);
            world.run_for(25 * SECOND);
        }
        let ticks = ticks.take();
        let right = ticks.iter().map(|tick| tick - ticks[0]).filter(|since| *since < 3_600);
        // The two ticks that passed while the clock was wrong are missed, because a newer one is due.
        assert!(right.eq([0, 10, 40, 50, 60]), "{ticks:?}");
    });
}

#[test]
fn missed_ticks_follow_their_policy_after_an_outage_and_after_a_change() {
    simulate(&["checked"], 1, |world| {
        coarse_if_small(world);
        world.cluster(1);
        world.processes(["service"], async |process| {
            let atomix = process.client().wait_for_recovery().connect(process.servers()).await?;
            let check = async |missed: Missed, expected: &[u64]| -> Result {
                let tasks =
                    atomix.task_queue::<()>(&format!("/{missed:?}"), QueueSettings::default()).await?;
                // The former times have no tick in this test. The new ones have ticks before the change, and
                // during the outage.
                let _ = timeout(12 * SECOND, tasks.schedule("job", Schedule::every(1_000 * HOUR), &())).await;
                let changed = Schedule::every(10 * SECOND).missed(missed).tolerance(SECOND);
                let _ = timeout(43 * SECOND, tasks.schedule("job", changed, &())).await;
                let mut ticks = Vec::new();
                for task in tasks.list(TaskState::Waiting, None).await? {
                    ticks.push(
                        task.tick.ok_or("no tick")?.duration_since(SystemTime::UNIX_EPOCH)?.as_secs() % 100,
                    );
                }
                assert_eq!(ticks, expected, "{missed:?}");
                Ok(())
            };
            tokio::try_join!(
                check(Missed::All, &[20, 30, 40, 50]),
                check(Missed::Latest, &[40, 50]),
                check(Missed::Skip, &[50])
            )?;
            atomix_sim::mark("checked");
            pending().await
        });
        world.run_for(17 * SECOND);
        world.inject("server-1", Fault::Pause, 26 * SECOND);
        world.run_for(45 * SECOND);
    });
}

#[tokio::test]
async fn a_worker_stops_within_its_grace_period_while_the_cluster_is_away() -> Result {
    let mut cluster = atomix_sim::cluster(1).await?;
    let tasks = cluster.client().await?.task_queue::<u32>("/tasks", QueueSettings::default()).await?;
    tasks.submit(&1).await?;
    let worker = tasks.worker().grace(SECOND).run_until(sleep(SECOND), async |_, _| pending().await);
    let worker = tokio::spawn(timeout(3_100 * MS, worker));
    sleep(500 * MS).await;
    cluster.kill(0).await?;
    assert!(worker.await??.is_err_and(|error| error.is_unknown()));
    Ok(())
}

#[tokio::test]
async fn a_worker_without_a_grace_period_stops_when_an_outage_ends_its_validity() -> Result {
    let mut cluster = atomix_sim::cluster(1).await?;
    let builder = cluster.client_builder().session_timeout(5 * SECOND).wait_for_recovery();
    let atomix = builder.connect(cluster.addresses()).await?;
    let tasks = atomix.task_queue::<u32>("/tasks", QueueSettings::default()).await?;
    tasks.submit(&1).await?;
    let worker = tasks.worker().run_until(sleep(SECOND), async |_, _| {
        sleep(2 * SECOND).await;
        Ok(())
    });
    let worker = tokio::spawn(timeout(6 * SECOND, worker));
    sleep(500 * MS).await;
    cluster.kill(0).await?;
    assert!(worker.await??.is_err_and(|error| error.is_unknown()));
    Ok(())
}

#[tokio::test]
async fn a_spawned_handler_fails_by_a_panic_and_ends_with_its_time_limit() -> Result {
    let atomix = atomix_sim::atomix().await;
    let tasks =
        atomix.task_queue::<bool>("/tasks", QueueSettings::default().attempts(1).time_limit(SECOND)).await?;
    tasks.submit_all([true, false]).await?;
    let alive = std::sync::Arc::new(());
    let watched = std::sync::Arc::downgrade(&alive);
    let handler = async move |panics: bool, _| {
        let _alive = watched.upgrade();
        assert!(!panics, "on purpose");
        pending().await
    };
    let stop = async {
        sleep(2 * SECOND).await;
        assert_eq!(std::sync::Arc::strong_count(&alive), 1, "the task of the handler goes on");
    };
    tasks.worker().concurrency(2).run_spawned_until(stop, handler).await?;
    let dead = tasks.list(TaskState::Dead, None).await?;
    assert_eq!((dead.len(), &dead[0].errors[0].text[..]), (2, "the handler panicked: on purpose"));
    Ok(())
}
