//! The two releases of the service, and the rolling deployment.

use std::time::Duration;

use atomix::{DistributedTaskQueue, QueueSettings};
use atomix_programs::PROGRAMS;
use atomix_sim::{World, mark, now};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::handler::Service;
use super::ledger::Ledger;
use super::{submitter, workers};
use crate::data::program::{Program, Step};

pub(super) const QUEUE: &str = "/jobs";

pub(super) const OLD_ATTEMPTS: u32 = 3;
/// A task keeps five errors, so it has one for each of its attempts.
pub(super) const NEW_ATTEMPTS: u32 = 4;
/// The least patience of any release.
pub(super) const MIN_PATIENCE: Duration = Duration::from_millis(600);
/// The least time limit.
pub(super) const MIN_TIME_LIMIT: Duration = Duration::from_secs(2);
/// The least first backoff. Neither release limits its growth within the attempts of a task.
pub(super) const MIN_BACKOFF: Duration = Duration::from_millis(100);

pub(super) fn new_settings() -> QueueSettings {
    let settings = QueueSettings::default().attempts(NEW_ATTEMPTS).patience(Duration::from_millis(800));
    settings.backoff(2 * MIN_BACKOFF, Duration::from_secs(2)).time_limit(Duration::from_millis(2_500))
}

/// A task of the old release, with its serial number.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum OldJob {
    Mail(i64),
}

/// A task of the new release.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Job {
    Mail(i64),
    Report(i64),
}

impl Job {
    pub(super) fn serial(self) -> i64 {
        let (Job::Mail(serial) | Job::Report(serial)) = self;
        serial
    }
}

impl From<OldJob> for Job {
    fn from(OldJob::Mail(serial): OldJob) -> Self {
        Job::Mail(serial)
    }
}

/// The type as which the workers of a release decode tasks.
pub(super) trait Decoded: Copy + Serialize + DeserializeOwned + Into<Job> {}

impl Decoded for OldJob {}
impl Decoded for Job {}

/// The plan of a deployment.
pub(super) struct Rollout {
    old_settings: QueueSettings,
    /// The times at which the machines get the new release. All are within the time of the faults.
    upgrades: [Duration; PROGRAMS.len()],
}

impl Rollout {
    pub(super) fn draw(world: &mut World) -> Self {
        // Only an attempt that may last longer than a session can end with its session.
        let long = Duration::from_secs(9);
        let (patience, limit) =
            if world.random(0..3) == 0 { (long, long) } else { (MIN_PATIENCE, MIN_TIME_LIMIT) };
        let settings = QueueSettings::default().attempts(OLD_ATTEMPTS).patience(patience).time_limit(limit);
        let mut time = Duration::from_secs(2);
        let upgrades = PROGRAMS.map(|_| {
            time += Duration::from_millis(world.random(1_000..4_000));
            time
        });
        Rollout { old_settings: settings.backoff(MIN_BACKOFF, Duration::from_secs(1)), upgrades }
    }

    /// Runs the old release until its time is over, and then the new one.
    pub(super) async fn serve(&self, program: &Program, ledger: &Ledger) -> Step {
        let machine = PROGRAMS.iter().position(|name| *name == program.process.name()).expect("a program");
        let atomix = &program.atomix;
        let upgrade = self.upgrades[machine];
        if now() < upgrade {
            let _release = ledger.old_release();
            let old = atomix.task_queue::<OldJob>(QUEUE, self.old_settings).await?;
            Box::pin(run(&Service::open(program, ledger, Some(upgrade)).await?, &old)).await?;
        }
        let service = Service::open(program, ledger, None).await?;
        // An old release that opens the empty queue may bring its settings back.
        let is_final = self.upgrades.iter().all(|upgrade| *upgrade <= now()) && !ledger.has_old_release();
        service.tasks.configure(new_settings()).await?;
        mark("release.configured");
        ledger.has_new_settings.update(|has| has || is_final);
        Box::pin(run(&service, &service.tasks)).await
    }
}

/// Submits and does tasks until the release ends. The workers decode them as `J`.
async fn run<J: Decoded>(service: &Service<'_>, queue: &DistributedTaskQueue<J>) -> Step {
    let submitting = async {
        tokio::select! {
            end = service.program.repeat(async || submitter::step(service).await) => end,
            () = until(service.end) => Ok(()),
        }
    };
    tokio::try_join!(submitting, workers::pool(service, queue), workers::single(service, queue))?;
    Ok(())
}

/// Waits until a true time, whatever the speed of this machine's clock. Without a time, it waits for ever.
pub(super) async fn until(time: Option<Duration>) {
    let Some(time) = time else { return std::future::pending().await };
    while now() < time {
        sleep(time - now()).await;
    }
}
