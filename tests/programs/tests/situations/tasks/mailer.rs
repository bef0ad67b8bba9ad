use std::io;
use std::time::Duration;

use atomix::queue::{Failure, Schedule};
use atomix::{Atomix, Error, QueueSettings};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(crate) enum Job {
    Mail { to: String },
    Digest,
}

/// Each instance of the service runs this until `stop` resolves, as `tokio::signal::ctrl_c()` does.
pub(crate) async fn serve(
    atomix: &Atomix,
    send: impl AsyncFn(&str) -> io::Result<()>,
    stop: impl Future,
) -> Result<(), Error> {
    let minute = Duration::from_secs(60);
    let settings = QueueSettings::default().attempts(10).backoff(minute / 12, 60 * minute).time_limit(minute);
    let jobs = atomix.task_queue::<Job>("/mails", settings).await?;

    let nightly = Schedule::cron("30 2 * * *", "Europe/Berlin")?;
    let handler = async |job, _attempt| match job {
        Job::Mail { to } if !to.contains('@') => Err(Failure::permanent("this is no address")),
        Job::Mail { to } => Ok(send(&to).await?), // after an error, the job waits and runs again
        Job::Digest => Ok(send("team@example.org").await?),
    };
    tokio::select! {
        Err(error) = jobs.schedule("digest", nightly, &Job::Digest) => Err(error.into()),
        stopped = jobs.worker().concurrency(16).run_until(stop, handler) => Ok(stopped?),
    }
}
