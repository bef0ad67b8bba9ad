//! The loop of a worker: it takes a task, runs the program's handler, and reports the result.

use std::convert::Infallible;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, Location, catch_unwind};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use atomix_resource::grant::{Denied, Refusal, Wait};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::QueueError;
use super::handle::{DistributedQueue, read};
use super::op::Returned;
use super::taken::Lease;

/// When a task has failed this often, its worker pauses after each further attempt. Otherwise one bad task would fill the log.
const QUICK_ATTEMPTS: u32 = 10;
const PAUSE: Duration = Duration::from_secs(1);

/// Does tasks until the queue or the client has ended. `location` is the program's call.
pub(super) async fn work<T: Serialize + DeserializeOwned, E>(
    queue: &DistributedQueue<T>,
    location: &'static Location<'static>,
    mut handler: impl AsyncFnMut(T) -> Result<(), E>,
) -> Result<Infallible, QueueError> {
    loop {
        let (lease, task) = next_task(queue, location).await?;
        let attempt = async {
            let Ok(task) = read(&task) else { return Err(Returned::Unreadable) };
            handler(task).await.map_err(|_| Returned::Failed)
        };
        // If the session has ended, its tasks are handed out again.
        // The loss drops the handler, whose destructors may panic too.
        let Some(Ok(result)) = unless_panic(lease.hold.run(unless_panic(attempt))).await else { continue };
        let result = result.unwrap_or(Err(Returned::Failed));
        let pauses = result.is_err() && lease.attempts >= QUICK_ATTEMPTS;
        // After an error, the next request shows whether the client can go on.
        let _ = match result {
            Ok(()) => lease.done().await.map(drop),
            Err(because) => lease.give_back(because).await,
        };
        if pauses {
            pause(queue).await;
        }
    }
}

/// Requests a task until there is one, or until no request can succeed any more.
async fn next_task<T: Serialize + DeserializeOwned>(
    queue: &DistributedQueue<T>,
    location: &'static Location<'static>,
) -> Result<(Lease, Bytes), QueueError> {
    loop {
        let denied = match queue.request(location, Wait::Forever, None).await {
            Ok(taken) => return Ok(taken),
            Err(denied) => denied,
        };
        if queue.queue.recover_from(&denied).await {
            continue;
        }
        let passes = match &denied {
            Denied::Refused(refusal) => *refusal == Refusal::QueueFull,
            // The request has missed its time limit, and was withdrawn.
            Denied::Resource(error) => {
                error.is_unknown() && !queue.queue.handle().session().state().is_final()
            }
        };
        if !passes {
            return Err(denied.into());
        }
        pause(queue).await;
    }
}

async fn pause<T>(queue: &DistributedQueue<T>) {
    let session = queue.queue.handle().session();
    session.sleep_until(session.now() + PAUSE).await;
}

/// Returns the output of a future, or `None` if it panics. The panic hook has reported that already.
async fn unless_panic<F: Future>(future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    poll_fn(|cx| {
        catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx).map(Some))).unwrap_or(Poll::Ready(None))
    })
    .await
}
