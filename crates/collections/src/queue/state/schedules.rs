//! The ticks that have their tasks. Clients decide when a tick is due. The state only makes its task unique.
//!
//! A schedule keeps spans of time, and not only its last tick. So a client whose clock is a year ahead can
//! cover one tick in the future, and leave the ticks before it to the other clients.

use atomix_resource::{Answer, Apply, CommandContext, QueryContext};

use super::Queue;
use crate::queue::op::{NAME_BYTES, Rejected, SCHEDULES, ScheduleRecord, Schedules, Span, Tick, Unschedule};

/// Most spans of a schedule. Beyond that, the oldest gap counts as covered.
const SPANS: usize = 8;

impl ScheduleRecord {
    fn covers(&self, tick: u64) -> bool {
        self.covered.iter().any(|span| span.from < tick && tick <= span.to)
    }

    fn cover(&mut self, span: Span) {
        self.covered.push(Span { from: span.from.min(span.to), to: span.to });
        self.covered.sort_unstable();
        self.covered.dedup_by(|later, earlier| {
            let touches = later.from <= earlier.to;
            if touches {
                earlier.to = earlier.to.max(later.to);
            }
            touches
        });
        if self.covered.len() > SPANS {
            self.covered[1].from = self.covered[0].from;
            self.covered.remove(0);
        }
    }
}

impl Apply<Tick> for Queue {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        Tick { name, text, span, task }: Tick,
    ) -> Result<ScheduleRecord, Rejected> {
        self.extend();
        if name.len().max(text.len()) > NAME_BYTES {
            return Err(Rejected::NameTooLong);
        }
        let mut record = match self.extension.schedules.get(&name) {
            Some(record) => record.clone(),
            None if self.extension.schedules.len() >= SCHEDULES => return Err(Rejected::TooManySchedules),
            None => ScheduleRecord::default(),
        };
        if task.is_none() || record.covered.is_empty() {
            record.text = text;
        }
        let is_new_tick = span.from < span.to && !record.covers(span.to);
        if is_new_tick && let Some(task) = task {
            let submitted = self.enqueue(cx, vec![task], Some(span.to))?;
            if submitted.iter().any(|task| task.is_new) {
                record.last_tick = Some(span.to);
            }
        }
        record.cover(span);
        self.extension.schedules.insert(name, record.clone());
        Ok(record)
    }
}

impl Apply<Unschedule> for Queue {
    fn apply(&mut self, _: &mut CommandContext<'_>, Unschedule { name }: Unschedule) -> bool {
        self.extend();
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
