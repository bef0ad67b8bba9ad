//! Tests what the commands for task queues do when `--timeout` or `--wait` expires.

use std::time::Duration;

use atomix::Atomix;
use atomix::collections::queue::Failure;
use atomix::collections::queue::op::BATCH_TASKS;
use atomix::resource::encoding::Any;
use tokio::time::sleep;

use super::submit::{submit_batches, submit_one};
use super::{AnyTasks, manage, worker};
use crate::args::{Command, Tasks};
use crate::client::session;
use crate::exit::Exit::{self, OutcomeUnknown, Refused};
use crate::exit::{Result, ensure};
use crate::fixture::stages::{Scene, Stage, check_stages};
use crate::fixture::{Fixture, parse};

const SETTINGS: Stage = Stage::harmless("read the settings", Exit::Unreachable);

/// An empty queue at `/tasks`.
struct Queue(AnyTasks);

impl Scene for Queue {
    async fn prepare(atomix: Atomix) -> Self {
        Queue(atomix.get("/tasks").await.unwrap())
    }

    async fn state(&self) -> String {
        let found = self.0.inspect().await.unwrap();
        format!("{} ready, {} in hand", found.ready, found.in_hand)
    }

    async fn execute(atomix: &Atomix, command: &Command) -> Result {
        match command {
            Command::Tasks(Tasks::Submit(args)) if args.lines.is_some() => {
                submit_batches(atomix, args, &Vec::from_iter((1..=BATCH_TASKS + 1).map(|line| (line, "t"))))
                    .await
            }
            Command::Tasks(Tasks::Submit(args)) => submit_one(atomix, args, &Any::Null).await,
            Command::Tasks(Tasks::Run { at, wait, .. }) => {
                ensure(worker::take(&atomix.get(&at.path).await?, wait).await?.is_some(), "no task")
            }
            other => panic!("no table covers {other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_submission_times_out_in_each_stage() {
    let single = [Stage::CONNECT, Stage::OPEN, SETTINGS, Stage::unknown("submit")];
    let second =
        Stage::unknown("second batch").saying("before line 1001 were submitted, and some later ones may");
    check_stages::<Queue>(&[
        ("tasks submit /tasks t", &single),
        ("tasks submit /tasks t --key k", &single),
        (
            "tasks submit /tasks --lines -",
            &[Stage::CONNECT, Stage::OPEN, SETTINGS, Stage::unknown("first batch"), second],
        ),
    ])
    .await;
}

/// A queue at `/tasks` with one dead task.
struct DeadTask(Queue);

impl Scene for DeadTask {
    async fn prepare(atomix: Atomix) -> Self {
        let queue = Queue::prepare(atomix).await;
        queue.0.submit(&Any::Null).await.unwrap();
        queue.0.take().await.unwrap().fail(Failure::permanent("broken")).await.unwrap();
        DeadTask(queue)
    }

    async fn state(&self) -> String {
        self.0.state().await
    }

    async fn execute(atomix: &Atomix, _: &Command) -> Result {
        manage::revive_all(&atomix.get("/tasks").await?).await.map(drop)
    }
}

#[tokio::test(start_paused = true)]
async fn reviving_tasks_times_out_in_each_stage() {
    let count = Stage::optional("count the remaining dead tasks");
    let stages = [Stage::CONNECT, Stage::OPEN, SETTINGS, Stage::unknown("revive"), count];
    check_stages::<DeadTask>(&[("tasks revive /tasks --all", &stages)]).await;
}

#[tokio::test(start_paused = true)]
async fn only_the_wait_option_limits_the_wait_for_a_task() {
    for (option, submitted_at, time, exit) in [
        ("", 20_000, 20_000, Exit::Ok),
        ("--wait 3s", 2_990, 2_990, Exit::Ok),
        ("--wait 3s", 3_010, 3_000, Refused),
        ("--no-wait", 10, 0, Refused),
    ] {
        let command = parse(&format!("tasks run /tasks {option} -- true"));
        let fixture = Fixture::start(1).await;
        let queue = Queue::prepare(fixture.cluster.client().await.unwrap()).await;
        let submit = async {
            sleep(Duration::from_millis(submitted_at)).await;
            queue.0.submit(&Any::Null).await.unwrap();
        };
        let run = fixture.run(async |atomix| Box::pin(Queue::execute(atomix, &command)).await);
        let (outcome, ()) = tokio::join!(run, submit);
        let row = format!("`{option}` with a task after {submitted_at} ms");
        assert!(outcome.is(exit, "") && outcome.took(Duration::from_millis(time)), "{row}: {outcome:?}");
        if exit == Refused {
            assert_eq!(queue.0.take().await.unwrap().attempt().number(), 1, "{row}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_while_waiting_for_a_tasks_outcome_is_never_reported_as_not_done() {
    for (row, outage_at) in [("before the timeout", 100), ("long after the timeout", 20_000)] {
        let command = parse("tasks submit /tasks t --outcome");
        let fixture = Fixture::start(1).await;
        let queue = Queue::prepare(fixture.cluster.client().await.unwrap()).await;
        let outage_at = Duration::from_millis(outage_at);
        let session_timeout = session::TIMEOUT;
        let outage = async {
            sleep(outage_at).await;
            fixture.proxy.stall();
            sleep(2 * session_timeout).await;
            fixture.proxy.heal();
        };
        let run = fixture.run(async |atomix| Box::pin(Queue::execute(atomix, &command)).await);
        let (outcome, ()) = tokio::join!(run, outage);
        assert!(outcome.is(OutcomeUnknown, ""), "{row}: {outcome:?}");
        assert!(outcome.took_between(outage_at, outage_at + 3 * session_timeout), "{row}: {outcome:?}");
        assert_eq!(queue.state().await, "1 ready, 0 in hand", "{row}");
    }
}
