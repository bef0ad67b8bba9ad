//! Rate, latency and pauses of operations.

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

/// What clients saw in a span of time.
pub(crate) struct Figures {
    begin: Instant,
    /// The last operation that ended.
    last: Instant,
    /// In microseconds.
    latency: Histogram<u64>,
    /// Longest time in which no operation ended.
    pub(crate) longest_pause: Duration,
    /// Length of the span; zero while it lasts.
    pub(crate) time: Duration,
}

impl Figures {
    /// Starts a span.
    pub(crate) fn new() -> Self {
        let latency = Histogram::new_with_bounds(1, 60_000_000, 3).expect("the bounds are right");
        let (now, zero) = (Instant::now(), Duration::ZERO);
        Figures { begin: now, last: now, latency, longest_pause: zero, time: zero }
    }

    /// Adds an operation that has ended now.
    pub(crate) fn add(&mut self, begin: Instant) {
        self.latency.saturating_record(begin.elapsed().as_micros() as u64);
        self.longest_pause = self.longest_pause.max(self.last.elapsed());
        self.last = Instant::now();
    }

    /// Adds the operations of another client.
    pub(crate) fn merge(&mut self, other: &Figures) {
        self.latency.add(&other.latency).expect("the bounds are equal");
        self.time = self.time.max(other.time);
    }

    /// Ends the span and starts the next one.
    pub(crate) fn take(&mut self) -> Figures {
        let next = Figures { last: self.last, ..Figures::new() };
        Figures { time: self.begin.elapsed(), ..std::mem::replace(self, next) }
    }

    /// Number of operations.
    pub(crate) fn count(&self) -> u64 {
        self.latency.len()
    }

    /// Operations per second.
    pub(crate) fn rate(&self) -> f64 {
        self.count() as f64 / self.time.as_secs_f64()
    }

    /// Describes the median and the 99th percentile of the latency.
    pub(crate) fn latencies(&self) -> String {
        format!("p50 {:.2} ms, p99 {:.2} ms", self.milliseconds(0.5), self.milliseconds(0.99))
    }

    /// A quantile of the latency.
    pub(crate) fn milliseconds(&self, quantile: f64) -> f64 {
        self.latency.value_at_quantile(quantile) as f64 / 1e3
    }
}
