//! Workload of a task queue. Clients submit, process, remove and revive tasks.

use std::time::Duration;

use atomix_collections::queue::QueueSettings;
use atomix_collections::{DistributedQueue, DistributedTaskQueue};

use super::super::check::Broken;
use super::{Pass, QUEUE, Stop, User};

/// Number of operations before a client opens the queue again.
const ROUNDS: usize = 10;
/// Number of attempts after which a task is dead.
const ATTEMPTS: u32 = 2;
/// Capacity of the queue.
const CAPACITY: u64 = 20;

impl User {
    /// Submits and processes tasks. No task is completed twice, and removed tasks are not completed.
    pub(super) async fn toil(&mut self) -> Pass {
        // All clients must use the same settings.
        let patience = Duration::from_micros(4 * self.settings.demand.hold);
        let settings = QueueSettings::default().attempts(ATTEMPTS).capacity(CAPACITY).patience(patience);
        let tasks = DistributedTaskQueue::<u64>::open(&self.session, QUEUE, settings).await;
        let queue = DistributedQueue::<u64>::open(&self.session, QUEUE).await;
        let (tasks, queue) = (tasks?, queue?);
        let watched = if self.random.chance(0.3) { queue.watch().await.ok() } else { None };
        for _ in 0..ROUNDS {
            self.think().await?;
            let (restores, mut ended) = (self.meetings.lock().restores, None);
            match self.random.below(8) {
                0 | 1 => drop(tasks.submit(&self.random.next()).await),
                2 => {
                    let task = self.random.next();
                    self.briefly(tasks.submit_and_wait(&task)).await;
                }
                3 | 4 => ended = self.tidy(&tasks, &queue).await,
                _ => ended = self.do_one(&queue).await?,
            }
            if let Some(task) = ended.filter(|_| self.meetings.lock().restores == restores) {
                self.check_unique(QUEUE, task)?;
            }
        }
        let Some(mut changes) = watched else { return Ok(()) };
        for _ in 0..ROUNDS {
            self.briefly(changes.next()).await.ok_or(Stop::Failed)??;
        }
        Ok(())
    }

    /// Processes a task. Returns it if it is done.
    async fn do_one(&mut self, queue: &DistributedQueue<u64>) -> Result<Option<u64>, Broken> {
        let patience = Duration::from_micros(self.patience().min(self.settings.demand.wait));
        let Ok(Some(task)) = queue.take_for(patience).await else { return Ok(None) };
        let (number, attempts) = (*task, task.attempts());
        check!("I12", attempts <= ATTEMPTS, "task {number} was handed out {attempts} times")?;
        self.work_until(task.lost()).await;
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
