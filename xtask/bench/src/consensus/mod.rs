//! Measures consensus alone: three members in one process, logs in memory, empty payloads.
//!
//! Every system gets the same runtimes, clients and log container. Every measurement starts a fresh cluster.
//! The feature `openraft` adds openraft, set up like its own `benchmarks/minimal`.

mod atomix;
mod load;
#[cfg(feature = "openraft")]
mod openraft;
mod options;

use harness::task::Result;

use crate::measure::rounds::median;
use crate::measure::text::{cell, integer};
use load::rate;
pub(crate) use options::Options;

/// Returns the writes per second of one system with a number of outstanding writes.
type Measure = fn(&Options, usize) -> Result<f64>;

/// Columns of the table. Atomix is first.
const SYSTEMS: &[(&str, Measure)] = &[
    ("Atomix", |options, clients| rate(options, clients, atomix::start())),
    #[cfg(feature = "openraft")]
    ("openraft", |options, clients| rate(options, clients, openraft::start(openraft::Appends::Sequential))),
    #[cfg(feature = "openraft")]
    ("openraft pipelined", |options, clients| {
        rate(options, clients, openraft::start(openraft::Appends::Pipelined))
    }),
];

pub(crate) fn run(options: &Options) -> Result<()> {
    let Options { rounds, seconds, member_threads, client_threads, .. } = options;
    println!("Writes per second: median (min–max) of {rounds} rounds of {seconds:?}.");
    println!("Threads: {member_threads} for the members, {client_threads} more for the clients.");
    if cfg!(feature = "openraft") {
        println!("The ratio is against the better median of openraft.");
    } else {
        println!("openraft is not measured: build with `--features openraft`.");
    }
    let names: Vec<_> = SYSTEMS.iter().map(|(name, _)| *name).collect();
    println!("\n| outstanding | {} | ratio |", names.join(" | "));
    println!("|{}", "--:|".repeat(names.len() + 2));
    for clients in &options.outstanding {
        println!("| {} | {} |", integer(clients.get()), row(options, clients.get())?);
    }
    Ok(())
}

/// Measures all systems at one load, and returns their cells and the ratio. The first system rotates by
/// round.
fn row(options: &Options, clients: usize) -> Result<String> {
    let mut rates = vec![Vec::new(); SYSTEMS.len()];
    for round in 0..options.rounds.get() {
        for (column, (name, measure)) in SYSTEMS.iter().enumerate().cycle().skip(round).take(SYSTEMS.len()) {
            let rate = measure(options, clients);
            rates[column].push(rate.map_err(|error| format!("{name}, {clients} outstanding: {error}"))?);
        }
    }
    let mut cells: Vec<String> = rates.iter().map(|rates| cell(rates)).collect();
    let medians: Vec<f64> = rates.iter().map(|rates| median(rates)).collect();
    let best = medians[1..].iter().copied().reduce(f64::max);
    cells.push(best.map_or("–".into(), |best| format!("{:.2} ×", medians[0] / best)));
    Ok(cells.join(" | "))
}
