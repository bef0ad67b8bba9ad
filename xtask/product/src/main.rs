//! The `cargo xtask` tasks that link Atomix's own crates. The launcher in `xtask` builds and runs this
//! program.

#[macro_use]
extern crate harness;

mod etcd;
mod examples;
mod faults;
mod manual;
mod mirror;
mod mutants;
mod released;
mod schema;
mod seeds;
mod server;
mod sim;
mod spec;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser};
use harness::command;
use xtask::{copy, metadata, python, task};

use task::{End, Result};

// `xtask::product::TASKS` describes these tasks.
#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    Spec {
        /// Rules whose code, tests and planted bugs to print, such as R2
        rules: Vec<String>,
    },
    Sim(sim::Asked),
    Mutants(mutants::Arguments),
    Powercut(faults::powercut::Arguments),
    Killpoints(faults::killpoints::Arguments),
    Flips(faults::flips::Arguments),
    FullDisk(faults::full::Arguments),
    Released {
        #[command(subcommand)]
        action: Option<released::Action>,
    },
    #[command(subcommand)]
    Etcd(etcd::Check),
    Examples,
    Manual(manual::Arguments),
    Schema(schema::Arguments),
    /// What the pages of the manual get when they call cargo
    #[command(hide = true)]
    ManualCargo(manual::project::Arguments),
}

fn command_line() -> clap::Command {
    let describe = |line: clap::Command, (name, about)| line.mut_subcommand(name, |task| task.about(about));
    xtask::product::TASKS.into_iter().fold(Task::command(), describe)
}

/// Checks a call that begins with `xtask`, whichever package has its task.
fn check_arguments(words: &[&str]) -> Result<()> {
    let own = command_line();
    let is_own = words.get(1).is_some_and(|name| own.find_subcommand(name).is_some());
    Ok(if is_own { own } else { xtask::command_line() }.try_get_matches_from(words).map(drop)?)
}

fn main() -> ExitCode {
    // The planted binary is also the server with the bugs, so that no build replaces the real one.
    let is_server = std::env::args_os().nth(1).is_some_and(|name| name == "serve" || name == "guard");
    if mutants::is_planted() && is_server {
        return atomix_cli::run(|registry| registry);
    }
    let task = Task::from_arg_matches(&command_line().get_matches()).unwrap_or_else(|error| error.exit());
    task::exit_code(run(task))
}

fn run(task: Task) -> Result<End> {
    match task {
        Task::Spec { rules } => spec::run(&rules),
        Task::Sim(arguments) => sim::run(&arguments),
        Task::Mutants(arguments) => mutants::run(&arguments),
        Task::Powercut(arguments) => server::run(faults::powercut::run(&arguments)),
        Task::Killpoints(arguments) => server::run(faults::killpoints::run(&arguments)),
        Task::Flips(arguments) => faults::flips::run(arguments),
        Task::FullDisk(arguments) => server::run(faults::full::run(&arguments)),
        Task::Released { action } => server::run(released::run(action)),
        Task::Examples => examples::run(),
        Task::Etcd(check) => etcd::run(&check),
        Task::Manual(arguments) => manual::run(&arguments),
        Task::Schema(arguments) => server::run(schema::run(&arguments)),
        Task::ManualCargo(arguments) => manual::project::run(&arguments),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_launcher_knows_each_task() {
        let line = command_line();
        let names = line.get_subcommands().filter(|task| !task.is_hide_set()).map(clap::Command::get_name);
        let mut names = Vec::from_iter(names);
        let mut listed = xtask::product::TASKS.map(|(name, _)| name);
        names.sort_unstable();
        listed.sort_unstable();
        assert_eq!(names, listed);
    }
}
