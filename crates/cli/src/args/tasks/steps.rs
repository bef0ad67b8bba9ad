//! Arguments of the `atomix tasks` subcommands that a worker's command calls.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Subcommand};

use crate::args::At;
use crate::args::values::duration;

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum InHandler {
    /// In a worker's command, runs one step of the task and prints its output, unless an earlier attempt did
    #[command(after_help = "\
Example:
  atomix tasks step /orders charge --cluster 127.0.0.1:8701 -- ./charge.sh

If the step's command exits with 0, the queue stores its standard output, without the final line
break. Later attempts print that output instead of running the command. Otherwise, `tasks step` exits
with the command's code, so your script should use `set -e`.

A step runs again if its output wasn't stored. Its command should therefore pass ATOMIX_STEP_KEY,
which is the same in every attempt, as an idempotency key to the service that it calls. To apply
writes to Atomix exactly once, commit them with `tasks step` in `atomix txn`.

If the output is larger than 256 KiB or isn't the JSON that you asked for, the task becomes dead.")]
    Step {
        #[command(flatten)]
        step: NamedStep,
        /// Parse and print the output as JSON
        #[arg(long)]
        json: bool,
        /// Command to run, and its arguments
        #[arg(last = true, required = true, value_name = "COMMAND")]
        command: Vec<OsString>,
    },
    /// In a worker's command, makes the task wait without occupying the worker or using up an attempt
    #[command(after_help = "\
Example:
  atomix tasks sleep /orders cool-off 1h --cluster 127.0.0.1:8701

Exits with 0 if the duration has passed since the task first got here. Otherwise, it exits with 1,
and your script must exit too. The worker then runs the script again when the time has passed.")]
    Sleep {
        #[command(flatten)]
        step: NamedStep,
        /// How long to wait
        #[arg(value_parser = duration)]
        duration: Duration,
    },
    /// In a worker's command, publishes the task's progress for `atomix tasks follow`
    Progress {
        #[command(flatten)]
        at: At,
        /// Progress of up to 4 KiB. If it is omitted or `-`, it is read from standard input
        #[arg(allow_negative_numbers = true)]
        value: Option<String>,
        /// Parse the value as JSON
        #[arg(long)]
        json: bool,
    },
    /// In a worker's command, sets the result with which the task completes if the command exits with 0
    Return {
        /// Result of up to 256 KiB. If it is omitted or `-`, it is read from standard input
        #[arg(allow_negative_numbers = true)]
        value: Option<String>,
        /// Parse the value as JSON
        #[arg(long)]
        json: bool,
    },
}

/// Arguments that select a step of the current task.
#[derive(Debug, Args)]
pub(crate) struct NamedStep {
    #[command(flatten)]
    pub(crate) at: At,
    /// Name of the step. It must be the same in every attempt, and unique within the task
    pub(crate) name: String,
}
