//! Imports tasks and schedules, and skips the records that were already imported.
//!
//! The queue can't detect a repeated import by looking for its tasks, because workers may have completed them
//! in the meantime. Instead, it remembers the *origin* of each record, which identifies the exported queue
//! and the task's ID there. For records without an origin, it counts how many records it has received from
//! each input.

use atomix_resource::{Answer, Apply, CommandContext, Context, Index, QueryContext, memory};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::Queue;
use super::keys::Admission;
use super::task::Task;
use super::worklog::{Undo, Worklog};
use crate::queue::op::{
    BATCH_TASKS, FullRecord, HasOrigins, Import, ImportId, ImportOnce, ImportOnceWith, ImportWith, Imported,
    Origin, QueueRecord, Rejected, SCHEDULES, ScheduleRecord, Selector, Span, TaskRecord, UndoRecord,
    WorklogRecord,
};

/// The number of imports for which a queue remembers its progress.
const KEPT_IMPORTS: usize = 16;

/// The ranges of task IDs that were imported. Each key consists of the source queue's hash and the last ID of
/// a range, and the value is the first ID of that range.
///
/// A range never includes an ID that wasn't imported, because an older export may still contain that task.
/// Invariant: the ranges of one exported queue neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Origins(#[serde(with = "atomix_resource::ordered")] OrdMap<(u64, Index), Index>);

impl Origins {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn memory(&self) -> usize {
        self.0.len() * memory::item::<(Origin, Index)>()
    }

    /// Returns the first and last ID of the first range that overlaps `from..=to`.
    fn overlapping(&self, queue: u64, from: u64, to: u64) -> Option<(Index, Index)> {
        let (&(found, last), &first) = self.0.range((queue, Index(from))..).next()?;
        (found == queue && first.0 <= to).then_some((first, last))
    }

    fn contains(&self, origin: Origin) -> bool {
        self.overlapping(origin.queue, origin.id.0, origin.id.0).is_some()
    }

    fn insert(&mut self, Origin { queue, id }: Origin) {
        let mut first = id;
        let mut last = id;
        while let Some((from, to)) =
            self.overlapping(queue, first.0.saturating_sub(1), last.0.saturating_add(1))
        {
            self.0.remove(&(queue, to));
            first = first.min(from);
            last = last.max(to);
        }
        self.0.insert((queue, last), first);
    }
}

impl Queue {
    pub(super) fn has_imported(&self) -> bool {
        !self.imports.is_empty() || !self.origins.is_empty()
    }

    fn imported(&self, import: ImportId) -> u64 {
        self.imports.iter().find(|(id, _)| *id == import).map_or(0, |(_, records)| *records)
    }

    fn import_record(&mut self, cx: &mut Context<'_>, (record, worklog): FullRecord) {
        match record {
            QueueRecord::Task(task) => self.import_task(cx, task, worklog),
            QueueRecord::Schedule(name, record, local) => self.import_schedule(name, record, local),
        }
    }

    fn import_task(&mut self, cx: &mut Context<'_>, record: TaskRecord, worklog: Option<WorklogRecord>) {
        let is_dead = record.is_dead;
        let is_rerun = record.extras.is_rerun;
        let mut task = Task::imported(record, cx.time());
        let is_awaited = worklog.as_ref().is_some_and(|it| it.keep_ms > 0 || it.progress.is_some());
        if let Some(worklog) = worklog {
            *task.worklog_mut() = Worklog::imported(worklog, is_dead, cx.time());
        }
        if is_dead {
            let id = self.next_number(cx);
            self.insert_dead(id, task);
            return;
        }
        // A rerun is normally accepted only if the earlier task with the same key is in progress. That task
        // was in progress at the time of the export, but it was imported as waiting. Pass it to `admission`
        // as a task that is about to finish, so that the rerun is still queued behind it.
        let followed = task.key().and_then(|key| self.keys.get(key)).filter(|_| is_rerun);
        match task.key().map_or(Admission::Free, |key| self.admission(key, false, followed.as_slice())) {
            Admission::Taken(_) => return self.import_displaced(cx, task),
            Admission::After(first) => task.additions_mut().predecessor = Some(first),
            Admission::Free => {}
        }
        let id = self.add(cx, task);
        if is_awaited {
            self.outcomes.track(id);
        }
    }

    /// Treats an imported task whose key is taken as canceled, so that the steps that it has begun are undone. If
    /// the task that has the key is a copy of it, that task continues those steps instead.
    fn import_displaced(&mut self, cx: &Context<'_>, mut task: Task) {
        let seed = |task: &Task| task.worklog().map(|worklog| worklog.seed);
        let key = Selector::Key(task.key().unwrap_or_default().into());
        let is_copy = self
            .select_all(&key)
            .any(|id| self.task(id).is_some_and(|(_, other)| seed(other) == seed(&task)));
        if self.undos.has_handler && task.has_steps() && !is_copy {
            let record = UndoRecord { is_removed: true, ..UndoRecord::default() };
            task.worklog_mut().undo = Some(Undo { record, due: Some(cx.time()) });
            let id = self.next_number(cx);
            self.insert_dead(id, task);
        }
    }

    /// Merges an imported schedule into the queue's record. Time spans that were already handled are never
    /// removed, so no scheduled time gets a second task.
    fn import_schedule(&mut self, name: String, new: ScheduleRecord, local: Vec<Span>) {
        let empty = || ScheduleRecord { text: new.text.clone(), ..ScheduleRecord::default() };
        let record = self.extension.schedules.entry(name.clone()).or_insert_with(empty);
        record.last_tick = record.last_tick.max(new.last_tick);
        new.covered.into_iter().for_each(|span| span.add_to(&mut record.covered));
        // If the descriptions differ, the imported local times may be in a different time zone.
        if record.text == new.text && !local.is_empty() {
            let covered = self.local_ticks.entry(name).or_default();
            local.into_iter().for_each(|span| span.add_to(covered));
        }
    }

    fn check_import(&self, records: &[FullRecord]) -> Result<(), Rejected> {
        if records.len() > BATCH_TASKS {
            return Err(Rejected::TooManyTasks);
        }
        for (record, worklog) in records {
            record.check()?;
            worklog.iter().try_for_each(WorklogRecord::check)?;
        }
        let schedules = &self.extension.schedules;
        let is_new = |(record, _): &&FullRecord| matches!(record, QueueRecord::Schedule(name, ..) if !schedules.contains_key(name));
        if schedules.len() + records.iter().filter(is_new).count() > SCHEDULES {
            return Err(Rejected::TooManySchedules);
        }
        Ok(())
    }
}

impl Apply<Import> for Queue {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        Import { import, first, records }: Import,
    ) -> Result<u64, Rejected> {
        let records = records.into_iter().map(|record| (record, None)).collect();
        self.apply(cx, ImportWith { import, first, records })
    }
}

impl Apply<ImportWith> for Queue {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        ImportWith { import, first, records }: ImportWith,
    ) -> Result<u64, Rejected> {
        self.extend();
        self.check_import(&records)?;
        let before = self.imported(import);
        let Some(repeated) = before.checked_sub(first).filter(|repeated| *repeated < records.len() as u64)
        else {
            return Ok(before);
        };
        let total = first.saturating_add(records.len() as u64);
        for record in records.into_iter().skip(repeated as usize) {
            self.import_record(cx, record);
        }
        self.imports.retain(|(id, _)| *id != import);
        self.imports.insert(0, (import, total));
        self.imports.truncate(KEPT_IMPORTS);
        self.serve(cx);
        Ok(total)
    }
}

impl Answer<Imported> for Queue {
    fn answer(&self, _: &QueryContext, Imported { import }: Imported) -> u64 {
        self.imported(import)
    }
}

impl Apply<ImportOnce> for Queue {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        ImportOnce { records }: ImportOnce,
    ) -> Result<(), Rejected> {
        let records = records.into_iter().map(|(origin, record)| (origin, (record, None))).collect();
        self.apply(cx, ImportOnceWith { records })
    }
}

impl Apply<ImportOnceWith> for Queue {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        ImportOnceWith { records }: ImportOnceWith,
    ) -> Result<(), Rejected> {
        self.extend();
        let (origins, records): (Vec<Origin>, Vec<FullRecord>) = records.into_iter().unzip();
        self.check_import(&records)?;
        for (origin, record) in origins.into_iter().zip(records) {
            if !self.origins.contains(origin) {
                self.origins.insert(origin);
                self.import_record(cx, record);
            }
        }
        self.serve(cx);
        Ok(())
    }
}

impl Answer<HasOrigins> for Queue {
    fn answer(&self, _: &QueryContext, HasOrigins { origins }: HasOrigins) -> Vec<bool> {
        origins.into_iter().take(BATCH_TASKS).map(|origin| self.origins.contains(origin)).collect()
    }
}
