//! The project's development tasks. Run `cargo xtask help` to list them.
//!
//! This package doesn't link any Atomix crate, so it starts quickly and works even when those crates don't
//! compile. It forwards the tasks that need them to the package in `xtask/product`.

#[macro_use]
extern crate harness;

mod api;
mod bench;
pub mod breaks;
mod campaign;
mod chart;
mod check;
mod ci;
pub mod copy;
mod dist;
#[cfg(test)]
mod features;
mod fuzz;
mod ignored;
mod instructions;
mod javascript;
mod layers;
mod licenses;
pub mod metadata;
mod packages;
pub mod product;
pub mod python;
mod steps;
pub mod task;
mod typescript;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser};
use harness::command;

pub use ci::LINTER_VARIABLE;
use command::{cargo, pass, words};
use task::{End, Result};

/// The project's own tasks
#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    /// Check a change quickly: format, layers, the tests of the changed crates, and clippy
    Check(check::Arguments),
    /// Check everything that must hold before a change goes in; write nothing
    Ci(ci::Arguments),
    /// Run what takes too long for CI: the tests at their full size, new seeds, old releases and planted bugs
    Campaign(campaign::Arguments),
    /// Run the tests that `cargo test` ignores because they need a tool, if this machine has it
    Ignored(ignored::Arguments),
    /// Format the sources and apply clippy's suggestions
    Fix,
    /// Check the crate table, outside crates, purity and the length of files
    Layers {
        /// Plant violations of each rule, and check that each is found
        #[arg(long)]
        plant: bool,
    },
    /// Lint the documentation, and list the public items of the crates in xtask/api
    Api {
        /// Leave the listing as it is, and fail if it is stale
        #[arg(long)]
        check: bool,
    },
    /// Check the types, the lints and the format of all JavaScript
    Javascript,
    /// Check the types, the lints and the format of the TypeScript package
    Typescript {
        /// Run the package's tests instead
        #[arg(long)]
        tests: bool,
    },
    /// Lint the Helm chart, and generate the Kubernetes manifests from it (needs Helm)
    Chart,
    /// Check the licenses of all dependencies against deny.toml (needs cargo-deny)
    #[command(alias = "licences")]
    Licenses,
    /// Package every crate, and compile clients for Windows and macOS
    Packages {
        /// Also compile each crate from its package, which takes minutes
        #[arg(long)]
        verify: bool,
    },
    /// Build a tarball, a Debian package and wheels of the binary, and the npm package (needs cargo-deb)
    Dist(dist::Arguments),
    /// Check the Python scripts and the package (needs ruff and mypy)
    Python {
        /// Run the package's tests and the suite for all clients against real servers instead
        #[arg(long)]
        tests: bool,
    },
    /// Fuzz the decoders of frames, values, keys, snapshots and backups (needs a C++ compiler)
    Fuzz(fuzz::Arguments),
    /// Print exit codes and messages of the real binary for bad input
    BadInput,
    /// Count the instructions of a write and a read, in an optimised build (needs Valgrind)
    Instructions {
        /// Options, such as --check and --record; `-- --help` lists them
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<std::ffi::OsString>,
    },
    /// Measure an optimised build, mostly with real server processes
    Bench {
        /// Cargo's profile; packages use `dist`, and `release` builds in about half the time
        #[arg(long, default_value = "dist", value_parser = ["dist", "release"])]
        profile: String,
        /// Also build the server of this commit with the same settings, and measure both with this checkout's
        /// client (only for peers)
        #[arg(long, value_name = "COMMIT")]
        baseline: Option<String>,
        benchmark: bench::Benchmark,
        /// Options of the benchmark, if it has any; `-- --help` lists them
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<std::ffi::OsString>,
    },
}

/// Returns the command line of the launcher. It lists the tasks of the product without their arguments.
#[must_use]
pub fn command_line() -> clap::Command {
    let listed = product::TASKS.map(|(name, about)| clap::Command::new(name).about(about));
    Task::command().subcommands(listed)
}

/// Runs the task that the arguments of this process name.
#[must_use]
pub fn main() -> ExitCode {
    let arguments = Vec::from_iter(std::env::args_os().skip(1));
    if arguments.is_empty() {
        return if command_line().print_help().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    if product::is_meant(&arguments) {
        return task::exit_code(product::launch(&arguments));
    }
    let task = Task::from_arg_matches(&command_line().get_matches()).unwrap_or_else(|error| error.exit());
    task::exit_code(run(task))
}

fn run(task: Task) -> Result<End> {
    match task {
        Task::Check(arguments) => check::run(&arguments),
        Task::Ci(arguments) => ci::run(&arguments),
        Task::Campaign(arguments) => campaign::run(&arguments),
        Task::Ignored(arguments) => ignored::run(&arguments),
        Task::Fix => fix(),
        Task::Layers { plant } => layers::run(plant),
        Task::Api { check } => api::run(check),
        Task::Javascript => javascript::run(),
        Task::Typescript { tests: false } => typescript::check(&["lint"]),
        Task::Typescript { tests: true } => typescript::test(),
        Task::Chart => chart::run(),
        Task::Licenses => licenses::run(),
        Task::Packages { verify } => packages::run(verify),
        Task::Dist(arguments) => dist::run(&arguments),
        Task::Python { tests: false } => python::run(),
        Task::Python { tests: true } => python::check_package("test"),
        Task::Fuzz(arguments) => fuzz::run(&arguments),
        Task::BadInput => bad_input(),
        Task::Instructions { arguments } => instructions::run(&arguments),
        Task::Bench { profile, baseline, benchmark, arguments } => {
            bench::run(&profile, baseline.as_deref(), benchmark, &arguments)
        }
    }
}

/// Applies what clippy and rustfmt can fix.
fn fix() -> Result<End> {
    pass(&mut cargo(&words("clippy --workspace --all-targets --fix --allow-dirty --allow-staged")))?;
    pass(&mut cargo(&["fmt", "--all"]))?;
    Ok(End::Passed)
}

/// Prints the table of a test of the command line.
fn bad_input() -> Result<End> {
    pass(&mut cargo(&words("test --quiet --workspace --test processes bad_input:: -- --nocapture")))?;
    Ok(End::Passed)
}
