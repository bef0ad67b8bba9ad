//! Generates `docs/reference/commands.md`.

use std::{env, fs};

use clap::{Arg, Args, Command};

use super::{Cluster, command_line};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/commands.md");
const UPDATE: &str = "UPDATE=1 cargo test -p atomix-cli --lib the_page";
/// Columns of the manual's prose.
const WIDTH: usize = 110;

const INTRODUCTION: &str = "\
This page has the text of `--help` for every command. [The command line](../operations/command-line.md)
explains what the commands have in common.

## Global options

Each command that connects to a cluster takes these options, before or after its name.
";

#[test]
fn the_page_lists_every_command() {
    let expected = page();
    if env::var_os("UPDATE").is_some() {
        return fs::write(PAGE, expected).expect("written");
    }
    assert!(
        fs::read_to_string(PAGE).expect("the page") == expected,
        "the page is out of date: run `{UPDATE}`"
    );
}

fn page() -> String {
    let mut atomix = command_line().disable_help_subcommand(true);
    atomix.build();
    let mut client = Cluster::augment_args(Command::new("client"));
    client.build();

    let mut page =
        format!("# Commands\n\n<!-- Generated from crates/cli/src/args: {UPDATE} -->\n\n{INTRODUCTION}");
    page += &table(client.get_arguments());
    page += "\n## All commands\n\n| command | purpose |\n|---|---|\n";
    for command in visible(&atomix) {
        page += &format!("| [`{0}`](#atomix-{0}) | {1} |\n", command.get_name(), about(command));
    }
    for command in visible(&atomix) {
        page += &section(command, "##", &client);
    }
    page
}

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set())
}

fn about(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

/// Describes a command and those below it. It leaves out the options of `client` and the settings of a server.
fn section(command: &Command, heading: &str, client: &Command) -> String {
    let name = command.get_bin_name().expect("the command is built");
    let mut text = format!("\n{heading} {name}\n\n{}", wrapped(&format!("{}.", about(command))));
    if !command.has_subcommands() {
        let usage = command.clone().render_usage().to_string();
        let lines = Vec::from_iter(usage.trim_start_matches("Usage:").lines().map(str::trim));
        text += &format!("\n```text\n{}\n```\n", lines.join("\n"));
        let has = |command: &Command, id: &str| command.get_arguments().any(|arg| arg.get_id() == id);
        let (is_client, is_server) = (has(command, "cluster"), has(command, "config"));
        text += &table(command.get_arguments().filter(|arg| {
            let id = arg.get_id().as_str();
            let is_global = is_client && has(client, id);
            let is_setting = is_server && !["config", "file", "json", "output"].contains(&id);
            !is_global && !is_setting
        }));
        if is_server {
            text += "\nEach [setting of a server](../operations/configuration.md) is an option too.\n";
        }
    }
    let notes = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    for paragraph in notes.split("\n\n").filter(|paragraph| !paragraph.is_empty()) {
        // Indented lines are examples or tables.
        let is_preformatted = paragraph.lines().any(|line| line.starts_with(' '));
        text.push('\n');
        text += &if is_preformatted { format!("```text\n{paragraph}\n```\n") } else { wrapped(paragraph) };
    }
    text.extend(visible(command).map(|command| section(command, "###", client)));
    text
}

fn table<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let rows = String::from_iter(arguments.filter_map(row));
    if rows.is_empty() { rows } else { format!("\n| argument | meaning |\n|---|---|\n{rows}") }
}

fn row(arg: &Arg) -> Option<String> {
    if arg.is_hide_set() || arg.get_id() == "help" {
        return None;
    }
    let mut meaning = escaped(&arg.get_help()?.to_string());
    if arg.get_action().takes_values() {
        let choices =
            Vec::from_iter(arg.get_possible_values().iter().map(|it| format!("`{}`", it.get_name())));
        if !choices.is_empty() {
            meaning += &format!(" [one of: {}]", choices.join(", "));
        }
        if let [default] = arg.get_default_values()
            && !arg.is_hide_default_value_set()
        {
            meaning += &format!(" [default: {}]", default.display());
        }
    }
    if let Some(variable) = arg.get_env() {
        meaning += &format!(" [env: {}]", variable.display());
    }
    let short = arg.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    let cells = [format!("`{short}{arg}`"), meaning].map(|cell| cell.replace('|', "\\|"));
    Some(format!("| {} |\n", cells.join(" | ")))
}

/// Escapes what Markdown would interpret in plain text. Code in backticks stays, and flags become code, so that
/// no renderer turns their hyphens into a dash.
fn escaped(text: &str) -> String {
    let word = |word: &str| match word.trim_end_matches([',', '.', ';', ':', ')', ']']) {
        flag if flag.starts_with("--") => format!("`{flag}`{}", &word[flag.len()..]),
        _ => word.replace('\\', "\\\\").replace('*', "\\*").replace('<', "\\<"),
    };
    let parts = text.split('`').enumerate().map(|(position, part)| {
        let is_code = position % 2 == 1;
        if is_code { part.to_owned() } else { Vec::from_iter(part.split(' ').map(word)).join(" ") }
    });
    Vec::from_iter(parts).join("`")
}

fn wrapped(paragraph: &str) -> String {
    let mut lines = Vec::<String>::new();
    for word in escaped(&paragraph.replace('\n', " ")).split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + word.len() <= WIDTH => *line += &format!(" {word}"),
            _ => lines.push(word.into()),
        }
    }
    lines.join("\n") + "\n"
}
