//! Builds the parser of the command line.
//!
//! Defining the arguments of every command would take longer than many commands run. Each enum of commands
//! therefore has `#[command(defer = true)]`, and only the commands that a line mentions are completed.

use std::ffi::OsString;

use clap::builder::{Resettable, StyledStr};
use clap::{Command, CommandFactory};

use super::{global, help, output};

/// Builds the complete parser.
pub(crate) fn command_line() -> Command {
    build(&|_| true)
}

/// Builds a parser for these words. It has the names and descriptions of all other commands, but not their
/// arguments.
pub(crate) fn command_line_for(words: &[OsString]) -> Command {
    build(&|name| words.iter().any(|word| word == name))
}

fn build(is_wanted: &dyn Fn(&str) -> bool) -> Command {
    help::with_groups(complete(global::with_options(super::Command::command()), "", is_wanted))
}

/// Defines the arguments of `command`, or of its wanted subcommands. `path` is its full name, without `atomix`.
fn complete(command: Command, path: &str, is_wanted: &dyn Fn(&str) -> bool) -> Command {
    if command.has_subcommands() {
        return command.mut_subcommands(|subcommand| {
            if !is_wanted(subcommand.get_name()) && !subcommand.get_all_aliases().any(is_wanted) {
                return subcommand;
            }
            let path = format!("{path} {}", subcommand.get_name());
            complete(subcommand, path.trim_start(), is_wanted)
        });
    }
    // The texts of a struct of arguments would otherwise replace the command's own.
    let [about, long_about, after_help] =
        [command.get_about(), command.get_long_about(), command.get_after_help()]
            .map(Option::<&StyledStr>::cloned);
    let command = output::build_with_option(command, path);
    let after_help = after_help.or_else(|| command.get_after_help().cloned());
    command
        .about(Resettable::from(about))
        .long_about(Resettable::from(long_about))
        .after_help(Resettable::from(after_help))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        command_line().debug_assert();
    }

    #[test]
    fn a_command_keeps_its_own_texts() {
        let atomix = command_line();
        let check =
            atomix.find_subcommand("config").and_then(|config| config.find_subcommand("check")).unwrap();
        assert!(check.get_after_help().unwrap().to_string().contains("atomix config check"));
    }

    #[test]
    fn every_command_is_deferred_and_has_a_description() {
        let mut commands = Vec::from_iter(command_line_for(&[]).get_subcommands().cloned());
        while let Some(command) = commands.pop() {
            assert_eq!(command.get_arguments().count(), 0, "add `defer = true` to the enum of {command}");
            assert!(command.get_about().is_some(), "document the variant {command}");
            commands.extend(command.get_subcommands().cloned());
        }
    }
}
