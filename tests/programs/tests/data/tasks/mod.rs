//! A service with a task queue, whose machines get a new release one by one, under faults.
//!
//! | module | content |
//! |---|---|
//! | [`release`] | The two releases: their tasks, their settings, and the change from one to the other. |
//! | [`submitter`] | Submits, cancels and lists tasks. |
//! | [`workers`] | The three kinds of workers, and their graceful stops. |
//! | [`handler`] | One run of a task. It succeeds, fails, panics, hangs, is slow, or extends its time. |
//! | [`ledger`] | What the programs know of each task, and the rules that this must obey. |
//! | [`ticks`] | Schedules that all machines run, with wall clocks that differ. |

mod handler;
mod ledger;
mod release;
mod submitter;
mod ticks;
mod workers;

use std::rc::Rc;
use std::time::Duration;

use atomix::queue::TaskState;
use atomix::{Atomix, DistributedTaskQueue};
use atomix_sim::now;
use tokio::time::sleep;

use self::ledger::Ledger;
use self::release::{Job, QUEUE, Rollout, new_settings};
use self::ticks::Ticks;
use crate::program::{PATIENCE, Step, check, run_during};

const MARKS: &str = "submit.plain submit.options submit.batch submit.duplicate submit.outcome cancel.id cancel.key \
    run.Done run.Failed run.RetryAfter run.Permanent run.Postponed run.Panicked run.GivenBack run.Dropped \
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
    check(MARKS, 20, |world| {
        world.tolerate_panics(handler::PANIC);
        let (ledger, ticks) = (Rc::new(Ledger::default()), Rc::new(Ticks::new()));
        let (rollout, shared) = (Rollout::draw(world), (ledger.clone(), ticks.clone()));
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
        world.complete("auditor", 2 * PATIENCE, async move |process| {
            ticks.audit().await;
            Ok(audit(&process.atomix().await?, &ledger).await?)
        });
    });
}

/// Waits until no task waits and no handler runs. Then checks what has become of each task.
async fn audit(atomix: &Atomix, ledger: &Ledger) -> Step {
    let tasks: DistributedTaskQueue<Job> = atomix.get(QUEUE).await?;
    let deadline = now() + DRAINING;
    loop {
        let found = tasks.inspect().await?;
        let (left, running) = (found.ready + found.in_hand, ledger.running());
        if left == 0 && running.is_empty() && ledger.is_quiet() {
            assert_eq!(found.settings, new_settings(), "the queue has lost its settings");
            break;
        }
        if now() > deadline {
            let waiting = tasks.list(TaskState::Waiting, None).await?;
            assert_eq!(left, 0, "a task is neither done nor dead: {found:?}, {waiting:?}");
            panic!("a handler goes on without its task: {running:?}");
        }
        sleep(LOOK).await;
    }
    submitter::list(&tasks, ledger, TaskState::Dead).await?;
    ledger.audit();
    Ok(())
}
