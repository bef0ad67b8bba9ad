//! Checks that a group's limit holds through crashes of workers and producers, and that a group with a large
//! backlog doesn't delay another one.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use atomix::queue::{Outcome, TaskOptions};
use atomix::{DistributedTaskQueue, QueueSettings, Transaction};
use atomix_programs::simulate;
use atomix_sim::{Fault, Process, Result};
use tokio::time::{Instant, sleep};

const JOBS: u32 = 60;
const LIMIT: u32 = 2;
/// The job of the other tenant, which takes no time.
const SMALL: u32 = JOBS;
const SECOND: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Tally {
    running: Cell<u32>,
    most: Cell<u32>,
    /// A bit for each job that has finished.
    finished: Cell<u64>,
}

/// Counts a job as running until its handler finishes or its process crashes.
struct Running<'a>(&'a Tally);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.running.update(|jobs| jobs - 1);
    }
}

async fn open(process: &Process) -> Result<DistributedTaskQueue<u32>> {
    Ok(process.atomix().await?.task_queue("/jobs", QueueSettings::default().group_concurrency(LIMIT)).await?)
}

async fn work(process: Process, tally: &Tally) -> Result {
    let handler = async |job: u32, _| {
        if job != SMALL {
            tally.running.update(|jobs| jobs + 1);
            let _running = Running(tally);
            tally.most.update(|most| most.max(tally.running.get()));
            sleep(SECOND).await;
            tally.finished.update(|jobs| jobs | (1_u64 << job));
        }
        Ok(())
    };
    match open(&process).await?.worker().concurrency(8).run(handler).await? {}
}

/// Submits each job once, even across crashes.
async fn produce(process: Process) -> Result {
    let atomix = process.atomix().await?;
    let (jobs, next) = (atomix.get::<DistributedTaskQueue<u32>>("/jobs").await?, atomix.long("/next").await?);
    loop {
        let submit = async |txn: Transaction| {
            let job = next.within(&txn).get().await?;
            if job < JOBS.into() {
                jobs.within(&txn).submit_with(&(job as u32), TaskOptions::new().group("large"));
                next.within(&txn).set(job + 1);
            }
            Ok::<_, atomix::TransactionError>(job < JOBS.into())
        };
        sleep(if Transaction::run(submit).await? { SECOND / 20 } else { 600 * SECOND }).await;
    }
}

// Rule: L26
#[test]
fn a_tenant_runs_two_jobs_at_a_time_and_delays_no_other() {
    simulate(&[], 20, |world| {
        world.cluster(1);
        let tally = Rc::<Tally>::default();
        let shared = tally.clone();
        world.processes(["alice", "bob"], async move |process| work(process, &shared).await);
        world.processes(["producer"], produce);
        for victim in ["producer", "alice", "producer", "bob", "alice", "bob"] {
            let time = Duration::from_millis(world.random(500..2_000));
            world.run_for(time);
            world.inject(victim, Fault::Crash, SECOND / 2);
        }
        // Wait until the sessions of the crashed workers have expired, because those may be offered the job.
        world.run_for(8 * SECOND);
        let (backlog, waited) = world.complete("tenant", 60 * SECOND, async |process| {
            let jobs = open(&process).await?;
            let (backlog, began) = (jobs.counts().await?.due, Instant::now());
            assert_eq!(
                jobs.submit_and_wait_with(&SMALL, TaskOptions::new().group("small")).await?,
                Outcome::Done
            );
            Ok((backlog, began.elapsed()))
        });
        // These are virtual times.
        assert!(backlog > 10 && waited < SECOND / 2, "a job has waited {waited:?} behind {backlog} others");
        world.run_until(120 * SECOND, || tally.finished.get().count_ones() == JOBS);
        assert_eq!(tally.most.get(), LIMIT, "the number of jobs that ran at once");
    });
}
