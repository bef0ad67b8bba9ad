//! Rate-limits warnings and errors, so that a single logging statement can't flood a server's log.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tracing::callsite::Identifier;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use crate::output::stderr;

/// How many lines one logging statement may produce in each `PERIOD`.
const MAX_LINES: u64 = 20;
const PERIOD: Duration = Duration::from_secs(60);

/// A `tracing` layer that rate-limits warnings and errors. For each logging statement, it stores the start of
/// the current period and the number of events since then.
#[derive(Default)]
pub(super) struct Repetitions(Mutex<HashMap<Identifier, (Instant, u64)>>);

impl Repetitions {
    /// Counts one event from `statement`, and returns the total for its current period.
    fn count(&self, statement: Identifier, now: Instant) -> u64 {
        let mut periods = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let period = periods.entry(statement).or_insert((now, 0));
        if now.duration_since(period.0) >= PERIOD {
            *period = (now, 0);
        }
        period.1 += 1;
        period.1
    }
}

impl<S: Subscriber> Layer<S> for Repetitions {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let statement = event.metadata();
        // Only limit warnings and errors. The audit log uses the `info` level and must be complete.
        if *statement.level() > Level::WARN {
            return true;
        }
        let number = self.count(statement.callsite(), Instant::now());
        if number == MAX_LINES + 1 {
            let target = statement.target();
            stderr::tell(format_args!(
                "a warning from {target} keeps repeating, so it will be suppressed for up to a minute"
            ));
        }
        number <= MAX_LINES
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    struct Counter(Arc<AtomicU64>);

    impl<S: Subscriber> Layer<S> for Counter {
        fn on_event(&self, _: &Event<'_>, _: Context<'_, S>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn each_warning_has_its_own_limit_and_other_lines_have_none() {
        let lines = Arc::new(AtomicU64::new(0));
        let log = tracing_subscriber::registry().with(Repetitions::default()).with(Counter(lines.clone()));
        tracing::subscriber::with_default(log, || {
            for _ in 0..100 {
                tracing::warn!("one");
                tracing::error!("other");
                tracing::info!("audit");
            }
        });
        assert_eq!(lines.load(Ordering::Relaxed), 2 * MAX_LINES + 100);
    }

    #[test]
    fn a_warning_returns_in_the_next_period() {
        let statement = tracing::callsite!(name: "", kind: tracing::metadata::Kind::EVENT, fields:);
        let (repetitions, start) = (Repetitions::default(), Instant::now());
        let count = |after| repetitions.count(Identifier(statement), start + after);
        for (second, expected) in [(0, 1), (59, 2), (60, 1), (119, 2), (130, 1), (189, 2), (190, 1)] {
            assert_eq!(count(Duration::from_secs(second)), expected, "after {second} s");
        }
    }
}
