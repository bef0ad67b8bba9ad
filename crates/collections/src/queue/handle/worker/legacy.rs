//! The fallback that [`work`](crate::DistributedTaskQueue::work) uses for servers of version 0.1.1 or older.
//! It takes each task as an item of a plain queue.

use std::panic::Location;
use std::time::Duration;

use atomix_resource::grant::Wait;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::calling::{call_mut, unless_panic};
use super::claim::{persist, run_handler};
use crate::queue::error::QueueError;
use crate::queue::handle::{DistributedQueue, read};
use crate::queue::op::Returned;

/// Starting with this attempt at a task, the worker pauses after each failure. These servers have no backoff,
/// so one bad task would otherwise flood the log.
const QUICK_ATTEMPTS: u32 = 10;
const PAUSE: Duration = Duration::from_secs(1);

/// Waits for a task and runs one attempt at it. `location` identifies the application's call in logs and
/// errors.
pub(super) async fn attempt<T: Serialize + DeserializeOwned, E>(
    queue: &DistributedQueue<T>,
    location: &'static Location<'static>,
    handler: &mut impl AsyncFnMut(T) -> Result<(), E>,
) -> Result<(), QueueError> {
    let (lease, task) = persist(&queue.queue, || queue.request(location, Wait::Forever, None)).await?;
    let attempt = async {
        let Ok(task) = read(&task) else { return Err(Returned::Unreadable) };
        call_mut(handler, task).await.map_err(|_| Returned::Failed)
    };
    let Some(result) = run_handler(&lease.hold, unless_panic(attempt)).await else { return Ok(()) };
    let result = result.unwrap_or(Err(Returned::Failed));
    let pauses = result.is_err() && lease.attempts >= QUICK_ATTEMPTS;
    // A failed report can be ignored, because the next request also fails if the client can't continue.
    let _ = match result {
        Ok(()) => lease.done().await.map(drop),
        Err(because) => lease.give_back(because).await,
    };
    if pauses {
        let session = queue.queue.handle().session();
        session.sleep_until(session.now() + PAUSE).await;
    }
    Ok(())
}
