//! The queue's implementations of [`Hooks`](atomix_resource::Hooks), which support quotas, fencing, metrics
//! and conflict prediction.

use std::time::Duration;

use atomix_resource::fencing::FenceRefusal;
use atomix_resource::footprint::{Keys, KeysRead, KeysWritten, Precondition};
use atomix_resource::grant::{Refusal, Verdict};
use atomix_resource::{
    Bytes, Caller, ClusterTime, Context, Index, Measure, Operation, QueueGauges, Sequence, SessionId,
    SizeChange, StateSize,
};

use super::results::{KEPT_BYTES, KEPT_MEMORY};
use super::task::{TASK_BYTES, Task};
use super::worklog::WORKLOG_MEMORY;
use super::{Queue, decide, of_session};
use crate::queue::op::{self, Reader, Unwatch, Watch};
use crate::queue::settings::QueueSettings;

/// The memory of the root nodes of a queue's maps and indexes, which remain allocated after the queue is
/// drained.
const NODES_MEMORY: usize = 6 << 10;
/// The memory of a schedule whose name and description have the maximum length.
const SCHEDULE_MEMORY: usize = 3 * op::NAME_BYTES + 1_024;

impl Queue {
    pub(super) fn state_size(&self) -> StateSize {
        let bytes = self.waiting.bytes() + self.in_hand.bytes() + self.dead.bytes() + self.results.bytes();
        let requests =
            self.grants.len() + self.takers.len() + self.watchers.len() + self.extension.schedules.len();
        let tasks = self.waiting.memory() + self.in_hand.memory() + self.dead.memory();
        let records = self.origins.memory() + self.outcomes.memory() + self.results.memory();
        let memory = NODES_MEMORY + tasks + self.extension.schedules.len() * SCHEDULE_MEMORY + records;
        StateSize::new(self.len(), bytes).with_memory(memory).with_requests(requests)
    }

    /// Returns whether the queue must be kept even if no session has it open.
    pub(super) fn survives_sessions(&self) -> bool {
        let has_own_settings = self.is_extended() && self.settings != QueueSettings::default();
        let keeps_settings = self.extension.is_configured || has_own_settings || self.pacing.is_paused;
        let keeps_records = !self.extension.schedules.is_empty() || self.has_imported();
        let keeps_policy = self.policy != op::Policy::default() || self.undos.has_handler;
        let keeps_outcomes = !self.outcomes.is_empty() || !self.results.kept().is_empty();
        self.len() > 0 || keeps_settings || keeps_policy || keeps_records || keeps_outcomes
    }

    /// Returns whether a command would leave the queue paused, configured or with non-default settings. Such
    /// a queue is kept even when it is unused.
    fn gets_settings(&self, command: u16, body: &Bytes) -> bool {
        let is_own = |settings: QueueSettings| settings != QueueSettings::default();
        match command {
            op::Declare::NUMBER => {
                let wanted = postcard::from_bytes::<op::Declare>(body).ok().and_then(|it| it.settings);
                is_own(self.settings) || wanted.is_some_and(|wanted| is_own(wanted.into()))
            }
            op::Agree::NUMBER => {
                is_own(self.settings)
                    || postcard::from_bytes::<op::Agree>(body).is_ok_and(|it| is_own(it.settings.into()))
            }
            op::Pause::NUMBER => postcard::from_bytes::<op::Pause>(body).is_ok_and(|it| it.is_paused),
            op::ClaimWith::NUMBER => postcard::from_bytes::<op::ClaimWith>(body).is_ok_and(|it| it.undoes),
            op::SetUndoHandler::NUMBER => {
                postcard::from_bytes::<op::SetUndoHandler>(body).is_ok_and(|it| it.is_on)
            }
            op::PauseFor::NUMBER | op::Reconfigure::NUMBER | op::Adjust::NUMBER => true,
            _ => false,
        }
    }

    pub(super) fn keys_read(query: u16, _: &Bytes, reply: Option<&[u8]>) -> Option<KeysRead> {
        match query {
            // Appending an item doesn't change the first item of a nonempty queue.
            op::Peek::NUMBER => Some(KeysRead::presence(Keys::ONLY).with_reply(reply)),
            op::Inspect::NUMBER => {
                let inspection = reply.and_then(|reply| postcard::from_bytes::<op::Inspection>(reply).ok());
                let is_present = inspection.map(|inspection| inspection.ready > 0);
                Some(KeysRead { is_present, ..KeysRead::entries(Keys::ONLY) })
            }
            _ => None,
        }
    }

    pub(super) fn keys_written(command: u16, body: &Bytes) -> KeysWritten {
        let is_plain = |task: &op::NewTask| task.priority == 0 && task.delay_ms == 0 && task.key.is_none();
        let appends =
            || postcard::from_bytes::<op::Enqueue>(body).is_ok_and(|added| added.tasks.iter().all(is_plain));
        match command {
            // By default, a command that needs only read permission is assumed to write nothing. For a queue,
            // that holds only for `Watch` and `Unwatch`. `Done`, `Fail` and `Leave` also need only read
            // permission, but they remove or return an item.
            Watch::NUMBER | Unwatch::NUMBER | op::AwaitOutcome::NUMBER => KeysWritten::Nothing,
            op::Pop::NUMBER => KeysWritten::Removes(Keys::ONLY, Precondition::Always),
            op::Push::NUMBER => KeysWritten::Sets(Keys::ONLY, Precondition::Always),
            op::Enqueue::NUMBER if appends() => KeysWritten::Sets(Keys::ONLY, Precondition::Always),
            _ => KeysWritten::Unknown,
        }
    }

    pub(super) fn judge_token(&self, token: Index) -> Option<Result<(), FenceRefusal>> {
        let greatest = self.extension.last_number?;
        Some(if self.tokens.contains_key(&token) {
            Ok(())
        } else if token <= greatest {
            Err(FenceRefusal::OutOfDate { token, greatest })
        } else {
            Err(FenceRefusal::NotAToken)
        })
    }

    pub(super) fn session_closes(&mut self, session: SessionId) {
        if self.is_extended() && !of_session(&self.grants, session).is_empty() {
            self.extension.closed.insert(session, ());
        }
    }

    pub(super) fn gauges(&self, now: ClusterTime) -> Option<QueueGauges> {
        let [waiting, running, dead] = self.lengths();
        let counts = [self.tally.completed, self.tally.failed, self.tally.dead_lettered, self.tally.canceled];
        Some(QueueGauges { waiting, longest_wait: self.waiting.longest_wait(now), running, dead, counts })
    }

    pub(super) fn completed_request(command: u16, body: &Bytes) -> Option<Sequence> {
        match command {
            op::Done::NUMBER => Some(postcard::from_bytes::<op::Done>(body).ok()?.request),
            op::Complete::NUMBER => Some(postcard::from_bytes::<op::Complete>(body).ok()?.request),
            _ => None,
        }
    }

    /// Returns whether a command completes a task without a result, which a full quota must not prevent.
    pub(super) fn is_removal(command: u16, body: &Bytes) -> bool {
        command == op::Complete::NUMBER
            && postcard::from_bytes::<op::Complete>(body).is_ok_and(|it| it.result.is_err())
    }

    pub(super) fn before_time_skip(&mut self, cx: &mut Context<'_>, by: Duration) {
        // These workers belong to the old cluster. If they got the tasks that are about to become due, each
        // of those tasks would lose an attempt without running.
        for taker in Vec::from_iter(self.takers.commands()) {
            self.takers.leave(cx, taker);
            self.end_claim(cx, taker);
            decide(cx, taker, Verdict::Refused(Refusal::TimedOut));
        }
        for owner in Vec::from_iter(self.grants.keys().copied()) {
            if let Some(left) = self.late.remaining(&owner, cx.time()) {
                self.late.set(cx, owner, left.saturating_add(by));
            }
            if let Some(grant) = self.grants.get_mut(&owner) {
                grant.postpone_limit(by);
            }
        }
    }

    pub(super) fn size_change(
        &self,
        measure: Measure,
        caller: Caller,
        command: u16,
        body: &Bytes,
    ) -> Option<SizeChange> {
        if measure == Measure::Memory && !self.survives_sessions() && self.gets_settings(command, body) {
            return Some(SizeChange::adding(NODES_MEMORY));
        }
        let id = match command {
            op::Done::NUMBER | op::Complete::NUMBER => {
                self.grants.get(&Caller { sequence: Self::completed_request(command, body)?, ..caller })?.task
            }
            op::Pop::NUMBER => self.waiting.next(Reader::ANY, ClusterTime(u64::MAX))?,
            op::Cancel::NUMBER => {
                let id = self.select(&postcard::from_bytes::<op::Cancel>(body).ok()?.task);
                id.filter(|id| self.waiting.tasks().contains_key(id))?
            }
            op::Enqueue::NUMBER => {
                let tasks = postcard::from_bytes::<op::Enqueue>(body).ok()?.tasks;
                return Some(added(measure, tasks.into_iter().map(|task| (task, op::Extras::default()))));
            }
            op::Add::NUMBER => {
                return Some(added(measure, postcard::from_bytes::<op::Add>(body).ok()?.tasks.into_iter()));
            }
            op::AddTracked::NUMBER => {
                let op::AddTracked { task, extras } = postcard::from_bytes(body).ok()?;
                return Some(added(measure, std::iter::once((task, extras))));
            }
            op::AddKept::NUMBER => {
                let tasks = postcard::from_bytes::<op::AddKept>(body).ok()?.tasks;
                let worklogs = if measure == Measure::Memory { tasks.len() * WORKLOG_MEMORY } else { 0 };
                let tasks = added(measure, tasks.into_iter().map(|(task, _)| task));
                return Some(SizeChange::adding(tasks.after + worklogs));
            }
            op::BeginStep::NUMBER => return Some(self.growth_by_step(&postcard::from_bytes(body).ok()?)),
            _ => return None,
        };
        let task = self.in_hand.get(&id).or_else(|| self.waiting.tasks().get(&id))?;
        let (before, overhead) = match measure {
            Measure::Bytes => (task.stored_bytes(), KEPT_BYTES),
            Measure::Memory => (task.memory(), KEPT_MEMORY),
        };
        let is_kept = command == op::Complete::NUMBER && self.keep_ms(task) > 0;
        let result = is_kept.then(|| postcard::from_bytes::<op::Complete>(body).ok()?.result.ok()).flatten();
        let after = result.map_or(0, |value| value.len() + overhead);
        Some(SizeChange { key: id.0.to_le_bytes().to_vec().into(), before, after })
    }
}

fn added(measure: Measure, tasks: impl Iterator<Item = (op::NewTask, op::Extras)>) -> SizeChange {
    let bytes = |(task, extras): (op::NewTask, op::Extras)| match measure {
        Measure::Bytes => {
            task.value.len() + task.key.as_ref().map_or(0, String::len) + extras.bytes() + TASK_BYTES
        }
        Measure::Memory => Task::new(task, extras, None, ClusterTime::ZERO).memory(),
    };
    SizeChange::adding(tasks.map(bytes).sum())
}
