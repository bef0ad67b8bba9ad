//! Tests a service that uses a task queue while a new release is rolled out to its machines under faults.
//!
//! | Module | Contents |
//! |---|---|
//! | [`release`] | The tasks and settings of the two releases, and the switch between them |
//! | [`submitter`] | Submitting, canceling and listing tasks |
//! | [`workers`] | The three kinds of workers, and their graceful shutdown |
//! | [`handler`] | One attempt, which succeeds, fails, panics, hangs, runs slowly or extends its time |
//! | [`ledger`] | The record of each task, and the checks on that record |
//! | [`ticks`] | Schedules that run on every machine, with wall clocks that disagree |

mod handler;
mod ledger;
mod orders;
mod release;
mod submitter;
mod tenants;
mod ticks;
mod workers;

use std::rc::Rc;
use std::time::Duration;

use atomix::queue::{TaskOptions, TaskState};
use atomix::{Atomix, DistributedTaskQueue};
use atomix_sim::{mark, now};
use tokio::time::sleep;

use self::ledger::{Ledger, Task};
use self::release::{Job, NEW_ATTEMPTS, QUEUE, Rollout, new_settings};
use self::ticks::Ticks;
use crate::data::program::{PATIENCE, Step, check_known, run_during};

const MARKS: &str = "submit.plain submit.options submit.batch submit.duplicate submit.outcome cancel.id cancel.key \
    submit.straggler run.Done run.Failed run.RetryAfter run.Permanent run.Postponed run.Panicked run.GivenBack run.Dropped \
    run.delayed run.backoff run.hang_cancelled run.extended run.late_result run.lost_result \
    worker.work worker.concurrent worker.take worker.at_limit stop.finished stop.postponed stop.gave_back \
    write.accepted write.after_earlier_attempt write.refused key.reused \
    error.Failed error.TooSlow error.SessionEnded error.Unreadable dead.exhausted dead.permanent \
    release.configured release.done_after_unreadable tick.interval tick.cron tick.before_own_clock";

/// Time during which faults occur, and the new release spreads.
const FAULTS: Duration = Duration::from_secs(14);
/// Longest time that the workers need for the remaining tasks and ticks, once the faults are over.
const DRAINING: Duration = Duration::from_secs(40);
/// Pause between two looks of the auditor.
const LOOK: Duration = Duration::from_millis(500);

#[test]
fn each_task_has_one_owner_and_one_end() {
    // Seed 36 has a straggler, and seed 39 reaches most other marks.
    check_known(MARKS, 40, &[36, 39], |world| {
        world.tolerate_panics(handler::PANIC);
        let ledger = Rc::new(Ledger::default());
        let ticks = Rc::new(Ticks::new());
        let rollout = Rollout::draw(world);
        let shared = (ledger.clone(), ticks.clone());
        ticks::draw_clocks(world);
        run_during(world, FAULTS, async move |program| {
            tokio::select! {
                end = rollout.serve(program, &shared.0) => end,
                end = shared.1.serve(program) => end,
            }
        });
        ledger.is_closed.set(true);
        // The clocks jump, forwards or backwards.
        ticks::draw_clocks(world);
        let has_straggler = world.seed() % 4 == 0;
        world.complete("auditor", 3 * PATIENCE, async move |process| {
            ticks.audit().await;
            Ok(audit(&process.atomix().await?, &ledger, has_straggler).await?)
        });
    });
}

/// Checks what has become of each task. A straggler is one more task, which becomes due while all workers are
/// idle.
async fn audit(atomix: &Atomix, ledger: &Ledger, has_straggler: bool) -> Step {
    let tasks: DistributedTaskQueue<Job> = atomix.get(QUEUE).await?;
    drain(&tasks, ledger).await?;
    if has_straggler {
        let job = Job::Mail(-1);
        ledger.add(Task::new(job.serial(), NEW_ATTEMPTS));
        tasks.submit_with(&job, TaskOptions::new().delay(LOOK / 4)).await?;
        ledger.of(job.serial()).is_added = Some(true);
        mark("submit.straggler");
        drain(&tasks, ledger).await?;
    }
    assert_eq!(tasks.inspect().await?.settings, new_settings(), "the queue has lost its settings");
    submitter::list(&tasks, ledger, TaskState::Dead).await?;
    ledger.audit();
    Ok(())
}

/// Waits until no task waits and no handler runs.
async fn drain(tasks: &DistributedTaskQueue<Job>, ledger: &Ledger) -> Step {
    let deadline = now() + DRAINING;
    loop {
        let is_quiet = ledger.is_quiet();
        let found = tasks.inspect().await?;
        let left = found.ready + found.in_hand;
        let running = ledger.running();
        if is_quiet && left == 0 && running.is_empty() {
            return Ok(());
        }
        if now() > deadline {
            let waiting = tasks.list(TaskState::Waiting, None).await?;
            assert!(left == 0, "a task is neither done nor dead: {found:?}, {waiting:?}");
            assert!(is_quiet, "a call of a submitter does not end");
            panic!("a handler goes on without its task: {running:?}");
        }
        sleep(LOOK).await;
    }
}
