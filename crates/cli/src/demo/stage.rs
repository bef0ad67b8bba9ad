//! The state that all parts of the demo share: the cluster, and the reporting of steps and checks.

use std::time::{Duration, Instant};

use atomix::Atomix;

use crate::args;
use crate::client::session;
use crate::cluster::Cluster;
use crate::exit::{Result, say};
use crate::output::table::Table;

/// How long to wait for any single event. It only has to catch a hang, and on a busy machine, a few hundred
/// consecutive writes can take many seconds.
pub(super) const WAIT: Duration = Duration::from_secs(60);

/// The maximum line length for a check. Longer results are split across two lines.
const COLUMNS: usize = 100;

/// The demo's cluster, and the results of the checks so far.
pub(super) struct Stage {
    pub(super) cluster: Cluster,
    pub(super) begin: Instant,
    /// When the previous step finished.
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
        // Don't warn about outages, because the demo causes them on purpose.
        session::print_warnings("off");
        session::connect(&args::Cluster::at(self.cluster.addresses()), session::TIMEOUT, false).await
    }

    /// Starts a new part and prints `title`. The summary lists the part under the title's first word, such as
    /// `(a)`, followed by `subject`.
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

    /// Returns a table that shows how many checks passed in each part.
    pub(super) fn summary(&self) -> Table {
        let mut table = Table::new(["part", "checks that held"]);
        for Part { name, checks, held } in &self.parts {
            let failed = if held == checks { "" } else { ": see FAILED above" };
            table.row([name, &format!("{held} of {checks}{failed}")]);
        }
        table
    }
}

/// Formats a duration as a whole number of milliseconds.
pub(super) fn milliseconds(time: Duration) -> String {
    format!("{:.0} ms", time.as_secs_f64() * 1_000.0)
}
