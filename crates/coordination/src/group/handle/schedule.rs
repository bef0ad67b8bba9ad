//! Decides when a member starts or gives up on the tasks that it received. Time is measured in ticks.
//!
//! Tasks normally start in the order in which they arrived. The scheduler departs from that order only when
//! some task is *long-running* or *long-queued*, meaning that it has been running or queued for [`LONG`]
//! ticks. Two more terms are used here:
//!
//! - A task is *wanted* if its caller is still waiting for it, and *abandoned* otherwise. A scheduled task
//!   needs no caller, so it remains wanted.
//! - A handler is *stuck* if all slots are in use, the handler occupies at least its fair share of them, and
//!   each of its running tasks is long-running.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use atomix_resource::{Bytes, Index};

use crate::group::op::Stalls;

/// The length of one tick.
pub(super) const TICK: Duration = Duration::from_millis(100);
/// The maximum number of tasks that can run concurrently. Tasks whose handler is stuck don't count toward
/// this limit.
const MAX_RUNNING: usize = 64;
/// A task counts as long-running or long-queued once it has been running or queued for this many ticks. The
/// first tick can come at any moment, so it takes 11 ticks to guarantee a full second.
const LONG: u64 = 11;
/// How many ticks a queued task must wait before it can take the slot of an abandoned task, whose caller has
/// stopped waiting. The delay gives the member time to learn whether the queued task was abandoned too.
const SETTLED: u64 = 2;
/// A long-running task of at least this size is reported as stalled, even if its caller is still waiting.
///
/// The group limits the combined size of a member's tasks in progress. Smaller tasks don't need to be
/// reported, because they can't reach that limit even if they fill all `MAX_RUNNING` slots.
const LARGE_BYTES: usize = 8 << 10;
/// The maximum number of tasks that the member keeps after they were abandoned and have been queued for
/// `LONG` ticks.
const MAX_ABANDONED: usize = 256;
/// Like `MAX_ABANDONED`, but limits the combined size of those tasks, in bytes.
const ABANDONED_BYTES: usize = 4 << 20;

/// A task that the group delivered to this client.
pub(super) struct Assignment {
    pub(super) task: Index,
    pub(super) name: String,
    pub(super) body: Bytes,
}

/// The scheduler's record of a queued or running task.
struct Entry {
    name: String,
    size: usize,
    /// The tick when the task started running. For a task that is still queued, the tick when it arrived.
    since: u64,
    /// Whether the task's caller has stopped waiting for it.
    is_abandoned: bool,
}

struct Queued {
    task: Index,
    body: Bytes,
    entry: Entry,
}

/// The actions that the driver must carry out after a tick.
#[derive(Default)]
pub(super) struct Decisions {
    /// The tasks to give up on, each with a flag that says whether it had started.
    pub(super) stop: Vec<(Index, bool)>,
    pub(super) start: Vec<Assignment>,
    /// The report to send to the group, if any. A report is needed when a task newly stalls or the set of
    /// reported handlers changes.
    pub(super) report: Option<Stalls>,
}

/// A member's queued and running tasks.
#[derive(Default)]
pub(super) struct Schedule {
    /// The number of handlers that the member registered.
    handlers: usize,
    now: u64,
    queue: VecDeque<Queued>,
    running: BTreeMap<Index, Entry>,
    /// The names of the handlers that are currently stuck.
    stuck: BTreeSet<String>,
    reported: Stalls,
}

impl Schedule {
    pub(super) fn new(handlers: usize) -> Self {
        Schedule { handlers, ..Schedule::default() }
    }

    /// Returns whether there is nothing to schedule or report, so that the driver can stop ticking.
    pub(super) fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.running.is_empty() && self.reported.handlers.is_empty()
    }

    pub(super) fn add(&mut self, Assignment { task, name, body }: Assignment) {
        let entry = Entry { name, size: body.len(), since: self.now, is_abandoned: false };
        self.queue.push_back(Queued { task, body, entry });
    }

    /// Records that the caller of `task` has stopped waiting for it.
    pub(super) fn abandon(&mut self, task: Index) {
        let queued = self.queue.iter_mut().rfind(|queued| queued.task == task);
        if let Some(entry) = queued.map(|queued| &mut queued.entry).or(self.running.get_mut(&task)) {
            entry.is_abandoned = true;
        }
    }

    pub(super) fn ended(&mut self, task: Index) {
        if let Some(entry) = self.running.remove(&task) {
            self.stuck.remove(&entry.name);
        }
    }

    /// Picks the next task to start and marks it as running. Returns `None` if no task can start now.
    ///
    /// Tasks of stuck handlers are skipped. A wanted task that is long-queued goes ahead of abandoned tasks.
    pub(super) fn start_next(&mut self) -> Option<Assignment> {
        let is_free = |entry: &Entry| !self.stuck.contains(&entry.name);
        if self.queue.is_empty()
            || self.running.values().filter(|entry| is_free(entry)).count() >= MAX_RUNNING
        {
            return None;
        }
        let mut free = self.queue.iter().enumerate().filter(|(_, queued)| is_free(&queued.entry)).peekable();
        let (first, _) = *free.peek()?;
        let wanted = free.find(|(_, queued)| !queued.entry.is_abandoned);
        let overdue = wanted.filter(|(_, queued)| self.is_long(&queued.entry));
        self.start(overdue.map_or(first, |(position, _)| position))
    }

    fn start(&mut self, position: usize) -> Option<Assignment> {
        let Queued { task, body, entry } = self.queue.remove(position)?;
        let name = entry.name.clone();
        self.running.insert(task, Entry { since: self.now, ..entry });
        Some(Assignment { task, name, body })
    }

    fn is_long(&self, entry: &Entry) -> bool {
        self.now - entry.since >= LONG
    }

    /// Advances time by one tick and returns the actions to take. `can_stop` must return whether a running
    /// task's future can be dropped right now.
    pub(super) fn tick(&mut self, can_stop: impl Fn(Index) -> bool) -> Decisions {
        self.now += 1;
        let mut decisions = Decisions::default();
        self.stuck = self.find_stuck();
        decisions.start.extend(std::iter::from_fn(|| self.start_next()));
        self.displace(&can_stop, &mut decisions);
        self.discard(&mut decisions);
        let stalls = self.stalls();
        if stalls.handlers != self.reported.handlers || !stalls.tasks.is_subset(&self.reported.tasks) {
            self.reported = stalls.clone();
            decisions.report = Some(stalls);
        }
        decisions
    }

    fn find_stuck(&self) -> BTreeSet<String> {
        if self.running.len() < MAX_RUNNING {
            return BTreeSet::new();
        }
        let mut by_name: BTreeMap<&str, Vec<&Entry>> = BTreeMap::new();
        for entry in self.running.values() {
            by_name.entry(&entry.name).or_default().push(entry);
        }
        by_name.retain(|_, entries| {
            entries.len() * self.handlers >= MAX_RUNNING && entries.iter().all(|entry| self.is_long(entry))
        });
        by_name.into_keys().map(str::to_owned).collect()
    }

    /// Stops long-running tasks whose callers are no longer waiting, and starts queued tasks that are still
    /// needed in their place.
    fn displace(&mut self, can_stop: &impl Fn(Index) -> bool, decisions: &mut Decisions) {
        let mut yielding: Vec<Index> = (self.running.iter())
            .filter(|(task, entry)| entry.is_abandoned && self.is_long(entry) && can_stop(**task))
            .map(|(task, _)| *task)
            .collect();
        let mut position = 0;
        while !yielding.is_empty()
            && let Some(Queued { entry, .. }) = self.queue.get(position)
        {
            let is_wanted = !entry.is_abandoned && self.now - entry.since >= SETTLED;
            // A task for a stuck handler may only replace another task for the same handler. Otherwise, the
            // stuck handler would take slots away from the other handlers.
            let fits = |task: &Index| {
                !self.stuck.contains(&entry.name)
                    || self.running.get(task).is_some_and(|running| running.name == entry.name)
            };
            let Some(found) = yielding.iter().position(fits).filter(|_| is_wanted) else {
                position += 1;
                continue;
            };
            let task = yielding.remove(found);
            self.running.remove(&task);
            decisions.stop.push((task, true));
            decisions.start.extend(self.start(position));
        }
    }

    /// Limits the number and size of abandoned tasks that have been queued for a long time. The oldest ones
    /// are kept, up to `MAX_ABANDONED` and `ABANDONED_BYTES`, and the rest are discarded.
    fn discard(&mut self, decisions: &mut Decisions) {
        let mut tasks = 0;
        let mut bytes = 0;
        let now = self.now;
        self.queue.retain(|Queued { task, entry, .. }| {
            if !entry.is_abandoned || now - entry.since < LONG {
                return true;
            }
            tasks += 1;
            bytes += entry.size;
            let fits = tasks <= MAX_ABANDONED && bytes <= ABANDONED_BYTES;
            if !fits {
                decisions.stop.push((*task, false));
            }
            fits
        });
    }

    fn stalls(&self) -> Stalls {
        let running =
            self.running.iter().filter(|(_, entry)| entry.is_abandoned || entry.size >= LARGE_BYTES);
        let queued = self.queue.iter().map(|queued| (&queued.task, &queued.entry));
        let (abandoned, wanted): (Vec<_>, Vec<_>) = queued.partition(|(_, entry)| entry.is_abandoned);
        let tasks = running.chain(abandoned).filter(|(_, entry)| self.is_long(entry)).map(|(task, _)| *task);
        // Once we report a handler as stuck, the group stops sending tasks for it. We therefore wait until
        // the queue has a task for that handler that isn't abandoned, because only such a task can replace an
        // abandoned one that is still running.
        let has_wanted = |name: &&String| wanted.iter().any(|(_, entry)| entry.name == **name);
        let handlers = self.stuck.iter().filter(|_| self.handlers > 1).filter(has_wanted);
        Stalls { handlers: handlers.cloned().collect(), tasks: tasks.collect() }
    }
}
