//! A workload for membership groups. Members join, leave, and run tasks for each other.

use std::future::ready;
use std::time::Duration;

use atomix_coordination::group::{Task, Tasks};
use atomix_coordination::{DistributedMembershipGroup, GroupError};
use serde::{Deserialize, Serialize};

use super::{GROUP, Pass, User, before};
use crate::sim::checks::Invariant;

/// Number of tasks that a client sends before it opens the group again.
const ROUNDS: usize = 6;

/// A task with a unique number.
#[derive(Serialize, Deserialize)]
struct Unique(u64);

impl Task for Unique {
    const NAME: &'static str = "unique";
    type Output = u64;
}

impl User {
    /// Joins with an id or without one, and runs tasks for a while.
    pub(super) async fn join(&mut self) -> Pass {
        let opened = DistributedMembershipGroup::<u64>::open(&self.session, GROUP).await;
        let data = self.random.below(9);
        let meetings = self.results.clone();
        let group = opened?.forget_after(Duration::from_micros(self.settings.demand.hold));
        let tasks = Tasks::new().on(move |Unique(task)| {
            *meetings.lock().runs.entry(task).or_default() += 1;
            ready(task)
        });
        let joined = match self.random.below(3) {
            0 => group.join_with(&data).await,
            id => group.join_as(&id.to_string(), &data).await,
        };
        let span = self.random.exponential(4 * self.settings.demand.hold);
        if joined.is_ok() && before(group.serve(tasks), self.sleep(span)).await.is_none() {
            let _ = group.set_data(&(data + 1)).await;
            let _ = if self.random.chance(0.5) { group.leave().await } else { group.remove("1").await };
        }
        Ok(())
    }

    /// Sends tasks to members. Each task runs at most once, and its caller learns the outcome.
    pub(super) async fn delegate(&mut self) -> Pass {
        let group = DistributedMembershipGroup::<u64>::open(&self.session, GROUP).await?;
        let members = group.view().await?;
        for _ in 0..ROUNDS {
            self.think().await?;
            let all = members.all()?;
            let task = self.random.next();
            let Some(member) = self.random.pick(&all.iter().collect::<Vec<_>>()) else { continue };
            let patience = self.patience();
            let delay = Duration::from_micros(self.random.below(self.settings.demand.wait));
            let called = self.session.now();
            let end = async {
                match task % 4 {
                    0 => member.schedule(delay, &Unique(task)).await?.result().await,
                    1 => {
                        let cancelled = member.schedule(delay, &Unique(task)).await?.cancel().await;
                        Err(GroupError::Lost { may_have_run: cancelled != Ok(true) })
                    }
                    _ => member.execute(&Unique(task)).await,
                }
            };
            let end = before(end, self.sleep(patience)).await;
            let runs = self.results.lock().runs.get(&task).copied().unwrap_or(0);
            let fits = match &end {
                Some(Ok(_)) => runs == 1,
                Some(Err(error)) if error.is_not_done() => runs == 0,
                _ => runs <= 1,
            };
            check!(
                Invariant::ResourceGuarantees,
                fits,
                "task {task} ran {runs} times, and its caller was told {end:?}"
            )?;
            if task.is_multiple_of(4) && runs > 0 {
                self.check_not_early("the delay of a task", delay, called)?;
            }
        }
        Ok(())
    }
}
