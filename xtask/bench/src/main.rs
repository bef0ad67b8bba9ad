//! The program that runs all benchmarks. It requires Linux.
//!
//! `cargo xtask bench NAME` builds this program and the server with the `dist` profile (or the one given with
//! `--profile`), and then runs the named benchmark.

#[macro_use]
extern crate harness;

mod benchmark;
mod measure;
mod operations;
mod peers;
mod standalone;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use harness::task::{End, Result};

use benchmark::Benchmark;

/// Runs a benchmark
#[derive(Parser)]
#[command(
    bin_name = "cargo xtask bench",
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true
)]
struct Arguments {
    /// A benchmark without options
    #[arg(required = true)]
    benchmark: Option<Benchmark>,
    #[command(subcommand)]
    command: Option<Command>,
}

// Benchmarks with options, and processes that benchmarks start.
#[derive(clap::Subcommand)]
enum Command {
    /// Atomix beside etcd, ZooKeeper, and three durable copies without consensus (the floor)
    Peers(peers::comparison::Options),
    /// Writes, reads and idle cost of an application with an embedded server
    Embedded(peers::embedded::Options),
    /// The HTTP API beside etcd's JSON gateway
    Http(peers::http::rates::Options),
    /// Memory of a server whose readers of events stand still
    HttpReaders(peers::http::readers::Options),
    /// The task queue beside BullMQ on Redis
    Tasks(peers::tasks::Options),
    /// The rate limiter beside `put`, and beside a limiter in Lua on Redis
    RateLimiter(peers::rate_limiter::Options),
    /// A journal beside `put`, and beside JetStream and Redis Streams
    Journal(peers::journal::Options),
    /// Latency of every resource through every interface, with and without TLS
    #[cfg(feature = "others")]
    Width(peers::width::Options),
    /// Memory of servers at their quota, with the most wasteful data of each kind
    Quota(standalone::quota::Options),
    /// One member of the floor
    #[command(hide = true)]
    Floor(peers::floor::Options),
    /// Some clients of a crowd
    #[command(hide = true)]
    Holders(peers::crowd::holders::Options),
    /// One instance of the application in the `embedded` benchmark
    #[command(hide = true, subcommand)]
    Application(peers::embedded::application::Setup),
    /// The time of a sync
    #[command(hide = true)]
    Syncs { file: PathBuf },
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if cfg!(debug_assertions) {
        eprintln!("bench: this is a debug build, so its figures mean nothing");
    }
    match run(arguments) {
        Ok(End::Passed | End::Skipped(_)) => ExitCode::SUCCESS,
        Ok(End::Failed) => ExitCode::FAILURE,
        Ok(End::Code(code)) => code,
        Err(problem) => {
            eprintln!("bench: FAILED: {problem}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: Arguments) -> Result<End> {
    let Some(command) = arguments.command else {
        return standalone::run(arguments.benchmark.ok_or("name a benchmark")?);
    };
    match command {
        Command::Peers(options) => peers::drive(peers::comparison::run(&options))?,
        Command::Embedded(options) => peers::drive(peers::embedded::run(&options))?,
        Command::Http(options) => peers::drive(peers::http::rates::run(&options))?,
        Command::HttpReaders(options) => peers::drive(peers::http::readers::run(&options))?,
        Command::Tasks(options) => peers::drive(peers::tasks::run(&options))?,
        Command::RateLimiter(options) => peers::drive(peers::rate_limiter::run(&options))?,
        Command::Journal(options) => peers::drive(peers::journal::run(&options))?,
        #[cfg(feature = "others")]
        Command::Width(options) => peers::drive(peers::width::run(&options))?,
        Command::Quota(options) => return harness::server::run(standalone::quota::run(&options)),
        Command::Floor(options) => peers::floor::run(&options)?,
        Command::Holders(options) => peers::drive(peers::crowd::holders::run(&options))?,
        Command::Application(setup) => peers::drive(peers::embedded::application::run(setup))?,
        Command::Syncs { file } => peers::slow::disk::probe(&file)?,
    }
    Ok(End::Passed)
}

/// Returns the binary `atomix`, which cargo builds beside this program.
fn server_binary() -> Result<PathBuf> {
    Ok(std::env::current_exe()?.with_file_name("atomix"))
}
