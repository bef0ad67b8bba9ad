//! Decides which of a member's tasks run. Time is a count of ticks.
//!
//! Tasks start in the order of their arrival. That changes only when tasks have made no progress for
//! [`LONG`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use atomix_resource::{Bytes, Index};

use crate::group::op::Stalls;

/// Time between two ticks.
pub(super) const TICK: Duration = Duration::from_millis(100);
/// How many tasks run at the same time, beside those of stuck handlers.
const MAX_RUNNING: usize = 64;
/// Ticks after which a task has run or waited for long. That is at least a second.
const LONG: u64 = 11;
/// Ticks after which a task can displace an abandoned one. By then, it is known if its own caller never
/// waited.
const SETTLED: u64 = 2;
/// Size from which a task that runs for long is reported. Smaller ones can't fill the bytes that a member may
/// have.
const LARGE_BYTES: usize = 8 << 10;
/// Maximum number of abandoned tasks that wait for long.
const MAX_ABANDONED: usize = 256;
/// Maximum bytes of these tasks.
const ABANDONED_BYTES: usize = 4 << 20;

/// A task that this client has received.
pub(super) struct Assignment {
    pub(super) task: Index,
    pub(super) name: String,
    pub(super) body: Bytes,
}

/// What the schedule knows of a task.
struct Entry {
    name: String,
    size: usize,
    /// Tick at which the task arrived or, if it runs, started.
    since: u64,
    /// Whether no caller waits for it any more.
    is_abandoned: bool,
}

struct Queued {
    task: Index,
    body: Bytes,
    entry: Entry,
}

/// What the member has to do after a tick.
#[derive(Default)]
pub(super) struct Decisions {
    /// Tasks to give up, and whether each has started.
    pub(super) stop: Vec<(Index, bool)>,
    pub(super) start: Vec<Assignment>,
    /// Stalls of which the cluster does not know yet.
    pub(super) report: Option<Stalls>,
}

/// The tasks that a member has.
#[derive(Default)]
pub(super) struct Schedule {
    /// Number of the member's handlers.
    handlers: usize,
    now: u64,
    queue: VecDeque<Queued>,
    running: BTreeMap<Index, Entry>,
    /// Handlers that hold their share of a full member, and whose tasks have all run for long.
    stuck: BTreeSet<String>,
    reported: Stalls,
}

impl Schedule {
    pub(super) fn new(handlers: usize) -> Self {
        Schedule { handlers, ..Schedule::default() }
    }

    /// Returns whether ticks would change nothing.
    pub(super) fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.running.is_empty() && self.reported.handlers.is_empty()
    }

    pub(super) fn add(&mut self, Assignment { task, name, body }: Assignment) {
        let entry = Entry { name, size: body.len(), since: self.now, is_abandoned: false };
        self.queue.push_back(Queued { task, body, entry });
    }

    /// Notes that no caller waits for a task any more.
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

    /// Returns the next task that can start, and counts it as running.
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

    /// Lets a tick pass. `can_stop` tells whether a running task can be dropped now.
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

    /// Starts wanted tasks in the places of abandoned ones that have run for long.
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
            // A stuck handler gets no place of another one.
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

    /// Gives up the abandoned tasks that have waited for long, beyond their limit.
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
        // A stuck handler must get one wanted task, which can displace an abandoned one.
        let has_wanted = |name: &&String| wanted.iter().any(|(_, entry)| entry.name == **name);
        let handlers = self.stuck.iter().filter(|_| self.handlers > 1).filter(has_wanted);
        Stalls { handlers: handlers.cloned().collect(), tasks: tasks.collect() }
    }
}
