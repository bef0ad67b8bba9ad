//! Measures Atomix beside etcd, ZooKeeper and the floor, and how its cost per write scales. Needs Linux.
//!
//! `cargo xtask bench peers` and `cargo xtask bench scaling` build and run this program.

mod chart;
mod client;
mod cluster;
mod floor;
mod load;
mod machine;
mod outage;
mod peers;
mod scaling;
mod system;

use std::process::ExitCode;

use clap::Parser;
use measure::Result;
use tokio::signal::unix::{SignalKind, signal};

/// Benchmarks with server processes on loopback
#[derive(Parser)]
enum Task {
    /// Atomix beside etcd, ZooKeeper, and three durable copies without consensus (the floor)
    Peers(peers::Options),
    /// Cost per write against members, sessions, keys, watchers and value size
    Scaling(scaling::Options),
    /// One member of the floor
    #[command(hide = true)]
    Floor(floor::Options),
}

fn main() -> ExitCode {
    let result = match Task::parse() {
        Task::Peers(options) => drive(peers::run(&options)),
        Task::Scaling(options) => drive(scaling::run(&options)),
        Task::Floor(options) => floor::run(&options),
    };
    if let Err(problem) = result {
        eprintln!("peer-bench: FAILED: {problem}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Runs a benchmark on two threads. A signal drops the benchmark, which kills its servers.
fn drive(benchmark: impl Future<Output = Result<()>>) -> Result<()> {
    if cfg!(debug_assertions) {
        eprintln!("peer-bench: this is a debug build, so its figures mean nothing");
    }
    measure::machine::allow_connections()?;
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?.block_on(async {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            result = benchmark => result,
            _ = interrupt.recv() => Err("interrupted".into()),
            _ = terminate.recv() => Err("terminated".into()),
        }
    })
}
