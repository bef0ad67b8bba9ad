use std::io;
use std::time::Duration;

use atomix::queue::{Failure, Schedule};
use atomix::{Atomix, Error, QueueSettings};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(crate) enum Job {
    Mail { to: String, text: String },
    Digest,
}

/// Each instance of the service runs this until `stop` resolves, as `tokio::signal::ctrl_c()` does.
pub(crate) async fn serve<F: Future<Output = io::Result<()>> + Send>(
    atomix: &Atomix,
    send: impl FnOnce(String, String) -> F + Clone + Send + Sync + 'static,
    stop: impl Future,
) -> Result<(), Error> {
    let second = Duration::from_secs(1);
    let retries = QueueSettings::default().attempts(10).backoff(5 * second, 3_600 * second);
    let settings = retries.time_limit(60 * second).rate_limit(5, second);
    let jobs = atomix.task_queue::<Job>("/mails", settings).await?;

    let nightly = Schedule::cron("30 2 * * *", "Europe/Berlin")?;
    let handler = move |job, _attempt| async move {
        match job {
            Job::Mail { to, .. } if !to.contains('@') => Err(Failure::permanent("this is no address")),
            Job::Mail { to, text } => Ok(send(to, text).await?), // after an error, the job runs again
            Job::Digest => Ok(send("team@example.org".into(), "the digest".into()).await?),
        }
    };
    tokio::select! {
        Err(error) = jobs.schedule("digest", nightly, &Job::Digest) => Err(error.into()),
        stopped = jobs.worker().concurrency(16).run_spawned_until(stop, handler) => Ok(stopped?),
    }
}
