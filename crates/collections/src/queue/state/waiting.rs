//! The waiting tasks, and the order in which they are delivered.
//!
//! Tasks with the same priority and the same *decliners* (the readers that couldn't decode them) form a
//! *lane*, which is sorted by due time. Only the first task of each lane is a candidate for delivery, and a
//! delay can elapse without any change to the state. A task that is *blocked* by another task with the same
//! group or key isn't in any lane. Tasks that have steps form separate lanes, which older workers skip.
//!
//! Last attempts have separate lanes. These tasks are grouped by the only worker that failed them, and tasks
//! that failed on several workers form one more group. A lane contains just the first task of each such
//! group, so that a worker can skip all of its own failures in one step.

use std::cmp::Reverse;
use std::hash::{DefaultHasher, Hasher};
use std::iter::successors;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use atomix_resource::{ClusterTime, Index, SessionId};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::calendar::Calendar;
use super::claimer::Claimer;
use super::task::{Additions, Decliners, Task};
use super::task_map::TaskMap;

/// `longest_wait` examines only a sample of the tasks: the first task of each lane, the first blocked task,
/// and this many of the tasks with the lowest IDs.
const OLDEST_TASKS: usize = 32;

/// Records which worker failed a task, and whether the task's next attempt is its last.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct FailureMark {
    /// The only worker that failed the task, or `None` if several workers did.
    pub(super) only_at: Option<SessionId>,
    /// Whether the task had exactly one attempt left after its most recent failure.
    pub(super) is_last_next: bool,
}

/// Specifies which tasks a worker must leave to other workers, among those that have only one attempt left.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Withheld {
    Nothing,
    /// Only the last attempts of tasks that failed on this worker and no other.
    Own,
    All,
}

/// A task's position in the delivery order. Tasks that agree in the first four fields form a *lane*, which
/// is sorted by due time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SortKey {
    priority: Reverse<i8>,
    decliners: Decliners,
    has_steps: bool,
    is_last_attempt: bool,
    due: ClusterTime,
    /// Breaks ties between equal due times. This is the task's ID, or the number that the task was given when
    /// it reached the front of its group.
    number: Index,
    id: Index,
}

impl SortKey {
    fn of(id: Index, task: &Task) -> Self {
        let priority = Reverse(task.details.priority);
        // When a task reaches the front of its group, it is queued behind the tasks that are already due, so
        // that groups take turns.
        let (turn, number) = task.additions().map(|additions| additions.turn).unwrap_or_default();
        SortKey {
            priority,
            decliners: task.decliners(),
            has_steps: task.has_steps(),
            is_last_attempt: false,
            due: task.details.due.max(turn),
            number: number.max(id),
            id,
        }
    }

    fn start_of_lane(self) -> Self {
        SortKey { due: ClusterTime::ZERO, number: Index::ZERO, id: Index::ZERO, ..self }
    }

    fn end_of_lane(self) -> Self {
        SortKey { due: ClusterTime(u64::MAX), number: Index(u64::MAX), id: Index(u64::MAX), ..self }
    }
}

/// Hashes a task's value. The hash only speeds up lookups and never affects a result, so it may differ
/// between servers.
fn hash(value: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(value);
    hasher.finish()
}

fn set_member<T: Ord + Clone>(set: &mut OrdSet<T>, value: T, is_member: bool) {
    if is_member {
        set.insert(value);
    } else {
        set.remove(&value);
    }
}

/// Returns a task's due time if the task belongs in the `delays` calendar. Tasks that were due immediately
/// are left out, as are unreadable tasks, which are counted separately.
fn delay_of(task: &Task) -> Option<ClusterTime> {
    let due = task.details.due;
    (task.decliners().is_empty() && due > task.details.added.unwrap_or_default()).then_some(due)
}

/// The waiting tasks, along with the indexes that order, find and count them.
#[derive(Clone, Debug, Default)]
pub(super) struct WaitingTasks {
    tasks: TaskMap,
    /// The `FailureMark` of each failed task that is waiting or in progress. Invariant: a mark doesn't change
    /// while its task is waiting.
    marks: OrdMap<Index, FailureMark>,
    /// The tasks of all lanes, in sorted order. Invariant: this field and the following ones are derived from
    /// `tasks` and `marks`.
    order: OrdSet<SortKey>,
    /// The sort keys of all unblocked tasks that have one attempt left, grouped by the worker that failed
    /// them ([`FailureMark::only_at`]).
    last_attempts: OrdSet<(Option<SessionId>, SortKey)>,
    /// The tasks that are waiting for another task to finish, ordered by due time.
    blocked: OrdSet<(ClusterTime, Index)>,
    /// The hash of each task's value, paired with the task's ID.
    by_value: OrdSet<(u64, Index)>,
    delays: Calendar,
    /// The number of tasks that a worker couldn't decode.
    unreadable: usize,
}

impl WaitingTasks {
    pub(super) fn len(&self) -> usize {
        self.tasks.len()
    }

    /// Returns the approximate size of the waiting tasks in a snapshot.
    pub(super) fn bytes(&self) -> usize {
        self.tasks.bytes()
    }

    /// Returns the approximate memory use of the waiting tasks.
    pub(super) fn memory(&self) -> usize {
        self.tasks.memory()
    }

    pub(super) fn step_memory(&self) -> usize {
        self.tasks.step_memory()
    }

    pub(super) fn tasks(&self) -> &OrdMap<Index, Task> {
        &self.tasks
    }

    pub(super) fn insert(&mut self, id: Index, task: Task) {
        if task.is_blocked() {
            self.blocked.insert((task.details.due, id));
        } else {
            self.set_place(SortKey::of(id, &task), true);
        }
        self.by_value.insert((hash(&task.item.value), id));
        if let Some(due) = delay_of(&task) {
            self.delays.insert(due);
        }
        self.unreadable += usize::from(!task.decliners().is_empty());
        self.tasks.insert(id, task);
    }

    pub(super) fn remove(&mut self, id: Index) -> Option<Task> {
        let task = self.tasks.remove(&id)?;
        if task.is_blocked() {
            self.blocked.remove(&(task.details.due, id));
        } else {
            self.set_place(SortKey::of(id, &task), false);
        }
        self.by_value.remove(&(hash(&task.item.value), id));
        if let Some(due) = delay_of(&task) {
            self.delays.remove(due);
        }
        self.unreadable -= usize::from(!task.decliners().is_empty());
        Some(task)
    }

    /// Applies `change` to a task's `Additions`, and updates the task's position in the delivery order.
    /// `change` must not alter the task's size. Returns `false` if the task isn't waiting.
    pub(super) fn change(&mut self, id: Index, change: impl FnOnce(&mut Additions)) -> bool {
        let Some(task) = self.tasks.get_mut(&id) else { return false };
        let place = |task: &Task| (!task.is_blocked()).then(|| SortKey::of(id, task));
        let blocked = (task.details.due, id);
        let before = place(task);
        change(task.additions_mut());
        let after = place(task);
        match before {
            Some(key) => self.set_place(key, false),
            None => _ = self.blocked.remove(&blocked),
        }
        match after {
            Some(key) => self.set_place(key, true),
            None => _ = self.blocked.insert(blocked),
        }
        true
    }

    /// Adds a task to the delivery order if `waits` is true, and removes it otherwise.
    fn set_place(&mut self, key: SortKey, waits: bool) {
        let Some(&FailureMark { only_at, is_last_next: true }) = self.marks.get(&key.id) else {
            return set_member(&mut self.order, key, waits);
        };
        let key = SortKey { is_last_attempt: true, ..key };
        let of_worker = (only_at, key.start_of_lane())..=(only_at, key.end_of_lane());
        if let Some((_, first)) = self.last_attempts.range(of_worker.clone()).next() {
            self.order.remove(first);
        }
        set_member(&mut self.last_attempts, (only_at, key), waits);
        if let Some((_, first)) = self.last_attempts.range(of_worker).next() {
            self.order.insert(*first);
        }
    }

    pub(super) fn marks(&self) -> &OrdMap<Index, FailureMark> {
        &self.marks
    }

    /// Sets a task's `FailureMark`. The task must not be waiting, because the mark affects its position in
    /// the delivery order.
    pub(super) fn mark(&mut self, id: Index, mark: FailureMark) {
        self.marks.insert(id, mark);
    }

    /// Removes and returns a task's `FailureMark`. The task must not be waiting, because the mark affects its
    /// position in the delivery order.
    pub(super) fn unmark(&mut self, id: Index) -> Option<FailureMark> {
        self.marks.remove(&id)
    }

    /// Removes and returns all waiting tasks, keeping only the failure marks of the tasks in progress.
    pub(super) fn take_all(&mut self, in_progress: impl Iterator<Item = Index>) -> Self {
        let marks = in_progress.filter_map(|id| Some((id, *self.marks.get(&id)?))).collect();
        std::mem::replace(self, WaitingTasks { marks, ..WaitingTasks::default() })
    }

    pub(super) fn has_last_attempts(&self) -> bool {
        !self.last_attempts.is_empty()
    }

    /// Returns the first task of each lane whose tasks have only one attempt left.
    pub(super) fn first_last_attempts(&self) -> impl Iterator<Item = (Index, &Task)> {
        let heads = self.heads().filter(|head| head.is_last_attempt);
        heads.filter_map(|head| Some((head.id, self.tasks.get(&head.id)?)))
    }

    /// Returns the first task of each lane whose tasks a worker couldn't decode.
    pub(super) fn first_unreadable(&self) -> impl Iterator<Item = (Index, &Task)> {
        let heads = self.heads().filter(|head| !head.decliners.is_empty());
        heads.filter_map(|head| Some((head.id, self.tasks.get(&head.id)?)))
    }

    /// Returns the worker that failed a task, unless the task failed on several workers or none.
    pub(super) fn failed_only_at(&self, id: Index) -> Option<SessionId> {
        self.marks.get(&id)?.only_at
    }

    /// Returns how long the oldest waiting task has been due.
    ///
    /// The result can be too low. A task that had to wait for its group is sorted by its turn rather than by
    /// its due time, so it may be missed unless it has one of the lowest IDs.
    pub(super) fn longest_wait(&self, now: ClusterTime) -> Duration {
        let firsts = self.heads().map(|head| head.id).chain(self.blocked.get_min().map(|(_, id)| *id));
        let candidates =
            firsts.filter_map(|id| self.tasks.get(&id)).chain(self.tasks.values().take(OLDEST_TASKS));
        // A task has no timestamps if it was added before the queue's task queue features were enabled.
        let known = candidates.filter(|task| task.details.added.is_some());
        known.map(|task| now.since(task.details.due)).max().unwrap_or_default()
    }

    /// Returns the ID of the oldest waiting task that has the given value.
    pub(super) fn find(&self, value: &[u8]) -> Option<Index> {
        let hash = hash(value);
        let mut candidates =
            self.by_value.range((hash, Index::ZERO)..=(hash, Index(u64::MAX))).map(|(_, id)| *id);
        candidates.find(|id| self.tasks.get(id).is_some_and(|task| task.item.value == value))
    }

    /// Returns the sort key of the first task in each lane, starting with the highest priority.
    fn heads(&self) -> impl Iterator<Item = SortKey> {
        let next =
            |head: &SortKey| self.order.range((Excluded(head.end_of_lane()), Unbounded)).next().copied();
        successors(self.order.get_min().copied(), next)
    }

    /// Returns the sort key that follows `head` in the same lane.
    fn behind(&self, head: SortKey) -> Option<SortKey> {
        self.order.range(head..=head.end_of_lane()).nth(1).copied()
    }

    /// Returns the next task for a worker. Pass [`Claimer::ANY`] to find out whether there is a task that at
    /// least one type of worker could receive.
    pub(super) fn next(&self, claimer: impl Into<Claimer>, now: ClusterTime) -> Option<Index> {
        self.next_except(claimer, now, None, |_, _| Withheld::Nothing)
    }

    /// Like [`WaitingTasks::next`], but skips the last attempts that `worker` must leave to other workers.
    ///
    /// `withheld` is called with the first task of each lane of last attempts, and returns which of that
    /// lane's tasks to skip.
    pub(super) fn next_except(
        &self,
        claimer: impl Into<Claimer>,
        now: ClusterTime,
        worker: Option<SessionId>,
        withheld: impl Fn(Index, Decliners) -> Withheld,
    ) -> Option<Index> {
        let claimer = claimer.into();
        let reader = claimer.reader;
        let first_allowed =
            |head: SortKey| match head.is_last_attempt.then(|| withheld(head.id, head.decliners)) {
                Some(Withheld::All) => None,
                Some(Withheld::Own) if self.failed_only_at(head.id) == worker => self.behind(head),
                _ => Some(head),
            };
        // Prefer a task that workers with other task types couldn't decode, because this worker may be the
        // only one that can.
        let rank = |head: &SortKey| (!head.decliners.accepts_reader(reader), head.due, head.number);
        let mut best: Option<SortKey> = None;
        for head in
            self.heads().filter(|head| !head.has_steps || claimer.knows_steps()).filter_map(first_allowed)
        {
            if best.is_some_and(|best| best.priority != head.priority) {
                break;
            }
            let is_candidate = head.due <= now || head.decliners.accepts_reader(reader);
            if is_candidate && best.is_none_or(|best| rank(&head) < rank(&best)) {
                best = Some(head);
            }
        }
        best.map(|best| best.id)
    }

    /// Returns the next time when a task that could be delivered next becomes due. We check the first task of
    /// each lane. If that task is on its last attempt, a worker may skip it, so we check the second task too.
    pub(super) fn next_due(&self, now: ClusterTime) -> Option<ClusterTime> {
        let firsts = |head: SortKey| [Some(head), head.is_last_attempt.then(|| self.behind(head)).flatten()];
        self.heads().flat_map(firsts).flatten().map(|first| first.due).filter(|due| *due > now).min()
    }

    /// Returns the number of delayed tasks and the number of tasks that a worker couldn't decode.
    pub(super) fn held_back(&self, now: ClusterTime) -> (usize, usize) {
        (self.delays.count_after(now), self.unreadable)
    }
}
