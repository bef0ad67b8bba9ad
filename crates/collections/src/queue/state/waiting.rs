//! The tasks that wait, and the order in which they are handed out.
//!
//! Tasks with the same priority and the same decliners form a *lane*, which is ordered by the time at which
//! they are due. So only the first task of each lane is a candidate, and a delay ends without any change of
//! the state. A task that waits for the end of another one is in no lane.
//!
//! Last attempts have lanes of their own. Of the tasks that one worker has failed, such a lane holds only the
//! first, so that this worker passes them all in one step.

use std::cmp::Reverse;
use std::hash::{DefaultHasher, Hasher};
use std::iter::successors;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use atomix_resource::{ClusterTime, Index, SessionId};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::calendar::Calendar;
use super::task::{Additions, Decliners, Task};
use super::task_map::TaskMap;
use crate::queue::op::Reader;

/// Maximum number of tasks that are looked at for the longest wait, beside the first of each lane and the first blocked one.
const OLDEST_TASKS: usize = 32;

/// Where a task has failed.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct FailureMark {
    /// `None` if it has failed at several workers.
    pub(super) only_at: Option<SessionId>,
    /// Whether its latest failure has left it one attempt.
    pub(super) is_last_next: bool,
}

/// The last attempts that a worker leaves to others.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Withheld {
    Nothing,
    /// Those of the tasks that only this worker has failed.
    Own,
    All,
}

/// The place of a task in the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SortKey {
    priority: Reverse<i8>,
    decliners: Decliners,
    is_last_attempt: bool,
    due: ClusterTime,
    /// The id, or the number of the turn of its group.
    number: Index,
    id: Index,
}

impl SortKey {
    fn of(id: Index, task: &Task) -> Self {
        let priority = Reverse(task.details.priority);
        // When a group gets to its next task, that one lines up behind the other groups.
        let (turn, number) = task.additions().map(|additions| additions.turn).unwrap_or_default();
        SortKey {
            priority,
            decliners: task.decliners(),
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

/// Hashes the value of a task. No result depends on the hash, so servers may compute different ones.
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

/// Returns when a task is due, if it may count as delayed. Most tasks are due from the start.
fn delay_of(task: &Task) -> Option<ClusterTime> {
    let due = task.details.due;
    (task.decliners().is_empty() && due > task.details.added.unwrap_or_default()).then_some(due)
}

/// The tasks that wait.
#[derive(Clone, Debug, Default)]
pub(super) struct WaitingTasks {
    tasks: TaskMap,
    /// Also of tasks in progress. Invariant: a mark does not change while its task waits.
    marks: OrdMap<Index, FailureMark>,
    /// Invariant: derived from `tasks` and `marks`, as the following fields are.
    order: OrdSet<SortKey>,
    /// The places of all last attempts, by [`FailureMark::only_at`].
    last_attempts: OrdSet<(Option<SessionId>, SortKey)>,
    /// The other tasks, which wait for the end of an earlier one, by the time at which they are due.
    blocked: OrdSet<(ClusterTime, Index)>,
    /// The hash of each task's value, with its id.
    by_value: OrdSet<(u64, Index)>,
    delays: Calendar,
    /// Number of tasks that a worker could not decode.
    unreadable: usize,
}

impl WaitingTasks {
    pub(super) fn len(&self) -> usize {
        self.tasks.len()
    }

    /// Returns about the bytes that the tasks have in a snapshot.
    pub(super) fn bytes(&self) -> usize {
        self.tasks.bytes()
    }

    /// Returns about the memory of the tasks.
    pub(super) fn memory(&self) -> usize {
        self.tasks.memory()
    }

    /// Returns all tasks by their ids.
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

    /// Changes the additions of a task, but not their size. Returns whether the task waits.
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

    /// Adds a task to its lane, or takes it out.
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

    /// Marks a task that does not wait.
    pub(super) fn mark(&mut self, id: Index, mark: FailureMark) {
        self.marks.insert(id, mark);
    }

    /// Takes the mark from a task that does not wait.
    pub(super) fn unmark(&mut self, id: Index) -> Option<FailureMark> {
        self.marks.remove(&id)
    }

    /// Takes all tasks out. The marks of the tasks in progress stay.
    pub(super) fn take_all(&mut self, in_progress: impl Iterator<Item = Index>) -> Self {
        let marks = in_progress.filter_map(|id| Some((id, *self.marks.get(&id)?))).collect();
        std::mem::replace(self, WaitingTasks { marks, ..WaitingTasks::default() })
    }

    pub(super) fn has_last_attempts(&self) -> bool {
        !self.last_attempts.is_empty()
    }

    /// Returns the first task of each lane of last attempts.
    pub(super) fn first_last_attempts(&self) -> impl Iterator<Item = (Index, &Task)> {
        let heads = self.heads().filter(|head| head.is_last_attempt);
        heads.filter_map(|head| Some((head.id, self.tasks.get(&head.id)?)))
    }

    /// Returns the worker at which a task has failed, if there is only one.
    pub(super) fn failed_only_at(&self, id: Index) -> Option<SessionId> {
        self.marks.get(&id)?.only_at
    }

    /// Returns how long the oldest task has been due. Of the tasks whose group has lined up again, it sees only those
    /// with the lowest ids.
    pub(super) fn longest_wait(&self, now: ClusterTime) -> Duration {
        let firsts = self.heads().map(|head| head.id).chain(self.blocked.get_min().map(|(_, id)| *id));
        let candidates =
            firsts.filter_map(|id| self.tasks.get(&id)).chain(self.tasks.values().take(OLDEST_TASKS));
        // A task from before the extension of its queue has no time.
        let known = candidates.filter(|task| task.details.added.is_some());
        known.map(|task| now.since(task.details.due)).max().unwrap_or_default()
    }

    /// Returns the oldest task with a value.
    pub(super) fn find(&self, value: &[u8]) -> Option<Index> {
        let hash = hash(value);
        let mut candidates =
            self.by_value.range((hash, Index::ZERO)..=(hash, Index(u64::MAX))).map(|(_, id)| *id);
        candidates.find(|id| self.tasks.get(id).is_some_and(|task| task.item.value == value))
    }

    /// Returns the first place of each lane, from the highest priority down.
    fn heads(&self) -> impl Iterator<Item = SortKey> {
        let next =
            |head: &SortKey| self.order.range((Excluded(head.end_of_lane()), Unbounded)).next().copied();
        successors(self.order.get_min().copied(), next)
    }

    /// Returns the second place of a lane.
    fn behind(&self, head: SortKey) -> Option<SortKey> {
        self.order.range(head..=head.end_of_lane()).nth(1).copied()
    }

    /// Returns the task that a reader gets next. [`Reader::ANY`] gets a task if any reader does.
    pub(super) fn next(&self, reader: Reader, now: ClusterTime) -> Option<Index> {
        self.next_except(reader, now, None, |_, _| Withheld::Nothing)
    }

    /// As [`WaitingTasks::next`], without the last attempts that a worker leaves to others. `withheld` gets the first
    /// task of each lane of last attempts, and says which tasks of that lane the worker must skip.
    pub(super) fn next_except(
        &self,
        reader: Reader,
        now: ClusterTime,
        worker: Option<SessionId>,
        withheld: impl Fn(Index, Decliners) -> Withheld,
    ) -> Option<Index> {
        let first_allowed =
            |head: SortKey| match head.is_last_attempt.then(|| withheld(head.id, head.decliners)) {
                Some(Withheld::All) => None,
                Some(Withheld::Own) if self.failed_only_at(head.id) == worker => self.behind(head),
                _ => Some(head),
            };
        // A task that other readers can't decode goes first, because only this one may be able to.
        let rank = |head: &SortKey| (!head.decliners.accepts_reader(reader), head.due, head.number);
        let mut best: Option<SortKey> = None;
        for head in self.heads().filter_map(first_allowed) {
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

    /// Returns the next time at which a worker's first task of a lane becomes due.
    pub(super) fn next_due(&self, now: ClusterTime) -> Option<ClusterTime> {
        let firsts = |head: SortKey| [Some(head), head.is_last_attempt.then(|| self.behind(head)).flatten()];
        self.heads().flat_map(firsts).flatten().map(|first| first.due).filter(|due| *due > now).min()
    }

    /// Counts the tasks that are delayed, and those that a worker could not decode.
    pub(super) fn held_back(&self, now: ClusterTime) -> (usize, usize) {
        (self.delays.count_after(now), self.unreadable)
    }
}
