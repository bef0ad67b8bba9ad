//! Tests that a worker handles the second outage or sign of progress like the first.

use std::fs::File;
use std::time::SystemTime;

use atomix::QueueSettings;
use tokio::time::{Instant, sleep_until, timeout};

use super::feedback::Progress;
use super::*;
use crate::args::{Command, Tasks};
use crate::fixture::{Fixture, parse};

/// Returns the worker that `command` would run. No signal can stop it.
fn worker(command: &Command) -> Worker<'_> {
    let Command::Tasks(Tasks::Work { at, concurrency, handler, settings, .. }) = command else {
        panic!("{command:?}")
    };
    Worker {
        attempts: Attempts::new(at, handler, false).unwrap(),
        concurrency: (*concurrency).into(),
        shutdown: Shutdown::of_work(Signals::to(&[]).unwrap(), None),
        given: Some(settings),
        lost: RefCell::default(),
    }
}

/// Takes `count` tasks, and lets the session expire while it holds them.
async fn lose_tasks(fixture: &Fixture, count: usize) -> Vec<TakenTask<Any>> {
    let atomix = fixture.connect().await.unwrap();
    let tasks: AnyTasks = atomix.get("/tasks").await.unwrap();
    let mut taken = Vec::new();
    for _ in 0..count {
        taken.push(tasks.take().await.unwrap());
    }
    fixture.proxy.stall();
    sleep(2 * session::TIMEOUT).await;
    fixture.settle().await;
    taken
}

/// In each row, `true` is an outage that the worker survives and `false` is a crash.
#[tokio::test(start_paused = true)]
async fn a_worker_reports_every_outage_that_it_survives() {
    let command = parse("tasks work /tasks --concurrency 2 -- true");
    for (losses, is_suspect) in [
        (&[false, false][..], true),
        (&[true, false], false),
        (&[true, false, true], false),
        (&[true, false, false], true),
    ] {
        let fixture = Fixture::start(1).await;
        let atomix = fixture.cluster.client().await.unwrap();
        let tasks: AnyTasks = atomix.get("/tasks").await.unwrap();
        for _ in 0..2 {
            tasks.submit(&Any::Null).await.unwrap();
        }
        let mut worker = worker(&command);
        for &survives in losses {
            let lost = lose_tasks(&fixture, 2).await;
            if survives {
                for task in lost {
                    Box::pin(worker.attempt(task)).await.unwrap();
                }
                // Pause the queue, so that the worker's next session doesn't start a command.
                tasks.pause().await.unwrap();
                timeout(PAUSE, Box::pin(worker.serve(&atomix))).await.unwrap_err();
                assert_eq!(*worker.lost.borrow(), [], "{losses:?}");
                tasks.resume().await.unwrap();
            }
        }
        let taken = [tasks.take().await.unwrap(), tasks.take().await.unwrap()];
        assert_eq!(taken.map(|task| task.attempt().is_suspect()), [is_suspect; 2], "{losses:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_first_session_applies_the_settings_from_the_command_line() {
    let command = parse("tasks work /tasks --attempts 3 -- true");
    let mut worker = worker(&command);
    for (session, is_applied) in [("first session", true), ("second session", false)] {
        // A new cluster has a queue with the default settings, which the flags would replace.
        let fixture = Fixture::start(1).await;
        let atomix = fixture.connect().await.unwrap();
        let mut serve = Box::pin(worker.serve(&atomix));
        timeout(PAUSE, &mut serve).await.expect_err(session);
        let tasks: AnyTasks = atomix.get("/tasks").await.unwrap();
        assert_eq!(
            tasks.inspect().await.unwrap().settings != QueueSettings::default(),
            is_applied,
            "{session}"
        );
    }
}

/// The queue's visibility timeout and `--extend` are both 10 seconds. The task has only one attempt, so it
/// is lost as soon as the timeout expires.
#[tokio::test(start_paused = true)]
async fn each_touch_of_the_progress_file_extends_the_attempt_once() {
    let limit = Duration::from_secs(10);
    for (touches, lost_at) in [(&[][..], 10), (&[5], 15), (&[5, 12], 22)] {
        let fixture = Fixture::start(1).await;
        let atomix = fixture.connect().await.unwrap();
        let tasks: AnyTasks =
            atomix.task_queue("/tasks", QueueSettings::default().attempts(1).patience(limit)).await.unwrap();
        tasks.submit(&Any::Null).await.unwrap();
        let task = tasks.take().await.unwrap();
        let (begin, progress) = (Instant::now(), Progress::new(limit).unwrap());
        let touch_until_lost = async {
            for touch in touches.iter().copied().map(Duration::from_secs) {
                sleep_until(begin + touch).await;
                File::open(&progress.file).unwrap().set_modified(SystemTime::UNIX_EPOCH + touch).unwrap();
            }
            timeout(3 * limit, task.lost()).await
        };
        tokio::select! {
            _ = touch_until_lost => {}
            never = progress.follow(task.attempt()) => match never {},
        }
        let error = begin.elapsed().abs_diff(Duration::from_secs(lost_at));
        assert!(error < Duration::from_secs(1), "touched at {touches:?}: lost after {:?}", begin.elapsed());
    }
}
