//! The table of a group's unfinished tasks, with its indexes and limits.

use std::collections::BTreeSet;

use atomix_resource::parts::Deadlines;
use atomix_resource::{Bytes, Caller, Index, InstanceId, Sequence, SessionId};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::group::op::Stalls;

/// Maximum number of tasks of a group.
const MAX_TASKS: usize = 16_384;
/// Maximum bytes of all tasks.
const TASK_BYTES: usize = 64 << 20;
/// Maximum number of tasks that one member has at the same time, beside its stalls.
const MAX_IN_PROGRESS: usize = 256;
/// Maximum bytes of these tasks. A single task may be larger.
const MAX_IN_PROGRESS_BYTES: usize = 1 << 20;
/// The member of [held](TaskStage::Held) tasks. No member has this id.
pub(super) const NO_MEMBER: &str = "";

/// All tasks that have not ended.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "SnapshotForm")]
pub(super) struct Tasks {
    #[serde(with = "atomix_resource::ordered")]
    pub(super) all: OrdMap<Index, Task>,
    /// Size of each task, by member and stage. Invariant: one to one with `all`.
    pub(super) by_member: ByMember,
    /// The task of each call. Invariant: one to one with `all`.
    #[serde(with = "atomix_resource::ordered")]
    pub(super) calls: OrdMap<Caller, Index>,
    /// When scheduled tasks begin to wait for their member.
    pub(super) due: Deadlines<Index>,
    /// Size of all tasks that are not held.
    bytes: usize,
    #[serde(skip)]
    indexes: Indexes,
}

/// [`Tasks`] in a snapshot.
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

/// The indexes that snapshots do not contain.
#[derive(Clone, Debug, Default)]
struct Indexes {
    /// The waiting tasks, by member and name.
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
    /// The tasks of a member at a stage, with their sizes.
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

/// The last two stages occur only after a [`Report`](crate::group::op::Report), so earlier servers never read
/// them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::group) enum TaskStage {
    /// The member has the task.
    InHand,
    /// The task waits for the member.
    Waiting,
    /// The scheduled time has not come.
    Delayed,
    /// The session of the caller has ended. The task waits behind all others.
    Orphaned,
    /// The member has run the task. Its body is the output, which waits for room in the caller's outbox.
    Held,
}

/// Number and size of tasks that a member has.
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
    /// Returns the size of all tasks, including the held ones.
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

    /// Keeps the output of a task for its caller. The task no longer depends on its member.
    pub(super) fn hold(&mut self, index: Index, output: Bytes) {
        if let Some(task) = self.take(index) {
            self.add(index, Task { to: NO_MEMBER.into(), body: output, stage: TaskStage::Held, ..task });
        }
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.indexes.held_bytes
    }

    /// Returns whether a further task fits into the group. Removes orphaned tasks until it does.
    pub(super) fn ensure_capacity(&mut self, size: usize) -> bool {
        while self.all.len() >= MAX_TASKS || self.bytes + size > TASK_BYTES {
            let Some(orphan) = self.indexes.orphans.get_max().copied() else { return false };
            self.take(orphan);
        }
        true
    }

    /// Returns the tasks that a session has asked for.
    pub(super) fn called_by(&self, session: SessionId) -> Vec<Index> {
        let first = Caller { session, instance: InstanceId(0), sequence: Sequence::ZERO };
        let calls = self.calls.range(first..).take_while(|(call, _)| call.session == session);
        calls.map(|(_, task)| *task).collect()
    }

    /// Returns the load of a member, without these stalls.
    pub(super) fn load(&self, id: &str, stalls: Option<&Stalls>) -> Load {
        let is_stalled = |index: &Index, stalls: &Stalls| {
            let is_stuck = || self.all.get(index).is_some_and(|task| stalls.handlers.contains(&task.name));
            stalls.tasks.contains(index) || !stalls.handlers.is_empty() && is_stuck()
        };
        let in_progress = self.by_member.at(id, TaskStage::InHand);
        let moving = in_progress.filter(|(index, _)| !stalls.is_some_and(|stalls| is_stalled(index, stalls)));
        moving.fold(Load::default(), |load, (_, size)| load.with(size))
    }

    /// Returns the next task for a member that serves `names`. Tasks of stuck handlers are passed over.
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
