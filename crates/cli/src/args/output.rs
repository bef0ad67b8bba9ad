//! The `--output` option, which selects the output format. Unlike `--json`, it never changes how input is
//! parsed.

use clap::{Args, ValueEnum};

/// The commands that accept `--output` even if they have no `--json` flag that controls their output. Most of
/// these commands print nothing themselves, print only a number, or always print JSON.
const WITHOUT_TEXT: &str = "set add, set remove, set contains, value clear, long get, long set, long add, \
    lock run, election run, shards run, shards remove, group join, group remove, semaphore run, semaphore set, barrier wait, \
    latch count-down, latch wait, tasks run, tasks work, tasks schedule, tasks cancel, tasks abort, \
    tasks run-now, tasks revive, tasks discard, tasks pause, tasks resume, tasks forget-schedule, \
    tasks cancel-group, tasks skip-undo, tasks remove-undo-handler, tasks sleep, \
    rate-limiter settle, rate-limiter reset, journal create, journal set, journal trim, delete, export";

/// A display order that puts `--output` after the other options in the help.
const LAST: usize = 100;

/// The `--output` option.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Output {
    /// Output format. This doesn't affect how arguments are parsed
    #[arg(long, short, value_name = "FORMAT")]
    output: Option<Format>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Text,
    Json,
}

impl Output {
    /// Returns whether the user asked for JSON output.
    pub(crate) fn is_json(self) -> bool {
        self.output == Some(Format::Json)
    }
}

/// Returns the definition of `--output`.
pub(super) fn option() -> clap::Arg {
    let holder = Output::augment_args(clap::Command::new("output"));
    holder.get_arguments().next().cloned().expect("`Output` has a field").display_order(LAST)
}

/// Builds a command that has no subcommands, with `--output` if it supports that. `path` is its full name,
/// without the leading `atomix`.
///
/// If a command's `--json` flag only affects its output, `--output json` simply sets that flag. If `--json`
/// also affects its input, the command declares its own [`Output`] field instead.
pub(super) fn build_with_option(command: clap::Command, path: &str) -> clap::Command {
    // A command's deferred arguments are only visible once it is built, and it then accepts no further ones.
    let mut without = command.clone();
    without.build();
    let has_output = without.get_arguments().any(|arg| arg.get_id() == "output");
    let prints_json = without.get_arguments().any(is_json_for_output);
    let needs_option = !has_output && (prints_json || WITHOUT_TEXT.split(", ").any(|name| name == path));
    let mut command = if needs_option { command.arg(option()) } else { without };
    command.build();
    // Use `mut_args`, because `mut_arg` would move the flag to the end of the help.
    command.mut_args(|arg| {
        if is_json_for_output(&arg) { arg.default_value_if("output", "json", "true") } else { arg }
    })
}

fn is_json_for_output(arg: &clap::Arg) -> bool {
    arg.get_id() == "json" && arg.get_help().is_some_and(|help| help.to_string().starts_with("Print JSON"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_listed_command_exists() {
        let atomix = crate::args::command_line();
        for path in WITHOUT_TEXT.split(", ") {
            let found = path.split(' ').try_fold(&atomix, |command, name| command.find_subcommand(name));
            assert!(found.is_some(), "{path}");
        }
    }
}
