//! The operations of task queues. Each command extends the queue.

use std::collections::BTreeSet;
use std::time::Duration;

use atomix_resource::grant::Verdict;
use atomix_resource::{Answer, Apply, Caller, ClusterTime, CommandContext, Context, Index, QueryContext};
use imbl::OrdMap;

use super::Queue;
use super::items::page;
use super::task::Task;
use crate::queue::op::{
    AllSettings, BATCH_TASKS, Cancel, Claim, Configure, Count, Declare, Enqueue, Extend, Fail, Find, Given,
    List, NAME_BYTES, NewTask, Overview, Rejected, Retry, Returned, Selector, Submitted, Summary, Survey,
    TaskCounts, TaskState,
};
use crate::queue::settings::QueueSettings;

impl Queue {
    /// Adds all tasks whose keys are free, or none.
    pub(super) fn enqueue(
        &mut self,
        cx: &mut Context<'_>,
        tasks: Vec<NewTask>,
        tick: Option<u64>,
    ) -> Result<Vec<Submitted>, Rejected> {
        if tasks.len() > BATCH_TASKS {
            return Err(Rejected::TooManyTasks);
        }
        let keys = || tasks.iter().filter_map(|task| task.key.as_deref());
        if keys().any(|key| key.len() > NAME_BYTES) {
            return Err(Rejected::NameTooLong);
        }
        let new_keys: BTreeSet<&str> = keys().filter(|key| !self.keys.contains_key(*key)).collect();
        let without_key = tasks.len() - keys().count();
        let new = without_key + new_keys.len();
        if new > 0 && !self.has_room_for(new) {
            return Err(Rejected::Full);
        }
        let add = |task: NewTask| match task.key.as_ref().and_then(|key| self.keys.get(key)) {
            Some(id) => Submitted { id: *id, is_new: false },
            None => Submitted { id: self.add(cx, Task::new(task, tick, cx.time())), is_new: true },
        };
        let submitted = tasks.into_iter().map(add).collect();
        self.serve(cx);
        Ok(submitted)
    }

    fn select(&self, task: &Selector) -> Option<Index> {
        match task {
            Selector::Id(id) => Some(*id),
            Selector::Key(key) => self.keys.get(key).copied(),
        }
    }

    fn tasks_in(&self, state: TaskState) -> &OrdMap<Index, Task> {
        match state {
            TaskState::Waiting => self.waiting.tasks(),
            TaskState::InHand => &self.in_hand,
            TaskState::Dead => &self.dead,
        }
    }

    fn summary(&self, now: ClusterTime, state: TaskState, id: Index, task: &Task) -> Summary {
        let since = |time: ClusterTime| now.0.saturating_sub(time.0);
        let lease = self.owners.get(&id).and_then(|owner| self.grants.get(owner)?.lease);
        let waits = state == TaskState::Waiting;
        Summary {
            id,
            state,
            item: task.item.clone(),
            age_ms: task.details.added.map(since),
            delay_ms: if waits { task.details.due.0.saturating_sub(now.0) } else { 0 },
            running_ms: lease.map(|lease| since(lease.since)),
            priority: task.details.priority,
            key: task.key().map(str::to_owned),
            tick: task.tick(),
            is_unreadable: waits && !task.decliners().is_empty(),
            errors: task.errors().iter().map(|(time, error)| (since(*time), error.clone())).collect(),
        }
    }
}

impl Apply<Declare> for Queue {
    fn apply(&mut self, _: &mut CommandContext<'_>, Declare { settings }: Declare) -> AllSettings {
        self.extend();
        if let Some(wanted) = settings.map(QueueSettings::from)
            && wanted.limits == self.settings.limits
            && !self.extension.is_timing_declared
        {
            self.settings = wanted;
            self.extension.is_timing_declared = true;
        }
        self.settings.into()
    }
}

impl Apply<Configure> for Queue {
    fn apply(&mut self, _: &mut CommandContext<'_>, Configure { settings }: Configure) {
        self.extend();
        self.settings = settings.into();
        self.extension.is_timing_declared = true;
        self.extension.is_configured = true;
    }
}

impl Apply<Enqueue> for Queue {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        Enqueue { tasks }: Enqueue,
    ) -> Result<Vec<Submitted>, Rejected> {
        self.extend();
        self.enqueue(cx, tasks, None)
    }
}

impl Apply<Claim> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Claim { wait, reader }: Claim) -> Verdict<Given> {
        self.extend();
        self.request(cx, wait, Some(reader))
    }
}

impl Apply<Extend> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Extend { request, by_ms }: Extend) -> bool {
        self.extend();
        let owner = Caller { sequence: request, ..cx.caller() };
        let owns = self.prolong(cx, owner, Duration::from_millis(by_ms));
        self.set_alarm(cx);
        owns
    }
}

impl Apply<Fail> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Fail { request, error, retry }: Fail) -> bool {
        self.extend();
        let owner = Caller { sequence: request, ..cx.caller() };
        let Some((id, mut task)) = self.take_from(cx, owner) else { return false };
        let reason = match retry {
            Retry::AfterBackoff | Retry::After(_) | Retry::Never => Returned::Failed,
            Retry::Postponed(_) => Returned::GivenBack,
            Retry::Unreadable(_) => Returned::Unreadable,
        };
        task.record(cx.time(), reason, error);
        self.retry(cx, id, task, retry);
        self.serve(cx);
        true
    }
}

impl Apply<Cancel> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Cancel { task }: Cancel) -> bool {
        self.extend();
        let Some(id) = self.select(&task) else { return false };
        self.remove_waiting(cx, id).is_some()
    }
}

impl Answer<Survey> for Queue {
    fn answer(&self, _: &QueryContext, _: Survey) -> Overview {
        Overview {
            settings: self.settings.into(),
            is_extended: self.is_extended(),
            is_timing_declared: self.extension.is_timing_declared,
            is_configured: self.extension.is_configured,
            tasks: self.lengths(),
        }
    }
}

impl Answer<Count> for Queue {
    fn answer(&self, cx: &QueryContext, _: Count) -> TaskCounts {
        let [waiting, in_hand, dead] = self.lengths();
        let (delayed, unreadable) = self.waiting.held_back(cx.time());
        let delayed = delayed as u64;
        let unreadable = unreadable as u64;
        TaskCounts { due: waiting - delayed - unreadable, delayed, unreadable, in_hand, dead }
    }
}

impl Answer<List> for Queue {
    fn answer(&self, cx: &QueryContext, List { state, after }: List) -> Vec<Summary> {
        page(self.tasks_in(state), after).map(|(id, task)| self.summary(cx.time(), state, id, task)).collect()
    }
}

impl Answer<Find> for Queue {
    fn answer(&self, cx: &QueryContext, Find { task }: Find) -> Option<Summary> {
        let id = self.select(&task)?;
        [TaskState::Waiting, TaskState::InHand, TaskState::Dead]
            .into_iter()
            .find_map(|state| Some(self.summary(cx.time(), state, id, self.tasks_in(state).get(&id)?)))
    }
}
