//! What all parts of the demo use: the cluster, and the output of steps and checks.

use std::time::{Duration, Instant};

use atomix::Atomix;

use crate::args;
use crate::client::session;
use crate::exit::{Result, say};
use crate::output::table::Table;
use crate::process::cluster::Cluster;

/// Longest wait for a single event.
pub(super) const WAIT: Duration = Duration::from_secs(15);

/// The cluster, and the steps and checks so far.
pub(super) struct Stage {
    pub(super) cluster: Cluster,
    pub(super) begin: Instant,
    /// Time of the previous step.
    step: Instant,
    pub(super) checks: Table,
    pub(super) all_held: bool,
}

impl Stage {
    /// Starts three servers.
    pub(super) fn start() -> Result<Self> {
        let cluster = Cluster::start(&std::env::current_exe()?, 3, &[])?;
        let checks = Table::new(["check", "measured", "held"]);
        Ok(Stage { cluster, begin: Instant::now(), step: Instant::now(), checks, all_held: true })
    }

    /// Connects a new client.
    pub(super) async fn connect(&self) -> Result<Atomix> {
        session::connect(&args::Cluster::at(self.cluster.addresses()), session::TIMEOUT, false).await
    }

    /// Begins a part.
    pub(super) fn part(&mut self, title: &str) {
        say!("\n{title}");
        self.step = Instant::now();
    }

    /// Prints a step, with the time since the previous step.
    pub(super) fn step(&mut self, what: &str) {
        let took = milliseconds(std::mem::replace(&mut self.step, Instant::now()).elapsed());
        say!("  {:>6.2} s  {what} ({took})", self.begin.elapsed().as_secs_f64());
    }

    /// Prints the result of a check, and keeps it for the table.
    pub(super) fn check(&mut self, what: &str, measured: &str, held: bool) {
        let verdict = if held { "yes" } else { "NO" };
        say!("  {:>6.2} s  check: {what}: {measured}: {verdict}", self.begin.elapsed().as_secs_f64());
        self.checks.row([what, measured, verdict]);
        self.all_held &= held;
    }
}

/// Formats a duration.
pub(super) fn milliseconds(time: Duration) -> String {
    format!("{:.0} ms", time.as_secs_f64() * 1_000.0)
}
