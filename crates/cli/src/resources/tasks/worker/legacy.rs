//! The fallback for `atomix tasks run` when a server runs version 0.1.1 or older, which has no task queues.
//! The task is taken as an item of a plain queue instead.

use atomix::Atomix;
use atomix::collections::DistributedQueue;
use atomix::resource::encoding::Any;

use super::attempt::{Attempts, undeliverable_reason, variables};
use crate::args::{Handler, WaitLimit};
use crate::exit::{Result, bail};
use crate::job::{self, Job};
use crate::output::text::shown;
use crate::signals::Signals;

/// Returns `true` if none of the flags require newer servers.
pub(super) fn suffices(handler: &Handler) -> bool {
    let Handler { stop_timeout, dead_on, retry_on, postpone_on, extend, keep_stderr, job: _ } = handler;
    let has_rules = !dead_on.is_empty() || !retry_on.is_empty() || !postpone_on.is_empty();
    !has_rules && !keep_stderr && stop_timeout.is_none() && extend.is_none()
}

/// Runs the command for one task. Returns the exit code.
pub(super) async fn run(
    atomix: &Atomix,
    attempts: &Attempts<'_>,
    wait: &WaitLimit,
    signals: &mut Signals,
) -> Result<u8> {
    let path = &attempts.at.path;
    let take = async {
        let queue: DistributedQueue<Any> = atomix.get(path).await?;
        Ok(match wait.limit() {
            Some(limit) => queue.take_for(limit).await?,
            None => Some(queue.take().await?),
        })
    };
    let Some(task) = signals.interrupt(take).await? else { bail!("{path} has no task") };
    let text = shown(&task, false);
    if let Some(misfit) = undeliverable_reason(&text, None) {
        task.fail().await?;
        let advice = "if it isn't listed by `atomix tasks dead` and no other worker can run it, stop all \
            workers and remove it with `atomix queue pop`, which deletes whichever task is first";
        bail!("the first task of {path} {misfit}; {advice}");
    }
    let environment = variables(text, task.attempts(), None, None);
    job::hold(task, &Job::new(attempts.at, &attempts.handler.job, attempts.grace, environment), signals).await
}
