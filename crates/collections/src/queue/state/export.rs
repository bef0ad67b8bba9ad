//! Reads a queue from a snapshot for an export. The fields must be read in the order in which
//! [`snapshot`](super::snapshot) writes them.

use std::collections::BTreeMap;
use std::iter::{self, Peekable};
use std::time::Duration;

use atomix_resource::parts::{Deadlines, WaitQueue, Watchers};
use atomix_resource::{Caller, ClusterTime, Index, RestoreError, Stored, StoredList, TimerId};
use serde::de::DeserializeOwned;

use super::Extension;
use super::control::Control;
use super::grants::Grant;
use super::health::Health;
use super::import::Origins;
use super::outcomes::Outcomes;
use super::pacing::Pacing;
use super::snapshot::{BoundedWaitsForm, ControlForm, LastAttemptsForm};
use super::snapshot_steps::Head;
use super::task::{Additions, Details, Task};
use super::worklog::Worklog;
use crate::queue::QueueSettings;
use crate::queue::op::{
    FullRecord, ImportId, Item, Kept, KeptRecord, QueueRecord, Span, TaskRecord, UndoRecord,
};

type Read<T> = Result<T, RestoreError>;
/// An exported record, with its ID if it is a task or `None` if it is a schedule.
type Record = (Option<Index>, FullRecord);
type Items = Box<dyn Iterator<Item = Read<(Index, Item)>>>;

/// The contents of a queue, as read from a snapshot for an export.
#[derive(Debug)]
pub struct StoredQueue<I, R> {
    /// The queue's settings.
    pub settings: QueueSettings,
    /// Whether the settings were set with `configure`. If they were, opening the queue doesn't replace them.
    pub is_configured: bool,
    /// Whether the queue is paused until someone resumes it.
    pub is_paused: bool,
    /// The time that remains of a pause that has a duration.
    pub resumes_in: Option<Duration>,
    /// An iterator that yields the queue's tasks in order of ID, and then its schedules. Tasks that were in
    /// progress are reported as waiting, unless they were aborted.
    pub records: I,
    /// Whether the queue has an undo handler.
    pub has_undo_handler: bool,
    /// An iterator that yields the results that the queue keeps.
    pub results: R,
}

/// Reads all tasks in one state (waiting, in progress or dead). A snapshot stores each task's `Item`,
/// `Details`, `Additions` and `Worklog` in four separate lists, which this reader joins.
struct Tasks {
    items: Peekable<Items>,
    details: StoredList<Details>,
    additions: Peekable<StoredList<(Index, Additions)>>,
    worklogs: Peekable<StoredList<(Index, Worklog)>>,
    is_dead: bool,
}

impl Tasks {
    fn new(
        items: impl Iterator<Item = Read<(Index, Item)>> + 'static,
        queue: &Stored,
        is_dead: bool,
    ) -> Self {
        let items: Items = Box::new(items);
        Tasks {
            items: items.peekable(),
            details: queue.no_list(),
            additions: queue.no_list().peekable(),
            worklogs: queue.no_list().peekable(),
            is_dead,
        }
    }

    /// Returns the ID of the next task. A read error is given the lowest ID, so that the caller reports it
    /// next.
    fn next_id(&mut self) -> Option<Index> {
        Some(self.items.peek()?.as_ref().map_or(Index::ZERO, |(id, _)| *id))
    }

    fn next(&mut self, now: ClusterTime) -> Read<Option<Record>> {
        let Some((id, item)) = self.items.next().transpose()? else { return Ok(None) };
        let mut task = Task { item, details: self.details.next().transpose()?.unwrap_or_default() };
        let additions = self.additions.next_if(|next| !next.as_ref().is_ok_and(|(later, _)| *later > id));
        if let Some((_, additions)) = additions.transpose()? {
            *task.additions_mut() = additions;
        }
        let worklog = self.worklogs.next_if(|next| !next.as_ref().is_ok_and(|(later, _)| *later > id));
        let worklog = worklog.transpose()?.map(|(_, worklog)| worklog.exported(now));
        Ok(Some((Some(id), (QueueRecord::Task(task.exported(self.is_dead, now)), worklog))))
    }
}

/// Reads a queue's settings, tasks, schedules and results from a snapshot.
///
/// `now` is the cluster time of the snapshot, from which the tasks' ages and remaining delays are calculated.
///
/// # Errors
/// Returns an error if the stored bytes aren't a valid queue.
pub fn stored_queue(
    mut queue: Stored,
    now: ClusterTime,
) -> Read<StoredQueue<impl Iterator<Item = Read<Record>>, impl Iterator<Item = Read<KeptRecord>>>> {
    let mut settings = QueueSettings { limits: queue.read()?, ..QueueSettings::default() };
    let waiting = queue.list()?;
    let in_hand: Vec<(Caller, (Index, Item))> = queue.read()?;
    let in_hand = BTreeMap::from_iter(in_hand.into_iter().map(|(_, task)| task));
    let dead = queue.list()?;
    let mut states = [
        Tasks::new(waiting, &queue, false),
        Tasks::new(in_hand.into_iter().map(Ok), &queue, false),
        Tasks::new(dead, &queue, true),
    ];
    queue.read::<(WaitQueue<()>, Option<TimerId>, Deadlines<Caller>)>()?;
    queue.read::<(Vec<(Index, Caller)>, Vec<(Caller, Index)>, Watchers<()>)>()?;

    let mut extension = Extension::default();
    if has_more(&mut queue)? {
        (settings.timing, extension) = queue.read()?;
        queue.read::<Vec<(Caller, Grant)>>()?;
        for tasks in &mut states {
            tasks.details = queue.list()?;
        }
    }
    let mut pacing = Pacing::default();
    let mut local_ticks = BTreeMap::<String, Vec<Span>>::new();
    if has_more(&mut queue)? {
        (settings.rate, pacing, local_ticks) = queue.read()?;
        for tasks in &mut states {
            tasks.additions = queue.list()?.peekable();
        }
    }

    let Control { aborted, pause_end } = control(&mut queue)?;
    let resumes_in = pause_end.remaining(&(), now);
    let is_paused = pacing.is_paused && resumes_in.is_none();

    let mut head = Head::default();
    let mut results = queue.no_list::<(Index, (ClusterTime, Kept))>();
    if has_more(&mut queue)? {
        head = queue.read()?;
        for tasks in &mut states {
            tasks.worklogs = queue.list()?.peekable();
        }
        results = queue.list()?;
    }
    settings.policy = head.policy;
    let has_undo_handler = head.has_undo_handler;

    let tasks = iter::from_fn(move || {
        let candidates = states.iter_mut().filter_map(|tasks| Some((tasks.next_id()?, tasks)));
        candidates.min_by_key(|(id, _)| *id)?.1.next(now).transpose()
    });
    let tasks = tasks.filter_map(move |read| match read {
        Ok((Some(id), record)) if aborted.contains_key(&id) => {
            Some(Ok((Some(id), to_be_undone(record).filter(|_| has_undo_handler)?)))
        }
        other => Some(other),
    });
    let schedules = extension.schedules.into_iter().map(move |(name, record)| {
        let local = local_ticks.remove(&name).unwrap_or_default();
        Ok((None, (QueueRecord::Schedule(name, record, local), None)))
    });
    let results = results.map(move |read| {
        read.map(|(id, (end, kept))| KeptRecord { id, ttl_ms: end.0.saturating_sub(now.0), kept })
    });
    let (is_configured, records) = (extension.is_configured, tasks.chain(schedules));
    Ok(StoredQueue { settings, is_configured, is_paused, resumes_in, has_undo_handler, records, results })
}

/// Converts an aborted task into one that waits to be undone. Returns `None` if it has no steps.
fn to_be_undone(record: FullRecord) -> Option<FullRecord> {
    let (QueueRecord::Task(task), Some(mut worklog)) = record else { return None };
    worklog.undo = Some(UndoRecord { is_removed: true, ..UndoRecord::default() });
    (!worklog.steps.is_empty())
        .then_some((QueueRecord::Task(TaskRecord { is_dead: true, ..task }), Some(worklog)))
}

/// Skips the optional fields that an export doesn't need, and reads the one that follows them.
fn control(queue: &mut Stored) -> Read<Control> {
    optional::<Vec<(ImportId, u64)>>(queue)?;
    optional::<Origins>(queue)?;
    optional::<Health>(queue)?;
    optional::<LastAttemptsForm>(queue)?;
    optional::<Outcomes>(queue)?;
    optional::<BoundedWaitsForm>(queue)?;
    Ok(optional::<ControlForm>(queue)?.unwrap_or_default().control)
}

fn optional<T: DeserializeOwned>(queue: &mut Stored) -> Read<Option<T>> {
    has_more(queue)?.then(|| queue.read()).transpose()
}

/// Returns whether an optional trailing field follows, and consumes its `Option` tag. A snapshot omits such a
/// field entirely if it is `None`.
fn has_more(queue: &mut Stored) -> Read<bool> {
    Ok(!queue.is_empty() && queue.read()?)
}
