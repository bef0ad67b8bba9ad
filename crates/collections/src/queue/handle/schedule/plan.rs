//! Decides what a client should do next for a schedule. All times are Unix milliseconds on the client's wall
//! clock.

use super::{Missed, Schedule};
use crate::queue::op::{ScheduleRecord, Span};

/// How late a tick can be by default. This allows for a leader change, a restart, or clocks that differ.
const DEFAULT_TOLERANCE_MS: u64 = 60_000;

/// The next step for a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Wait until this time, because no tick is due before it. `None` means that the schedule has no more
    /// ticks.
    Wait(Option<u64>),
    /// Mark the span as handled, and submit a task for the scheduled time at the end of the span.
    Tick(Span),
    /// Mark the span as handled without submitting a task.
    Pass(Span),
}

impl Step {
    /// Returns the step that starts or restarts the schedule at `now`, ignoring earlier ticks.
    fn begin(now: u64) -> Self {
        Step::Pass(Span { from: now, to: now })
    }
}

impl Schedule {
    // Implements L18 of protocol/queues.md.
    pub(super) fn plan(&self, record: &ScheduleRecord, now: u64) -> Step {
        let Some(from) = self.last_covered(&record.covered, now) else { return Step::begin(now) };
        let next = self.tick_after(from);
        let Some(next) = next.filter(|next| *next <= now) else { return Step::Wait(next) };
        if !self.is_missed(next, now) || self.missed == Missed::All {
            return Step::Tick(Span { from, to: next });
        }
        if self.tolerance_ms.is_some() {
            let last_missed = now - self.tolerance_ms() - 1;
            if let Some(tick) = self.tick_after(last_missed).filter(|tick| *tick <= now) {
                return Step::Tick(Span { from: last_missed, to: tick });
            }
        }
        let latest = self.latest_tick(next, now);
        if self.missed == Missed::Skip && self.is_missed(latest, now) {
            return Step::begin(now);
        }
        Step::Tick(Span { from: latest - 1, to: latest })
    }

    /// Returns the step that records a changed schedule in the queue, or `None` if there is no change to
    /// record. The step marks all time up to `now` as handled, so that the new schedule doesn't submit tasks
    /// for times before the change.
    pub(super) fn change(&self, record: &ScheduleRecord, now: u64) -> Option<Step> {
        let from = self.last_covered(&record.covered, now).filter(|_| record.text != self.to_string())?;
        Some(Step::Pass(Span { from: from.min(now), to: now }))
    }

    /// Returns whether a client whose clock is far ahead already marked the upcoming ticks as handled.
    pub(super) fn is_covered_ahead(&self, record: &ScheduleRecord, now: u64) -> bool {
        self.last_covered(&record.covered, now)
            .is_some_and(|end| end.saturating_sub(now) > self.tolerance_ms())
    }

    fn tolerance_ms(&self) -> u64 {
        self.tolerance_ms.unwrap_or(DEFAULT_TOLERANCE_MS)
    }

    fn is_missed(&self, tick: u64, now: u64) -> bool {
        // `Missed::All` wants every tick, so a newer one never takes an older one's place.
        let can_be_superseded = self.tolerance_ms.is_none() && self.missed != Missed::All;
        now.saturating_sub(tick) > self.tolerance_ms()
            || (can_be_superseded && self.tick_after(tick).is_some_and(|next| next <= now))
    }

    /// Returns the time from which this client should look for the next tick, which is the end of a span that
    /// was already handled. Spans that start far in the future come from a wrong clock, so they are ignored
    /// for now.
    fn last_covered(&self, spans: &[Span], now: u64) -> Option<u64> {
        let spans =
            &spans[..spans.partition_point(|span| span.from <= now.saturating_add(self.tolerance_ms()))];
        // A client whose clock is ahead can leave a gap between two spans. If the gap's first tick hasn't
        // been missed, continue from the start of the gap.
        let has_open_tick = |pair: &&[Span]| {
            self.tick_after(pair[0].to).is_some_and(|tick| tick <= pair[1].from && !self.is_missed(tick, now))
        };
        spans.windows(2).find(has_open_tick).map(|pair| &pair[0]).or(spans.last()).map(|span| span.to)
    }

    /// Returns the most recent tick at or before `now`, given a tick that is known to be due. The search
    /// looks back twice as far in each round, so it remains fast even after a long outage.
    fn latest_tick(&self, due: u64, now: u64) -> u64 {
        let due_after = |time: u64| self.tick_after(time).filter(|tick| *tick <= now);
        let starts =
            (0..u64::BITS).map(|round| now.saturating_sub(1 << round)).take_while(|start| *start >= due);
        let recent = starts.filter_map(due_after).next().unwrap_or(due);
        std::iter::successors(Some(recent), |tick| due_after(*tick)).last().unwrap_or(recent)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const HOUR: u64 = 3_600_000;
    const YEAR: u64 = 8_760 * HOUR;

    #[test]
    fn the_next_step_follows_the_covered_spans_and_the_policy() {
        let hourly = Schedule::every(Duration::from_secs(3_600));
        let plan = |missed, spans: &[(u64, u64)], now| {
            let covered = spans.iter().map(|(from, to)| Span { from: *from, to: *to }).collect();
            hourly
                .clone()
                .missed(missed)
                .plan(&ScheduleRecord { text: hourly.to_string(), covered, last_tick: None }, now)
        };
        let tick = |from, to| Step::Tick(Span { from, to });
        for missed in [Missed::Latest, Missed::All, Missed::Skip] {
            assert_eq!(plan(missed, &[], 5), Step::begin(5));
            assert_eq!(plan(missed, &[(5, 5)], HOUR - 1), Step::Wait(Some(HOUR)));
            assert_eq!(plan(missed, &[(5, 5)], HOUR), tick(5, HOUR));
            assert_eq!(plan(missed, &[(5, 5)], HOUR + 60_000), tick(5, HOUR), "late, but not missed");
            assert_eq!(
                plan(missed, &[(5, 3 * HOUR)], HOUR),
                Step::Wait(Some(4 * HOUR)),
                "this clock is behind"
            );
            assert_eq!(
                plan(missed, &[(5, 5), (YEAR - 1, YEAR)], HOUR),
                tick(5, HOUR),
                "another clock is far ahead"
            );
            assert_eq!(
                plan(missed, &[(5, 5), (HOUR + 9, HOUR + 9)], HOUR),
                tick(5, HOUR),
                "another is a little ahead"
            );
            assert_eq!(plan(missed, &[(5, 5), (YEAR - 1, YEAR)], YEAR + 1), Step::Wait(Some(YEAR + HOUR)));
        }
        let late = YEAR + HOUR / 2;
        assert_eq!(plan(Missed::Latest, &[(5, 5)], late), tick(YEAR - 1, YEAR));
        assert_eq!(plan(Missed::All, &[(5, 5)], late), tick(5, HOUR));
        assert_eq!(plan(Missed::Skip, &[(5, 5)], late), Step::begin(late));
        assert_eq!(plan(Missed::Skip, &[(5, 5)], YEAR + 1), tick(YEAR - 1, YEAR));
        let changed =
            ScheduleRecord { text: "other".into(), covered: vec![Span { from: 5, to: 5 }], last_tick: None };
        assert_eq!(hourly.change(&changed, late), Some(Step::Pass(Span { from: 5, to: late })));
        assert_eq!(Schedule::every(Duration::MAX).plan(&changed, late), Step::Wait(None));
    }

    #[test]
    fn a_frequent_schedule_catches_up_after_downtime_only_if_asked_to() {
        let frequent = || Schedule::every(Duration::from_secs(10));
        for (schedule, expected) in [
            (frequent(), &[40][..]),
            (frequent().missed(Missed::Skip), &[40]),
            (frequent().missed(Missed::All), &[10, 20, 30, 40]),
            (frequent().tolerance(Duration::from_secs(30)), &[20, 30, 40]),
        ] {
            let mut record = ScheduleRecord { covered: vec![Span { from: 5, to: 5 }], ..Default::default() };
            assert_eq!(schedule.plan(&record, 19_999), Step::Tick(Span { from: 5, to: 10_000 }));
            let mut ticks = Vec::new();
            while let Step::Tick(span) = schedule.plan(&record, 45_000) {
                span.add_to(&mut record.covered);
                ticks.push(span.to / 1_000);
            }
            assert_eq!(ticks, expected, "{schedule:?}");
        }
    }
}
