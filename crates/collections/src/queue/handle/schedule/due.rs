//! Runs a schedule one call at a time, for a gateway that keeps nothing between its caller's requests.

use std::time::Duration;

use atomix_resource::{Consistency, Handle};

use super::plan::Step;
use super::{FullTask, Schedule, send, wall_clock};
use crate::queue::error::QueueError;
use crate::queue::op::{LocalTick, Schedules, Span};
use crate::queue::state::Queue;

/// The most spans that one call records, so that catching up after a long outage doesn't make it time out.
const MAX_SPANS: usize = 32;

/// Handles the ticks that are due, and returns how long it is until the next one, if there is one.
pub(in crate::queue::handle) async fn submit_due(
    queue: &Handle<Queue>,
    name: &str,
    schedule: &Schedule,
    task: &FullTask,
    is_start: bool,
) -> Result<Option<Duration>, QueueError> {
    let (_, found) = queue.query(&Schedules { name: Some(name.into()) }, Consistency::Linearizable).await?;
    let mut record = found.into_iter().next().map(|(_, record)| record).unwrap_or_default();
    let mut change = schedule.change(&record, wall_clock::now()).filter(|_| is_start);
    // The spans that the queue skipped without recording them, because their local time already had a task.
    // The next call sends them again, so counting them toward the limit could prevent all progress.
    let mut repeated = Vec::new();
    let mut recorded = 0;
    while recorded < MAX_SPANS {
        let now = wall_clock::now();
        let (span, task) = match change.take().unwrap_or_else(|| schedule.plan(&record, now)) {
            Step::Tick(span) => (span, Some(task.clone())),
            Step::Pass(span) => (span, None),
            Step::Wait(tick) => return Ok(tick.map(|tick| Duration::from_millis(tick - now))),
        };
        let local = task.as_ref().and_then(|_| schedule.local(span));
        let tick = LocalTick { name: name.into(), text: schedule.to_string(), span, local, task };
        record = match send(queue, tick).await {
            Ok(Ok(present)) => present,
            // An error would hide that the earlier steps took effect, so leave it to the next call.
            _ if recorded > 0 => break,
            Ok(Err(rejected)) => return Err(rejected.into()),
            Err(error) => return Err(error.into()),
        };
        if local.is_some() && !Span::any_covers(&record.covered, span.to) {
            span.add_to(&mut repeated);
        } else {
            recorded += 1;
        }
        for span in &repeated {
            span.add_to(&mut record.covered);
        }
    }
    Ok(Some(Duration::ZERO))
}
