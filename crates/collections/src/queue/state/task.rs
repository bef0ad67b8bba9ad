//! A single task, with its options and its history of failed attempts.

use std::sync::Arc;
use std::time::Duration;

use atomix_resource::{ClusterTime, Index, memory};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::worklog::{Step, Undo, Worklog, shorten};
use crate::queue::op::{
    AttemptEnd, Extras, Item, KEPT_ERRORS, NewTask, Outcome, Reader, Returned, TaskRecord, TaskState,
};
use crate::queue::settings::Timing;

/// The approximate size of a task in a snapshot, excluding its value and strings.
pub(super) const TASK_BYTES: usize = 24;
/// The fixed memory overhead of a task, which covers its entries in the task map and in the indexes of
/// waiting tasks.
const TASK_MEMORY: usize = memory::item::<(Index, Task)>() + 192 + memory::SHARED_BYTES;
/// The memory of one index entry for a task's delay, key or group.
const INDEX_MEMORY: usize = 128;

/// An item, along with the details that the queue tracks once its task queue features are enabled.
#[derive(Clone, Debug)]
pub(super) struct Task {
    pub(super) item: Item,
    pub(super) details: Details,
}

/// The parts of a task that version 0.1.1 doesn't store. An item that was added before the queue's task queue
/// features were enabled starts with the default values.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Details {
    pub(super) added: Option<ClusterTime>,
    /// The time when the task becomes due. Tasks with the same priority are sorted by this time.
    pub(super) due: ClusterTime,
    pub(super) priority: i8,
    rare: Option<Box<RareDetails>>,
}

/// The details that most tasks don't have. They are boxed to keep other tasks small.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct RareDetails {
    key: Option<String>,
    tick: Option<u64>,
    /// The most recent errors, oldest first, each with the time at which it occurred.
    errors: Vec<(ClusterTime, AttemptEnd)>,
    decliners: Decliners,
    /// The number of consecutive deliveries in which the worker couldn't decode the task.
    declines: u32,
    /// The number of times a worker was dropped or its client was closed while it had the task.
    interruptions: u32,
    /// Snapshots store this field separately, so that the other details keep the format of version 0.1.2.
    #[serde(skip)]
    additions: Option<Box<Additions>>,
    /// Snapshots also store this field separately. It is shared, because changing one task in a map copies
    /// its neighbors.
    #[serde(skip)]
    worklog: Option<Arc<Worklog>>,
}

/// The parts of a task that versions before 0.1.3 don't store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Additions {
    pub(super) extras: Extras,
    /// Whether the task is waiting for another task in its group to finish.
    pub(super) is_behind: bool,
    /// The time when the task reached the front of its group, and a number that breaks ties with other groups
    /// in the same millisecond.
    pub(super) turn: (ClusterTime, Index),
    /// The task with the same key that must finish before this one can run.
    pub(super) predecessor: Option<Index>,
    /// The number of the most recent attempt that is known to have ended because of a lost session rather
    /// than a crash.
    pub(super) survived: Option<u32>,
}

/// The workers' task types that couldn't decode a task, each identified by a `Reader`. Unused slots contain
/// [`Reader::ANY`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Decliners([Reader; 3]);

impl Decliners {
    pub(super) fn is_empty(self) -> bool {
        self == Decliners::default()
    }

    /// Returns whether a worker whose task type is `reader` may receive the task before it is due. This is
    /// allowed if the task is waiting only because other types couldn't decode it.
    ///
    /// Once all slots are used, additional failures can't be recorded. Only `Reader::ANY`, which has never
    /// failed to decode a task, is then accepted.
    pub(super) fn accepts_reader(self, reader: Reader) -> bool {
        let is_full = !self.0.contains(&Reader::ANY);
        !self.is_empty() && (reader == Reader::ANY || !is_full && !self.0.contains(&reader))
    }

    /// Returns whether a worker whose task type is `reader` may be able to decode the task.
    pub(super) fn may_be_read_by(self, reader: Reader) -> bool {
        self.is_empty() || self.accepts_reader(reader)
    }

    fn add(&mut self, reader: Reader) {
        if let Some(place) = self.0.iter_mut().find(|place| [reader, Reader::ANY].contains(place)) {
            *place = reader;
        }
    }
}

impl Task {
    /// Creates a task without options. `now` is `None` if the queue's task queue features aren't enabled.
    pub(super) fn plain(value: Bytes, now: Option<ClusterTime>) -> Self {
        let details = Details { added: now, due: now.unwrap_or_default(), ..Details::default() };
        Task { item: Item { value, attempts: 0, returned: None }, details }
    }

    pub(super) fn new(new: NewTask, extras: Extras, tick: Option<u64>, now: ClusterTime) -> Self {
        let mut task = Task::plain(new.value, Some(now));
        task.details.due = now.plus(Duration::from_millis(new.delay_ms));
        task.details.priority = new.priority;
        if new.key.is_some() || tick.is_some() {
            *task.rare() = RareDetails { key: new.key, tick, ..RareDetails::default() };
        }
        if extras.bytes() > 0 || extras.group.is_some() {
            task.additions_mut().extras = Extras { is_rerun: false, ..extras };
        }
        task
    }

    /// Creates a task from an exported record. The due time is relative to `now`, so the task is queued
    /// behind those with the same priority that are already due.
    pub(super) fn imported(record: TaskRecord, now: ClusterTime) -> Self {
        let before = |age_ms| ClusterTime(now.0.saturating_sub(age_ms));
        let mut task = Task::new(record.task, record.extras, record.tick, now);
        task.details.added = Some(before(record.age_ms));
        for (age_ms, AttemptEnd { attempt, reason, text }) in record.errors {
            task.item.attempts = attempt;
            task.record(before(age_ms), reason, text);
        }
        task.item.attempts = record.attempts;
        task.item.returned = record.returned;
        task
    }

    pub(super) fn exported(self, is_dead: bool, now: ClusterTime) -> TaskRecord {
        let age_ms = |time: ClusterTime| now.0.saturating_sub(time.0);
        let is_rerun = self.predecessor().is_some();
        TaskRecord {
            extras: Extras { is_rerun, ..self.extras().cloned().unwrap_or_default() },
            is_dead,
            attempts: self.item.attempts,
            returned: self.item.returned,
            age_ms: self.details.added.map_or(0, age_ms),
            tick: self.tick(),
            errors: self.errors().iter().map(|(time, error)| (age_ms(*time), error.clone())).collect(),
            task: NewTask {
                delay_ms: self.details.due.0.saturating_sub(now.0),
                priority: self.details.priority,
                key: self.key().map(str::to_owned),
                value: self.item.value,
            },
        }
    }

    pub(super) fn additions(&self) -> Option<&Additions> {
        self.details.rare.as_ref()?.additions.as_deref()
    }

    pub(super) fn additions_mut(&mut self) -> &mut Additions {
        self.rare().additions.get_or_insert_default()
    }

    pub(super) fn worklog(&self) -> Option<&Worklog> {
        self.details.rare.as_ref()?.worklog.as_deref()
    }

    pub(super) fn worklog_mut(&mut self) -> &mut Worklog {
        Arc::make_mut(self.rare().worklog.get_or_insert_default())
    }

    pub(super) fn steps(&self) -> &[Step] {
        self.worklog().map_or(&[], |worklog| &worklog.steps)
    }

    pub(super) fn has_steps(&self) -> bool {
        !self.steps().is_empty()
    }

    pub(super) fn undo(&self) -> Option<&Undo> {
        self.worklog()?.undo.as_ref()
    }

    pub(super) fn needs_undo(&self) -> bool {
        self.undo().is_some_and(|undo| !undo.record.is_done)
    }

    /// Returns the number of the current attempt, which is that of the undo handler if the task has died.
    pub(super) fn attempt(&self) -> u32 {
        self.undo().map_or(self.item.attempts, |undo| undo.record.attempts)
    }

    /// Returns the outcome of a task that is still in the queue, in the given state.
    pub(super) fn outcome_in(&self, state: TaskState) -> Option<Outcome> {
        let is_removed = self.undo().is_some_and(|undo| undo.record.is_removed);
        (state == TaskState::Dead).then_some(if is_removed { Outcome::Removed } else { Outcome::Dead })
    }

    /// Returns the most recent error, skipping one that only says why the task was postponed.
    pub(super) fn last_failure(&self) -> Option<&AttemptEnd> {
        let mut errors = self.errors().iter().rev().map(|(_, error)| error);
        errors.find(|error| error.reason != Returned::GivenBack || error.text.is_empty())
    }

    pub(super) fn extras(&self) -> Option<&Extras> {
        self.additions().map(|additions| &additions.extras)
    }

    pub(super) fn group(&self) -> Option<&str> {
        self.extras()?.group.as_deref()
    }

    pub(super) fn predecessor(&self) -> Option<Index> {
        self.additions()?.predecessor
    }

    /// Returns whether the task must wait for another task with the same group or key to finish.
    pub(super) fn is_blocked(&self) -> bool {
        self.additions().is_some_and(|additions| additions.is_behind || additions.predecessor.is_some())
    }

    fn rare(&mut self) -> &mut RareDetails {
        self.details.rare.get_or_insert_default()
    }

    pub(super) fn key(&self) -> Option<&str> {
        self.details.rare.as_ref()?.key.as_deref()
    }

    pub(super) fn tick(&self) -> Option<u64> {
        self.details.rare.as_ref()?.tick
    }

    pub(super) fn errors(&self) -> &[(ClusterTime, AttemptEnd)] {
        self.details.rare.as_ref().map_or(&[], |rare| &rare.errors)
    }

    pub(super) fn decliners(&self) -> Decliners {
        self.details.rare.as_ref().map_or_else(Decliners::default, |rare| rare.decliners)
    }

    /// Returns the approximate size of the task in a response.
    pub(super) fn bytes(&self) -> usize {
        self.stored_bytes() + 40
    }

    /// Returns the approximate size of the task in a snapshot.
    pub(super) fn stored_bytes(&self) -> usize {
        let errors: usize = self.errors().iter().map(|(_, error)| error.text.len() + 16).sum();
        self.item.value.len()
            + self.key().map_or(0, str::len)
            + self.extras().map_or(0, Extras::bytes)
            + self.worklog().map_or(0, Worklog::stored_bytes)
            + errors
            + TASK_BYTES
    }

    /// Returns the approximate memory use of the task.
    ///
    /// The result doesn't depend on the task's position or turn in its group, so those can change without
    /// updating the totals in `TaskMap`.
    pub(super) fn memory(&self) -> usize {
        let is_delayed = self.details.due > self.details.added.unwrap_or_default();
        let plain = TASK_MEMORY + self.item.value.len() + usize::from(is_delayed) * INDEX_MEMORY;
        if self.details.rare.is_none() {
            return plain;
        }
        let text = |text: &str| text.len() + memory::ALLOCATION;
        let key = self.key().map_or(0, |key| 2 * text(key) + INDEX_MEMORY);
        let group = self.group().map_or(0, |group| text(group) + INDEX_MEMORY);
        let headers = self.extras().into_iter().flat_map(|extras| &extras.headers);
        let headers: usize =
            headers.map(|(name, value)| text(name) + text(value) + size_of::<(String, String)>()).sum();
        let errors: usize = self.errors().iter().map(|(_, error)| text(&error.text)).sum();
        let error_list = errors.min(1) * KEPT_ERRORS * size_of::<(ClusterTime, AttemptEnd)>();
        let rare = key + group + headers + errors + error_list + self.worklog().map_or(0, Worklog::memory);
        let boxes = size_of::<RareDetails>() + size_of::<Additions>() + 2 * memory::ALLOCATION;
        plain + rare + rare.min(1) * boxes
    }

    /// Records why the current attempt ended. If the most recent error has the same attempt number, the new
    /// error replaces it.
    pub(super) fn record(&mut self, now: ClusterTime, reason: Returned, mut text: String) {
        shorten(&mut text);
        self.item.returned = Some(reason);
        let attempt = self.item.attempts;
        let errors = &mut self.rare().errors;
        errors.pop_if(|(_, last)| last.attempt == attempt);
        if errors.len() >= KEPT_ERRORS {
            errors.remove(0);
        }
        errors.push((now, AttemptEnd { attempt, reason, text }));
    }

    /// Removes the most recent error. This undoes a timeout if the worker extends its lease after the
    /// visibility timeout expired.
    pub(super) fn remove_last_error(&mut self) {
        self.rare().errors.pop();
    }

    /// Records that a worker was dropped or its client was closed while it had the task. Returns the total
    /// number of such interruptions.
    pub(super) fn interrupt(&mut self) -> u32 {
        let rare = self.rare();
        rare.interruptions = rare.interruptions.saturating_add(1);
        rare.interruptions
    }

    /// Returns whether the task may be crashing its workers.
    ///
    /// A task is suspected if its last two attempts ended because their sessions expired, unless a worker
    /// reported that its process survived one of them. Once an undo handler has failed, only its last failure
    /// counts.
    pub(super) fn is_suspect(&self) -> bool {
        if let Some(error) = self.undo().and_then(|undo| undo.record.error.as_ref()) {
            return error.reason == Returned::SessionEnded;
        }
        let last_two = self.errors().last_chunk::<2>();
        let survived = self.additions().and_then(|additions| additions.survived);
        let may_be_crash =
            |error: &AttemptEnd| error.reason == Returned::SessionEnded && Some(error.attempt) != survived;
        last_two.is_some_and(|errors| errors.iter().all(|(_, error)| may_be_crash(error)))
    }

    /// Records that `reader` couldn't decode the task. Returns the number of consecutive decoding failures.
    pub(super) fn decline(&mut self, reader: Reader) -> u32 {
        let rare = self.rare();
        rare.decliners.add(reader);
        rare.declines = rare.declines.saturating_add(1);
        rare.declines
    }

    /// Estimates since when workers have failed to decode the task, by subtracting the backoffs between those
    /// failures from the time of the last one.
    pub(super) fn unreadable_since(&self) -> ClusterTime {
        let Timing { first_wait_ms, longest_wait_ms, .. } = Timing::default();
        let waits = self.details.rare.as_ref().map_or(0, |rare| rare.declines).saturating_sub(1);
        let doubling = waits.min((longest_wait_ms / first_wait_ms).ilog2() + 1);
        let elapsed = first_wait_ms * ((1 << doubling) - 1) + longest_wait_ms * u64::from(waits - doubling);
        let last = self.errors().last().map_or(0, |(time, _)| time.0);
        ClusterTime(last.saturating_sub(elapsed)).max(self.details.added.unwrap_or_default())
    }

    /// Forgets which task types couldn't decode the task.
    pub(super) fn forget_decliners(&mut self) {
        if !self.decliners().is_empty() {
            let rare = self.rare();
            rare.decliners = Decliners::default();
            rare.declines = 0;
        }
    }
}
