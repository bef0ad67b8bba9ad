//! Global options, which may appear before the command, as in `atomix --cluster 127.0.0.1:8701 status`.
//!
//! We can't use clap's global options, because they can't be required and they apply to every command.
//! `--cluster` must be required for clients and rejected by `atomix serve`. Instead, each command declares
//! its own options, and [`move_after_command`] moves them after the command before clap parses them.

use std::ffi::{OsStr, OsString};

use clap::{Arg, Args, Command};

use super::{Cluster, output};

/// The commands that run or check a server. Unlike other commands, these reject a connection option that they
/// don't support, because silently ignoring an option such as `--tls-ca` would be dangerous.
const SERVERS: [&str; 3] = ["serve", "dev", "config"];

/// Adds the global options to the top-level command, so that they appear in its help and completions.
pub(super) fn with_options(atomix: Command) -> Command {
    let client = Cluster::augment_args(Command::new("client"));
    let options = client.get_arguments().filter(|option| !option.is_hide_set()).cloned();
    // Don't read environment variables here. If one supplied a value, running `atomix` without arguments
    // would no longer print the help.
    let options = options.map(|option| option.required(false).env(None).help_heading(None));
    atomix.args(options).arg(output::option())
}

/// Moves the global options in a command line after the command. The first element of `words` is the program
/// name.
///
/// A shell alias that includes global options should work with every command. An option after the command
/// therefore overrides the same option before it, and a command that doesn't connect to a cluster ignores the
/// connection options.
pub(crate) fn move_after_command(atomix: &Command, words: Vec<OsString>) -> Vec<OsString> {
    let Some((program, mut rest)) = words.split_first() else { return words };
    let mut line = vec![program.clone()];
    let mut command = atomix;
    let mut options = Vec::new();
    while command.has_subcommands()
        && let Some(word) = rest.first()
    {
        if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
            line.push(word.clone());
            rest = &rest[1..];
        } else if let Some((option, length)) = global_option(atomix, word)
            && let Some((typed, later)) = rest.split_at_checked(length)
        {
            options.push((option, typed));
            rest = later;
        } else {
            break;
        }
    }
    // If the command is incomplete, drop the options so that clap reports the missing command instead.
    if command.has_subcommands() {
        options.clear();
    }
    let is_server = line.get(1).is_some_and(|name| SERVERS.iter().any(|server| name == server));
    for (position, (option, typed)) in options.iter().enumerate() {
        let own_words = rest.iter().take_while(|word| *word != "--");
        let mut later = options[position + 1..].iter().map(|(_, typed)| &typed[0]).chain(own_words);
        let is_overridden = later.any(|word| length_of(option, word).is_some());
        let is_known = command.get_arguments().any(|own| own.get_long() == option.get_long());
        // A script that asked for JSON must not silently get text, so always pass `--output` on. Clap rejects
        // it if the command doesn't support it.
        let must_refuse = is_server || option.get_id() == "output";
        if !is_overridden && (is_known || must_refuse) {
            line.extend_from_slice(typed);
        }
    }
    line.extend_from_slice(rest);
    line
}

/// Returns the global option that starts at `word`, and how many words the option and its value occupy.
fn global_option<'a>(atomix: &'a Command, word: &OsStr) -> Option<(&'a Arg, usize)> {
    let mut options = atomix.get_arguments().filter(|option| option.get_action().takes_values());
    options.find_map(|option| Some((option, length_of(option, word)?)))
}

/// Returns how many words `option` occupies if `word` is that option: 1 if `word` includes the value, and 2
/// if the value follows separately. Returns `None` for any other word.
fn length_of(option: &Arg, word: &OsStr) -> Option<usize> {
    let word = word.to_string_lossy();
    if let Some(long) = word.strip_prefix("--") {
        let value = long.strip_prefix(option.get_long()?)?;
        return if value.is_empty() { Some(2) } else { value.starts_with('=').then_some(1) };
    }
    let value = word.strip_prefix('-')?.strip_prefix(option.get_short()?)?;
    // In a word such as `-ojson`, only treat the remainder as the option's value if it is a valid choice. A
    // word such as `-oops` may instead be a value that the user wants to store in a map.
    let is_choice =
        option.get_possible_values().iter().any(|it| it.matches(value.trim_start_matches('='), false));
    if value.is_empty() { Some(2) } else { is_choice.then_some(1) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::command_line;

    #[test]
    fn options_move_behind_the_command() {
        let atomix = command_line();
        let words =
            |line: &str| Vec::from_iter(format!("atomix {line}").split_whitespace().map(OsString::from));
        for (typed, expected) in [
            ("", ""),
            ("--cluster a:1 status", "status --cluster a:1"),
            ("--cluster=a:1 map --timeout 1s get /m k", "map get --cluster=a:1 --timeout 1s /m k"),
            ("-o json --label map list", "list -o json --label map"),
            ("-ojson status --output text", "status --output text"),
            ("-o json map put /m k -oops", "map put -o json /m k -oops"),
            ("--cluster a:1 --cluster b:1 status", "status --cluster b:1"),
            ("--cluster a:1 status --cluster=b:1", "status --cluster=b:1"),
            ("--timeout 1s lock run /l -- job --timeout 5", "lock run --timeout 1s /l -- job --timeout 5"),
            ("--cluster a:1 log verify data", "log verify data"),
            ("--tls-ca ca.pem dev", "dev --tls-ca ca.pem"),
            ("-o json demo", "demo -o json"),
            ("--cluster a:1 map gte /m", "map gte /m"),
            ("--cluster a:1 --help", "--help"),
            ("--cluster", "--cluster"),
            ("--clusters a:1 status", "--clusters a:1 status"),
            ("map put /m k --timeout 1s v", "map put /m k --timeout 1s v"),
        ] {
            assert_eq!(move_after_command(&atomix, words(typed)), words(expected), "{typed}");
        }
    }
}
