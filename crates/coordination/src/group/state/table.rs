//! The table of a group's unfinished tasks, with its indexes and limits.
//!
//! A task is identified by the entry number of its `Execute` command. It remains in the table until its
//! result is sent to the caller, or until it is canceled or evicted.

use std::collections::BTreeSet;

use atomix_resource::parts::Deadlines;
use atomix_resource::{Bytes, Caller, Index, InstanceId, Sequence, SessionId};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::group::op::Stalls;

/// The maximum number of unfinished tasks in a group.
const MAX_TASKS: usize = 16_384;
/// The maximum combined size of a group's unfinished tasks. Outputs that are waiting for a slow caller don't
/// count.
const TASK_BYTES: usize = 64 << 20;
/// The maximum number of tasks that one member can have in progress, not counting those that it reported as
/// stalled.
const MAX_IN_PROGRESS: usize = 256;
/// The maximum combined size of a member's tasks in progress. A larger task can still be delivered on its
/// own.
const MAX_IN_PROGRESS_BYTES: usize = 1 << 20;
/// The member ID of tasks in the [`Held`](TaskStage::Held) stage, which have finished and no longer belong to
/// a member. A real member's ID is never empty.
pub(super) const NO_MEMBER: &str = "";

/// A group's unfinished tasks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "SnapshotForm")]
pub(super) struct Tasks {
    #[serde(with = "atomix_resource::ordered")]
    pub(super) all: OrdMap<Index, Task>,
    /// The size of each task, keyed by member and stage. Has exactly one entry for each task in `all`.
    pub(super) by_member: ByMember,
    /// Maps each `Execute` command to its task. Has exactly one entry for each task in `all`.
    #[serde(with = "atomix_resource::ordered")]
    pub(super) calls: OrdMap<Caller, Index>,
    /// The time when each scheduled task becomes ready for delivery. One additional entry schedules the next
    /// attempt to send the outputs that are waiting for slow callers.
    pub(super) due: Deadlines<Index>,
    /// The combined size of all tasks, excluding outputs that are waiting for a slow caller.
    bytes: usize,
    #[serde(skip)]
    indexes: Indexes,
}

/// The fields of [`Tasks`] that are stored in a snapshot.
#[derive(Deserialize)]
struct SnapshotForm {
    #[serde(with = "atomix_resource::ordered")]
    all: OrdMap<Index, Task>,
    by_member: ByMember,
    #[serde(with = "atomix_resource::ordered")]
    calls: OrdMap<Caller, Index>,
    due: Deadlines<Index>,
    bytes: usize,
}

impl From<SnapshotForm> for Tasks {
    fn from(SnapshotForm { all, by_member, calls, due, bytes }: SnapshotForm) -> Self {
        let mut indexes = Indexes::default();
        for (index, task) in &all {
            indexes.add(*index, task);
        }
        Tasks { all, by_member, calls, due, bytes, indexes }
    }
}

/// Indexes that are derived from `Tasks::all`. They aren't stored in snapshots, and are rebuilt on restore.
#[derive(Clone, Debug, Default)]
struct Indexes {
    /// The tasks in the `Waiting` stage, keyed by member ID and task name.
    waiting: OrdSet<(String, String, Index)>,
    orphans: OrdSet<Index>,
    held_bytes: usize,
}

impl Indexes {
    fn add(&mut self, index: Index, task: &Task) {
        match task.stage {
            TaskStage::Waiting => {
                self.waiting.insert((task.to.clone(), task.name.clone(), index));
            }
            TaskStage::Orphaned => {
                self.orphans.insert(index);
            }
            TaskStage::Held => self.held_bytes += task.size(),
            TaskStage::InHand | TaskStage::Delayed => {}
        }
    }

    fn remove(&mut self, index: Index, task: &Task) {
        match task.stage {
            TaskStage::Waiting => {
                self.waiting.remove(&(task.to.clone(), task.name.clone(), index));
            }
            TaskStage::Orphaned => {
                self.orphans.remove(&index);
            }
            TaskStage::Held => self.held_bytes -= task.size(),
            TaskStage::InHand | TaskStage::Delayed => {}
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ByMember(
    #[serde(with = "atomix_resource::ordered")] OrdMap<(String, TaskStage, Index), usize>,
);

impl ByMember {
    /// Returns the index and size of each of a member's tasks in `stage`, oldest first.
    pub(super) fn at(&self, id: &str, stage: TaskStage) -> impl Iterator<Item = (Index, usize)> + '_ {
        let range = (id.to_owned(), stage, Index::ZERO)..=(id.to_owned(), stage, Index(u64::MAX));
        self.0.range(range).map(|((_, _, task), size)| (*task, *size))
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Task {
    pub(super) to: String,
    pub(super) call: Caller,
    pub(super) name: String,
    pub(super) body: Bytes,
    pub(super) is_scheduled: bool,
    pub(super) stage: TaskStage,
}

impl Task {
    pub(super) fn size(&self) -> usize {
        self.name.len() + self.body.len()
    }

    pub(super) fn has_reached_member(&self) -> bool {
        matches!(self.stage, TaskStage::InHand | TaskStage::Held)
    }
}

/// The stage that an unfinished task is in.
///
/// `Orphaned` and `Held` occur only after a [`Report`](crate::group::op::Report), so servers that predate
/// that command never have to decode them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::group) enum TaskStage {
    /// The task was delivered to the member, which hasn't reported a result yet.
    InHand,
    /// The task is ready to be delivered to the member.
    Waiting,
    /// The task is scheduled and isn't due yet.
    Delayed,
    /// The caller's session ended before the task was delivered. The task is delivered only when the member
    /// has no `Waiting` tasks, and may be evicted to make space for new ones.
    Orphaned,
    /// The member finished the task, but the caller has too many bytes of unacknowledged events to receive
    /// the output. Until the caller catches up, the output is stored in place of the task's body.
    Held,
}

/// The number and combined size of a member's tasks in progress.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    tasks: usize,
    bytes: usize,
}

impl Load {
    pub(super) fn has_capacity_for(self, size: usize) -> bool {
        self.tasks < MAX_IN_PROGRESS && (self.bytes == 0 || self.bytes + size <= MAX_IN_PROGRESS_BYTES)
    }

    pub(super) fn with(self, size: usize) -> Self {
        Load { tasks: self.tasks + 1, bytes: self.bytes + size }
    }
}

impl Tasks {
    /// Returns the combined size of all tasks, including outputs that are waiting for a slow caller.
    pub(super) fn stored_bytes(&self) -> usize {
        self.bytes + self.indexes.held_bytes
    }

    pub(super) fn add(&mut self, index: Index, task: Task) {
        if task.stage != TaskStage::Held {
            self.bytes += task.size();
        }
        self.indexes.add(index, &task);
        self.by_member.0.insert((task.to.clone(), task.stage, index), task.size());
        self.calls.insert(task.call, index);
        self.all.insert(index, task);
    }

    pub(super) fn take(&mut self, index: Index) -> Option<Task> {
        let task = self.all.remove(&index)?;
        self.calls.remove(&task.call);
        let size = self.by_member.0.remove(&(task.to.clone(), task.stage, index)).unwrap_or(0);
        if task.stage != TaskStage::Held {
            self.bytes -= size;
        }
        self.indexes.remove(index, &task);
        Some(task)
    }

    pub(super) fn set_stage(&mut self, index: Index, stage: TaskStage) {
        if let Some(task) = self.take(index) {
            self.add(index, Task { stage, ..task });
        }
    }

    /// Stores a task's output until the caller can receive it. The task is detached from its member, so the
    /// output survives even if the member leaves.
    pub(super) fn hold(&mut self, index: Index, output: Bytes) {
        if let Some(task) = self.take(index) {
            self.add(index, Task { to: NO_MEMBER.into(), body: output, stage: TaskStage::Held, ..task });
        }
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.indexes.held_bytes
    }

    /// Tries to make space for a new task of `size` bytes by evicting orphaned tasks, whose callers' sessions
    /// have ended. The newest are evicted first. Returns whether the new task fits.
    pub(super) fn ensure_capacity(&mut self, size: usize) -> bool {
        while self.all.len() >= MAX_TASKS || self.bytes + size > TASK_BYTES {
            let Some(orphan) = self.indexes.orphans.get_max().copied() else { return false };
            self.take(orphan);
        }
        true
    }

    /// Returns the unfinished tasks that `session` submitted.
    pub(super) fn called_by(&self, session: SessionId) -> Vec<Index> {
        let first = Caller { session, instance: InstanceId(0), sequence: Sequence::ZERO };
        let calls = self.calls.range(first..).take_while(|(call, _)| call.session == session);
        calls.map(|(_, task)| *task).collect()
    }

    /// Returns the number and size of a member's tasks in progress. Tasks are excluded if `stalls` lists them
    /// or their handlers.
    pub(super) fn load(&self, id: &str, stalls: Option<&Stalls>) -> Load {
        let is_stalled = |index: &Index, stalls: &Stalls| {
            let is_stuck = || self.all.get(index).is_some_and(|task| stalls.handlers.contains(&task.name));
            stalls.tasks.contains(index) || !stalls.handlers.is_empty() && is_stuck()
        };
        let in_progress = self.by_member.at(id, TaskStage::InHand);
        let moving = in_progress.filter(|(index, _)| !stalls.is_some_and(|stalls| is_stalled(index, stalls)));
        moving.fold(Load::default(), |load, (_, size)| load.with(size))
    }

    /// Returns the next task to deliver to the member `id`, which serves the task types in `names`.
    ///
    /// Waiting tasks go before orphaned ones. While any handler is stuck, only the waiting tasks of the other
    /// handlers are eligible.
    pub(super) fn next(
        &self,
        id: &str,
        names: &BTreeSet<String>,
        stalls: Option<&Stalls>,
    ) -> Option<(Index, &Task)> {
        let first = |stage| self.by_member.at(id, stage).next().map(|(index, _)| index);
        let stuck = stalls.map(|stalls| &stalls.handlers).filter(|stuck| !stuck.is_empty());
        let index = match stuck {
            None => first(TaskStage::Waiting).or_else(|| first(TaskStage::Orphaned)),
            Some(stuck) => names.difference(stuck).filter_map(|name| self.first_named(id, name)).min(),
        }?;
        Some((index, self.all.get(&index)?))
    }

    fn first_named(&self, id: &str, name: &str) -> Option<Index> {
        let key = |index| (id.to_owned(), name.to_owned(), index);
        self.indexes.waiting.range(key(Index::ZERO)..=key(Index(u64::MAX))).next().map(|(_, _, index)| *index)
    }
}
