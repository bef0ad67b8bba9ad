//! Imports tasks and schedules.
//!
//! A task has no name by which a repeated import could find it, and a worker may have done it meanwhile. So the
//! queue counts the records that it got of each import, and skips them from then on.

use atomix_resource::{Answer, Apply, CommandContext, Context, QueryContext};

use super::Queue;
use super::keys::Admission;
use super::task::Task;
use crate::queue::op::{
    BATCH_TASKS, Import, ImportId, Imported, QueueRecord, Rejected, SCHEDULES, ScheduleRecord, Span,
    TaskRecord,
};

/// Number of imports that a queue remembers.
const KEPT_IMPORTS: usize = 16;

impl Queue {
    fn imported(&self, import: ImportId) -> u64 {
        self.imports.iter().find(|(id, _)| *id == import).map_or(0, |(_, records)| *records)
    }

    fn import_task(&mut self, cx: &mut Context<'_>, record: TaskRecord) {
        let is_dead = record.is_dead;
        let is_rerun = record.extras.is_rerun;
        let mut task = Task::imported(record, cx.time());
        if is_dead {
            let id = self.next_number(cx);
            self.dead.insert(id, task);
            return;
        }
        // The task that a rerun follows was in progress at the export, and waits now.
        let followed = task.key().and_then(|key| self.keys.get(key)).filter(|_| is_rerun);
        match task.key().map_or(Admission::Free, |key| self.admission(key, false, followed.as_slice())) {
            Admission::Taken(_) => return,
            Admission::After(first) => task.additions_mut().predecessor = Some(first),
            Admission::Free => {}
        }
        self.add(cx, task);
    }

    /// Covers the ticks of a schedule. The queue's own record only grows, so no tick gets a second task.
    fn import_schedule(&mut self, name: String, new: ScheduleRecord, local: Vec<Span>) {
        let empty = || ScheduleRecord { text: new.text.clone(), ..ScheduleRecord::default() };
        let record = self.extension.schedules.entry(name.clone()).or_insert_with(empty);
        record.last_tick = record.last_tick.max(new.last_tick);
        new.covered.into_iter().for_each(|span| span.add_to(&mut record.covered));
        // Local times of another schedule may be of another zone.
        if record.text == new.text && !local.is_empty() {
            let covered = self.local_ticks.entry(name).or_default();
            local.into_iter().for_each(|span| span.add_to(covered));
        }
    }

    fn check_import(&self, records: &[QueueRecord]) -> Result<(), Rejected> {
        if records.len() > BATCH_TASKS {
            return Err(Rejected::TooManyTasks);
        }
        records.iter().try_for_each(QueueRecord::check)?;
        let schedules = &self.extension.schedules;
        let is_new = |record: &&QueueRecord| matches!(record, QueueRecord::Schedule(name, ..) if !schedules.contains_key(name));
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
        self.extend();
        self.check_import(&records)?;
        let before = self.imported(import);
        let Some(repeated) = before.checked_sub(first).filter(|repeated| *repeated < records.len() as u64)
        else {
            return Ok(before);
        };
        let total = first.saturating_add(records.len() as u64);
        for record in records.into_iter().skip(repeated as usize) {
            match record {
                QueueRecord::Task(task) => self.import_task(cx, task),
                QueueRecord::Schedule(name, record, local) => self.import_schedule(name, record, local),
            }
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
