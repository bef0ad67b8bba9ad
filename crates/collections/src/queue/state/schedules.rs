//! Ensures that a schedule adds at most one task for each *tick*, or scheduled time (L18). Clients decide
//! when a tick is due.
//!
//! The queue records the spans of time that each schedule has *covered* (already handled), rather than just
//! its last tick. If a client whose clock is a year ahead covers a future tick, the other clients can
//! therefore still submit the ticks before it.
//!
//! Hosts can have different data for a time zone, and may therefore convert the same local time to different
//! instants. For a cron schedule, the queue also records the covered spans in local time.

use atomix_resource::{Answer, Apply, CommandContext, Context, QueryContext};

use super::Queue;
use crate::queue::op::{
    Extras, LocalTick, NAME_BYTES, Rejected, SCHEDULES, ScheduleRecord, Schedules, Span, Tick, Unschedule,
};

impl Queue {
    fn tick(&mut self, cx: &mut Context<'_>, tick: LocalTick) -> Result<ScheduleRecord, Rejected> {
        let LocalTick { name, text, span, local, task } = tick;
        self.extend();
        if name.len().max(text.len()) > NAME_BYTES {
            return Err(Rejected::NameTooLong);
        }
        let mut record = match self.extension.schedules.get(&name) {
            Some(record) => record.clone(),
            None if self.extension.schedules.len() >= SCHEDULES => return Err(Rejected::TooManySchedules),
            None => ScheduleRecord::default(),
        };
        if (task.is_none() || record.covered.is_empty()) && record.text != text {
            record.text.clone_from(&text);
            self.local_ticks.remove(&name);
        }
        // If the descriptions differ, the client's local time may be in a different time zone.
        let local = local.filter(|_| record.text == text);
        let is_new_tick = span.from < span.to && !Span::any_covers(&record.covered, span.to);
        if is_new_tick && let Some(task) = task {
            let covered = self.local_ticks.get(&name).map_or(&[][..], Vec::as_slice);
            if local.is_some_and(|local| Span::any_covers(covered, local.to)) {
                // A task was already submitted for this local time. Don't mark the span as handled, because a
                // host with different time zone data may still need to submit a task within it.
                return Ok(record);
            }
            let submitted = self.enqueue(cx, vec![task], Some(span.to))?;
            if submitted.iter().any(|task| task.is_new) {
                record.last_tick = Some(span.to);
            }
            if let Some(local) = local {
                local.add_to(self.local_ticks.entry(name.clone()).or_default());
            }
        }
        span.add_to(&mut record.covered);
        self.extension.schedules.insert(name, record.clone());
        Ok(record)
    }
}

impl Apply<Tick> for Queue {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        Tick { name, text, span, task }: Tick,
    ) -> Result<ScheduleRecord, Rejected> {
        self.tick(
            cx,
            LocalTick { name, text, span, local: None, task: task.map(|task| (task, Extras::default())) },
        )
    }
}

impl Apply<LocalTick> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, tick: LocalTick) -> Result<ScheduleRecord, Rejected> {
        self.tick(cx, tick)
    }
}

impl Apply<Unschedule> for Queue {
    fn apply(&mut self, _: &mut CommandContext<'_>, Unschedule { name }: Unschedule) -> bool {
        self.extend();
        self.local_ticks.remove(&name);
        self.extension.schedules.remove(&name).is_some()
    }
}

impl Answer<Schedules> for Queue {
    fn answer(&self, _: &QueryContext, Schedules { name }: Schedules) -> Vec<(String, ScheduleRecord)> {
        let schedules = &self.extension.schedules;
        match name {
            Some(name) => schedules.get(&name).map(|record| (name, record.clone())).into_iter().collect(),
            None => schedules.iter().map(|(name, record)| (name.clone(), record.clone())).collect(),
        }
    }
}
