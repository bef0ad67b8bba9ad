//! The project's own tasks: `cargo xtask help`.

#[macro_use]
extern crate harness;

mod bench;
mod ci;
mod copy;
mod dashboard;
#[cfg(feature = "servers")]
mod etcd;
#[cfg(feature = "servers")]
mod examples;
#[cfg(feature = "servers")]
mod faults;
mod fuzz;
mod layers;
mod licences;
#[cfg(feature = "servers")]
mod manual;
mod metadata;
#[cfg(feature = "servers")]
mod mirror;
mod mutants;
mod packages;
mod python;
#[cfg(feature = "servers")]
mod released;
#[cfg(feature = "servers")]
mod schema;
mod seeds;
#[cfg(feature = "servers")]
mod server;
mod sim;
mod spec;
mod task;

use std::process::ExitCode;

use clap::{CommandFactory as _, Parser};
use harness::command;

use command::{cargo, pass, words};
use task::{End, Result};

/// The project's own tasks
#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    /// Check everything that must hold before a change goes in; write nothing
    Ci,
    /// Format the sources and apply clippy's suggestions
    Fix,
    /// Check the crate table, outside crates, purity and the length of files
    Layers {
        /// Plant violations of each rule, and check that each is found
        #[arg(long)]
        plant: bool,
    },
    /// Check the types, the lints and the format of the dashboard's files
    Dashboard,
    /// Check the licences of everything that is linked
    Licences,
    /// Package every crate, and compile clients for Windows and macOS
    Packages,
    /// Check the Python scripts (needs ruff and mypy)
    Python,
    /// Check that each rule has its code, test and mutant
    Spec {
        /// Rules to print in full
        rules: Vec<String>,
    },
    /// Simulate clusters, one for each seed
    Sim(sim::Asked),
    /// Search for deliberate bugs, each of which a checker must find
    Mutants(mutants::Arguments),
    /// Fuzz the decoders of frames, values, keys, snapshots and backups (needs a C++ compiler)
    Fuzz(fuzz::Arguments),
    /// Print exit codes and messages of the real binary for bad input
    BadInput,
    /// Measure the release build, mostly with real server processes
    Bench {
        benchmark: bench::Benchmark,
        /// Options of peers, scaling, instructions, consensus, http or http-readers; `-- --help` lists them
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<std::ffi::OsString>,
    },
    #[cfg(feature = "servers")]
    #[command(flatten)]
    WithServers(WithServers),
}

// Tasks that start real servers.
#[cfg(feature = "servers")]
#[derive(clap::Subcommand)]
enum WithServers {
    /// Cut the power of a file system under real servers (needs root, a loop device and ext4)
    Powercut(faults::powercut::Arguments),
    /// Kill real servers at any system call (needs strace)
    Killpoints(faults::killpoints::Arguments),
    /// Flip bits in the files of servers: each must be detected and repaired, and never be served
    Flips(faults::flips::Arguments),
    /// Fill the disks of real servers, and make room again (needs root, a loop device and ext4)
    FullDisk(faults::full::Arguments),
    /// Check that data, servers and programs of released versions work with this tree (needs bash and curl)
    Released {
        #[command(subcommand)]
        action: Option<released::Action>,
    },
    /// Check etcd's API with real clients, beside etcd, under faults, or at its limits
    #[command(subcommand)]
    Etcd(etcd::Check),
    /// Run the example crates
    Examples {
        /// Build the smallest example from nothing, and print how long it takes
        #[arg(long)]
        build_time: bool,
    },
    /// Run the commands in the README and the manual, and check their links (needs curl and openssl)
    Manual(manual::Arguments),
    /// Compare the replies of the HTTP API with its description (needs schemathesis)
    Schema(schema::Arguments),
    /// What the pages of the manual get when they call cargo
    #[command(hide = true)]
    ManualCargo(manual::project::Arguments),
}

fn main() -> ExitCode {
    let Some(name) = std::env::args().nth(1) else {
        return if Task::command().print_help().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    };
    // The planted binary is also the server with the bugs, so that no build replaces the real one.
    #[cfg(feature = "servers")]
    if mutants::is_planted() && ["serve", "guard"].contains(&name.as_str()) {
        return atomix_cli::run(|registry| registry);
    }
    match run(Task::parse()) {
        Ok(End::Passed) => ExitCode::SUCCESS,
        Ok(End::Failed) => ExitCode::FAILURE,
        Ok(End::Skipped(why)) => {
            println!("{name}: skipped: {why}");
            ExitCode::SUCCESS
        }
        Ok(End::Code(code)) => code,
        Err(problem) => {
            eprintln!("{name}: FAILED: {problem}");
            if problem.is::<clap::Error>() { ExitCode::from(2) } else { ExitCode::FAILURE }
        }
    }
}

fn run(task: Task) -> Result<End> {
    match task {
        Task::Ci => ci::run(),
        Task::Fix => fix(),
        Task::Layers { plant } => layers::run(plant),
        Task::Dashboard => dashboard::run(),
        Task::Licences => licences::run(),
        Task::Packages => packages::run(),
        Task::Python => python::run(),
        Task::Spec { rules } => spec::run(&rules),
        Task::Sim(arguments) => sim::run(&arguments),
        Task::Mutants(arguments) => mutants::run(&arguments),
        Task::Fuzz(arguments) => fuzz::run(&arguments),
        Task::BadInput => bad_input(),
        Task::Bench { benchmark, arguments } => bench::run(benchmark, &arguments),
        #[cfg(feature = "servers")]
        Task::WithServers(task) => match task {
            WithServers::Powercut(arguments) => server::run(faults::powercut::run(&arguments)),
            WithServers::Killpoints(arguments) => server::run(faults::killpoints::run(&arguments)),
            WithServers::Flips(arguments) => faults::flips::run(arguments),
            WithServers::FullDisk(arguments) => server::run(faults::full::run(&arguments)),
            WithServers::Released { action } => server::run(released::run(action)),
            WithServers::Examples { build_time: true } => examples::build_from_nothing(),
            WithServers::Examples { build_time: false } => examples::run(),
            WithServers::Etcd(check) => etcd::run(&check),
            WithServers::Manual(arguments) => manual::run(&arguments),
            WithServers::Schema(arguments) => server::run(schema::run(&arguments)),
            WithServers::ManualCargo(arguments) => manual::project::run(&arguments),
        },
    }
}

/// Applies what clippy and rustfmt can mend.
fn fix() -> Result<End> {
    pass(&mut cargo(&words("clippy --workspace --all-targets --fix --allow-dirty --allow-staged")))?;
    pass(&mut cargo(&["fmt", "--all"]))?;
    Ok(End::Passed)
}

/// Prints the table of a test of the command line.
fn bad_input() -> Result<End> {
    pass(&mut cargo(&words(
        "test --quiet --package atomix-cli --test processes bad_input:: -- --nocapture",
    )))?;
    Ok(End::Passed)
}
