//! What all parts of the demo use: the cluster, and the output of steps and checks.

use std::time::{Duration, Instant};

use atomix::Atomix;

use crate::args;
use crate::client::session;
use crate::cluster::Cluster;
use crate::exit::{Result, say};
use crate::output::table::Table;

/// Maximum wait for a single event.
pub(super) const WAIT: Duration = Duration::from_secs(15);

/// Maximum length of a line of the output.
const COLUMNS: usize = 100;

/// The cluster, and the steps and checks so far.
pub(super) struct Stage {
    pub(super) cluster: Cluster,
    pub(super) begin: Instant,
    /// Time of the previous step.
    step: Instant,
    parts: Vec<Part>,
}

/// A row of the summary.
struct Part {
    name: String,
    checks: usize,
    held: usize,
}

impl Stage {
    /// Starts three servers.
    pub(super) fn start() -> Result<Self> {
        let cluster = Cluster::start(&std::env::current_exe()?, 3, &[])?;
        Ok(Stage { cluster, begin: Instant::now(), step: Instant::now(), parts: Vec::new() })
    }

    /// Connects a new client.
    pub(super) async fn connect(&self) -> Result<Atomix> {
        // The demo causes its outages on purpose.
        session::print_warnings("off");
        session::connect(&args::Cluster::at(self.cluster.addresses()), session::TIMEOUT, false).await
    }

    /// Begins a part. The summary calls it by the letter of its title, and by `subject`.
    pub(super) fn part(&mut self, subject: &str, title: &str) {
        say!("\n{title}");
        let letter = title.split(' ').next().unwrap_or_default();
        self.parts.push(Part { name: format!("{letter} {subject}"), checks: 0, held: 0 });
        self.step = Instant::now();
    }

    /// Prints a step, with the time since the previous step.
    pub(super) fn step(&mut self, what: &str) {
        let took = milliseconds(std::mem::replace(&mut self.step, Instant::now()).elapsed());
        say!("  {:>6.2} s  {what} ({took})", self.begin.elapsed().as_secs_f64());
    }

    /// Prints the result of a check, and counts it for the summary.
    pub(super) fn check(&mut self, what: &str, measured: &str, held: bool) {
        let verdict = if held { "ok" } else { "FAILED" };
        let time = format!("  {:>6.2} s  ", self.begin.elapsed().as_secs_f64());
        let line = format!("{time}{verdict}: {what}: {measured}");
        if line.len() <= COLUMNS {
            say!("{line}");
        } else {
            let indent = " ".repeat(time.len() + verdict.len());
            say!("{time}{verdict}: {what}:\n{indent}  {measured}");
        }
        let part = self.parts.last_mut().expect("each check belongs to a part");
        part.checks += 1;
        part.held += usize::from(held);
    }

    pub(super) fn all_held(&self) -> bool {
        self.parts.iter().all(|part| part.held == part.checks)
    }

    /// Returns a row for each part.
    pub(super) fn summary(&self) -> Table {
        let mut table = Table::new(["part", "checks that held"]);
        for Part { name, checks, held } in &self.parts {
            let failed = if held == checks { "" } else { ": see FAILED above" };
            table.row([name, &format!("{held} of {checks}{failed}")]);
        }
        table
    }
}

/// Formats a duration.
pub(super) fn milliseconds(time: Duration) -> String {
    format!("{:.0} ms", time.as_secs_f64() * 1_000.0)
}
