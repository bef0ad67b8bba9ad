//! A simulated service that works on tasks. Its unit of work is a healthy task whose handler succeeded at
//! least once.

mod last_attempts;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::iter::repeat_n;
use std::time::Duration;

use atomix::{DistributedTaskQueue, QueueSettings};
use atomix_sim::{Process, Result, World, mark};
use tokio::time::interval;

use super::SECOND;
use super::fleet::{DONE, Fleet, Instance};
use super::situation::Situation;

/// Number of healthy tasks.
pub(super) const HEALTHY: u32 = 160;
/// Time over which the batches arrive.
pub(super) const ARRIVALS: Duration = Duration::from_secs(40);
pub(super) const LENGTH: Duration = Duration::from_secs(50);
/// The value of each bad task. A healthy task is its number.
const BAD: u32 = u32::MAX;

#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    /// One batch is a backlog, and many are a steady stream.
    pub(super) batches: u32,
    /// Number of bad tasks. They come first in their batches.
    pub(super) bad: u32,
    pub(super) concurrency: u32,
    pub(super) task_time: Duration,
    pub(super) attempts: Option<u32>,
    /// Pause before the first retry.
    pub(super) backoff: Duration,
}

impl Load {
    fn settings(self) -> QueueSettings {
        let settings = QueueSettings::default().backoff(self.backoff, 300 * SECOND);
        self.attempts.map_or(settings, |attempts| settings.attempts(attempts))
    }
}

pub(super) fn run(world: &mut World, situation: &Situation, load: Load) {
    let done = RefCell::new(BTreeSet::new());
    let fleet = Fleet::start(world, situation, async move |instance| work(&instance, load, &done).await);
    world.processes(["shop"], async move |process| submit(process, load).await);
    fleet.measure(world);
}

async fn submit(process: Process, load: Load) -> Result {
    let atomix = process.atomix().await?;
    let jobs: DistributedTaskQueue<u32> = atomix.task_queue("/jobs", load.settings()).await?;
    let mut arrivals = interval(ARRIVALS / load.batches);
    for batch in 0..load.batches {
        arrivals.tick().await;
        let part_of =
            |all: u32| (all * batch).div_ceil(load.batches)..(all * (batch + 1)).div_ceil(load.batches);
        jobs.submit_all(repeat_n(BAD, part_of(load.bad).len()).chain(part_of(HEALTHY))).await?;
    }
    Ok(())
}

async fn work(instance: &Instance, load: Load, done: &RefCell<BTreeSet<u32>>) -> Result {
    let atomix = instance.process.client().end_with_session().connect(instance.process.servers()).await?;
    let jobs: DistributedTaskQueue<u32> = atomix.task_queue("/jobs", load.settings()).await?;
    let worker = jobs.worker().concurrency(load.concurrency as usize).run(async |task: u32, _| {
        instance.work(task == BAD, load.task_time).await?;
        if done.borrow_mut().insert(task) {
            mark(DONE);
        }
        Ok(())
    });
    let Err(error) = worker.await;
    panic!("the worker has ended: {error}")
}
