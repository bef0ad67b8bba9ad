//! `atomix demo`, which runs three server processes and their clients on this machine, injects failures and
//! checks the results.
//!
//! | part | what happens | what is checked |
//! |---|---|---|
//! | (a) | A map is written and read through every server. | Each server returns every key. |
//! | (b) | The leader is killed during a stream of writes. | No acknowledged write is lost or applied twice. |
//! | (c) | All servers are killed and restarted. | Same as (b). |
//! | (d), (e) | A lock holder is frozen, and the next holder is killed. | The fenced store rejects their late writes. |
//! | (f) | Three candidates join an election. The first leader is killed, and the second is frozen. | Same as (d) and (e). |
//! | (g) | A client watches a map while the leader is killed. | The client receives each change once. |
//! | (h) | Three members of a group run tasks for each other, and one is killed. | Each completed task ran exactly once. |
//! | (i) | Three clients publish to a topic, and send requests over a message bus. | All subscribers receive the same messages. |
//! | (j) | The servers switch to seeds, and each is replaced by one with an empty disk. | The new servers become the voters, and no write is lost. |
//!
//! Clients that the demo kills or freezes run as separate processes: see [`holder`] and [`member`]. All other
//! clients run in the demo's own process.

mod fenced_store;
pub(crate) mod holder;
pub(crate) mod member;
mod parts;
mod process;
mod stage;
mod tasks;
mod writer;

use std::time::Duration;

use self::stage::Stage;
use crate::cluster::Cluster;
use crate::exit::{Exit, Result, ensure, failure, say};
use crate::output::stderr;
use crate::signals::unless_interrupted;

/// The timeout for the whole demo. It is generous because it only has to catch a hang, and a busy machine can
/// need more than a minute.
const DEMO_TIMEOUT: Duration = Duration::from_secs(300);
/// How many lines of each server's log to print after a failure.
const LOG_LINES: usize = 15;

/// Runs the demo.
///
/// # Errors
/// Returns an error if a check fails, the demo takes too long, or a signal interrupts it.
pub(crate) async fn run() -> Result {
    let mut stage = Stage::start()?;
    let late = |_| failure!("the demo took too long; is this machine overloaded?");
    let parts = async { tokio::time::timeout(DEMO_TIMEOUT, parts::run(&mut stage)).await.map_err(late)? };
    let result = unless_interrupted(parts).await;
    let (summary, all_held) = (stage.summary(), stage.all_held());
    let is_interrupted = matches!(&result, Err(failure) if failure.exit == Exit::Interrupted);
    if !is_interrupted && (result.is_err() || !all_held) {
        show_logs(&stage.cluster);
    }
    stage.cluster.stop().await?;
    result?;
    say!("\n{summary}");
    let verdict = if all_held { "every check passed" } else { "at least one check FAILED" };
    say!(
        "{verdict}; the demo took {:.1} s and left no processes or files behind",
        stage.begin.elapsed().as_secs_f64()
    );
    ensure(all_held, "at least one of the demo's checks failed")
}

fn show_logs(cluster: &Cluster) {
    for server in 0..cluster.size() {
        let log = std::fs::read_to_string(cluster.log(server)).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        stderr::line(format_args!("-- end of the log of server {}:", server + 1));
        for line in &lines[lines.len().saturating_sub(LOG_LINES)..] {
            stderr::line(line);
        }
    }
}
