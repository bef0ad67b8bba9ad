//! Lists the commands and the global options, from the first line of their `--help` text.

use clap::{Arg, Args, Command};

use super::markdown::table;
use crate::args::{Cluster, command_line};

const INTRODUCTION: &str = "\
This page lists every `atomix` command. For a command's arguments, output and examples, run it with `--help`.
For an introduction, see [Command line](../operations/command-line.md).
";

const GLOBAL_OPTIONS: &str = "
## Global options

Every command that connects to a cluster accepts these options, either before or after the command's name. You
must specify the cluster with `--cluster` or its environment variable.
";

pub(super) fn page() -> String {
    let mut atomix = command_line().disable_help_subcommand(true);
    atomix.build();
    let mut client = Cluster::augment_args(Command::new("client")).disable_help_flag(true);
    client.build();
    let options = client.get_arguments().filter(|arg| !arg.is_hide_set()).map(option);
    let commands = table(["Command", "Description"], rows(&atomix));
    format!("{INTRODUCTION}{commands}{GLOBAL_OPTIONS}{}", table(["Option", "Description"], options))
}

/// Returns a row for each command below `parent` that you can run without naming a subcommand.
fn rows(parent: &Command) -> Vec<[String; 2]> {
    let mut found = Vec::new();
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        if !command.is_subcommand_required_set() {
            let name = command.get_bin_name().expect("the command is built").trim_start_matches("atomix ");
            found.push([name.into(), format!("{}.", command.get_about().expect("a description"))]);
        }
        found.extend(rows(command));
    }
    found
}

fn option(arg: &Arg) -> [String; 2] {
    let mut meaning = arg.get_help().expect("a description").to_string();
    if let [default] = arg.get_default_values() {
        meaning += &format!(" [default: {}]", default.display());
    }
    if let Some(variable) = arg.get_env() {
        meaning += &format!(" [env: {}]", variable.display());
    }
    [arg.to_string(), meaning]
}
