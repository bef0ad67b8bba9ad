//! Records the throughput, latency and longest pause of a series of operations.

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

/// What clients saw in a span of time.
#[derive(Debug)]
pub struct Figures {
    begin: Instant,
    /// The last operation that ended.
    last: Instant,
    /// In microseconds. The histogram grows with its greatest value.
    latency: Histogram<u64>,
    /// Longest time in which no operation ended.
    pub longest_pause: Duration,
    /// Length of the span; zero while it lasts.
    pub time: Duration,
}

impl Default for Figures {
    /// Starts a span.
    fn default() -> Self {
        let latency = Histogram::new(3).expect("three digits are possible");
        let now = Instant::now();
        let zero = Duration::ZERO;
        Figures { begin: now, last: now, latency, longest_pause: zero, time: zero }
    }
}

impl Figures {
    /// Adds an operation that has ended after all earlier ones.
    pub fn add(&mut self, begin: Instant, end: Instant) {
        self.latency += (end - begin).as_micros() as u64;
        self.longest_pause = self.longest_pause.max(end - self.last);
        self.last = end;
    }

    /// Adds the operations of another client.
    pub fn merge(&mut self, other: &Figures) {
        self.latency += &other.latency;
        self.time = self.time.max(other.time);
    }

    /// Ends the span and starts the next one.
    pub fn take(&mut self) -> Figures {
        let next = Figures { last: self.last, ..Figures::default() };
        Figures { time: self.begin.elapsed(), ..std::mem::replace(self, next) }
    }

    /// Number of operations.
    pub fn count(&self) -> u64 {
        self.latency.len()
    }

    /// Operations per second.
    pub fn rate(&self) -> f64 {
        self.count() as f64 / self.time.as_secs_f64()
    }

    /// Describes the median and the 99th percentile of the latency.
    pub fn latencies(&self) -> String {
        format!("p50 {:.2} ms, p99 {:.2} ms", self.milliseconds(0.5), self.milliseconds(0.99))
    }

    /// A quantile of the latency.
    pub fn milliseconds(&self, quantile: f64) -> f64 {
        self.latency.value_at_quantile(quantile) as f64 / 1e3
    }
}
