//! A workload for queues that uses only the operations of older clients. Clients submit, process, remove and
//! revive tasks.

use std::time::Duration;

use atomix_collections::queue::op::Submit;
use atomix_collections::queue::{Queue, QueueSettings};
use atomix_collections::{DistributedQueue, DistributedTaskQueue};
use atomix_resource::encoding::encode_value;
use atomix_resource::grant::Requests;
use atomix_resource::{Handle, ResourceError, ResourceHandle, Sharing};

use super::{PLAIN_QUEUE, Pass, QUEUE, Stop, User};
use crate::sim::checks::{Failure, Invariant};

/// Number of operations before a client opens the queue again.
pub(super) const ROUNDS: usize = 10;
/// Number of attempts after which a task is dead.
pub(super) const ATTEMPTS: u32 = 2;
/// Capacity of the queue.
pub(super) const CAPACITY: u64 = 20;

impl User {
    /// Returns the limits of both queues. All clients must use the same.
    pub(super) fn queue_settings(&self) -> QueueSettings {
        let patience = Duration::from_micros(4 * self.settings.demand.hold);
        QueueSettings::default().attempts(ATTEMPTS).capacity(CAPACITY).patience(patience)
    }

    /// Opens a task queue without any operation, so that it stays a plain queue if it is one.
    async fn open_as_released(&self, path: &str) -> Result<Handle<Queue>, ResourceError> {
        Handle::open(&self.session, path, &Some(self.queue_settings()), Sharing::Shared).await
    }

    /// Submits and processes tasks. No task is completed twice, and removed tasks are not completed.
    pub(super) async fn toil(&mut self) -> Pass {
        let path = if self.random.chance(0.3) { QUEUE } else { PLAIN_QUEUE };
        let handle = self.open_as_released(path).await?;
        let requests = Requests::new(handle.clone());
        let tasks = DistributedTaskQueue::from_handle(handle);
        let queue = DistributedQueue::<u64>::open(&self.session, path).await?;
        let watched = if self.random.chance(0.3) { queue.watch().await.ok() } else { None };
        for _ in 0..ROUNDS {
            self.think().await?;
            let restores = self.results.lock().restores;
            let mut ended = None;
            match self.random.below(8) {
                0 | 1 => drop(tasks.submit(&self.random.next()).await),
                2 => {
                    let value = encode_value(&self.random.next()).expect("a number can be encoded");
                    self.briefly(requests.pass(&Submit { value }, None)).await;
                }
                3 | 4 => ended = self.tidy(&tasks, &queue).await,
                _ => ended = self.do_one(&queue).await?,
            }
            if let Some(task) = ended.filter(|_| self.results.lock().restores == restores) {
                self.check_unique(path, task)?;
                let has_stayed = queue.contains(&task).await? && self.results.lock().restores == restores;
                check!(
                    Invariant::ResourceGuarantees,
                    !has_stayed,
                    "task {task} has left {path}, and is still there"
                )?;
            }
        }
        let Some(mut changes) = watched else { return Ok(()) };
        for _ in 0..ROUNDS {
            self.briefly(changes.next()).await.ok_or(Stop::Failed)??;
        }
        Ok(())
    }

    /// Processes a task. Returns it if it is done.
    async fn do_one(&mut self, queue: &DistributedQueue<u64>) -> Result<Option<u64>, Failure> {
        let patience = Duration::from_micros(self.patience().min(self.settings.demand.wait));
        let Ok(Some(task)) = queue.take_for(patience).await else { return Ok(None) };
        let number = *task;
        let attempts = task.attempts();
        check!(
            Invariant::ResourceGuarantees,
            attempts <= ATTEMPTS,
            "task {number} was handed out {attempts} times"
        )?;
        self.work_until(task.lost()).await;
        if self.random.chance(0.2) {
            // The patience of the queue ends meanwhile.
            self.sleep(5 * self.settings.demand.hold).await;
        }
        if self.random.chance(0.4) {
            let _ = task.fail().await;
            return Ok(None);
        }
        Ok((self.random.chance(0.9) && matches!(task.done().await, Ok(true))).then_some(number))
    }

    /// Removes, counts or revives tasks. Returns a task that is certainly removed.
    async fn tidy(
        &mut self,
        tasks: &DistributedTaskQueue<u64>,
        queue: &DistributedQueue<u64>,
    ) -> Option<u64> {
        match self.random.below(8) {
            0 => return queue.pop().await.ok()?,
            1 => {
                let first = queue.peek().await.ok()??;
                let removed = queue.contains(&first).await.ok()? && queue.remove(&first).await.ok()?;
                return removed.then_some(first);
            }
            2 => drop(queue.clear().await),
            3 => drop(queue.len().await),
            _ => {
                let dead = tasks.dead().await.ok()?.into_iter().next()?;
                if self.random.chance(0.5) {
                    let _ = tasks.revive(dead.id).await;
                } else if tasks.discard(dead.id).await.ok()? {
                    return dead.task.ok();
                }
            }
        }
        None
    }
}
