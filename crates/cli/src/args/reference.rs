//! A test that checks `docs/reference/commands.md` against the command-line definition, and regenerates the
//! page if `UPDATE` is set.

use std::collections::BTreeMap;
use std::{env, fs};

use clap::{Arg, Args, Command};

use super::{Cluster, command_line};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/commands.md");
const UPDATE: &str = "UPDATE=1 cargo test -p atomix-cli --lib the_page";
/// Columns of the manual's prose.
const WIDTH: usize = 110;
/// An option that at least this many commands share is described only once on the reference page.
const MIN_SHARED_USES: usize = 2;

/// The commands whose help notes only summarize a page in `docs/operations`. Each entry contains the command,
/// the page's title and the page's file name.
const EXPLAINED_ELSEWHERE: &[(&str, &str, &str)] = &[
    ("atomix serve", "Configuration", "configuration.md"),
    ("atomix config check", "Check the settings", "configuration.md#check-the-settings"),
    ("atomix etcd import", "Move from etcd", "etcd.md#move-from-etcd"),
    ("atomix export", "Export and import", "export-and-import.md"),
    ("atomix import", "Export and import", "export-and-import.md"),
    ("atomix revoke", "Revoke a lock", "clients.md#revoke-a-lock"),
    ("atomix session", "Stuck locks and noisy clients", "clients.md"),
    ("atomix session end", "End a session", "clients.md#end-a-session"),
    ("atomix backup", "Back up", "backup-and-restore.md#back-up"),
    ("atomix restore", "Restore", "backup-and-restore.md#restore"),
    ("atomix doctor", "The doctor", "troubleshooting.md#the-doctor"),
    ("atomix log verify", "Inspect a directory", "disaster-recovery.md#inspect-a-directory"),
    ("atomix member", "Manual membership", "members.md"),
    ("atomix upgrade", "Upgrades", "upgrades.md"),
    ("atomix permit", "Permissions", "security.md#permissions"),
];

const INTRODUCTION: &str = "\
This page contains the `--help` text of every `atomix` command. Where another page of the manual explains a
command in more detail, this page links to it instead of repeating the notes. For an introduction, see
[Command line](../operations/command-line.md).

## Global options

Every command that connects to a cluster accepts these options, either before or after the command's name.
You must specify the cluster with `--cluster` or the `ATOMIX_CLUSTER` environment variable. The usage lines and
examples on this page assume that you have run `export ATOMIX_CLUSTER=127.0.0.1:8701`.
";

const SHARED_INTRODUCTION: &str = "
## Shared arguments

The following arguments are used by several commands, so they are only described here. Each command's section
lists the shared options that it accepts. If an argument means something different for a command, that
command's own table describes it.
";

/// Maps the name of each argument that several commands share to the table row that describes it.
type SharedRows = BTreeMap<String, String>;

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
    page += &table(client.get_arguments().filter_map(row));
    let links = visible(&atomix).map(|command| format!("[`{0}`](#atomix-{0})", command.get_name()));
    page += &format!("\n## All commands\n\n{}", wrapped(&Vec::from_iter(links).join(", ")));
    let shared = shared_rows(&atomix, &client);
    page += SHARED_INTRODUCTION;
    page += &output_note(&atomix);
    page += &table(shared.values().cloned());
    for command in visible(&atomix) {
        page += &section(command, "##", &client, &shared);
    }
    page
}

/// Returns a sentence that lists the few commands that don't accept `--output`.
fn output_note(atomix: &Command) -> String {
    let is_output = |arg: &Arg| arg.get_long() == Some("output") && !arg.is_hide_set();
    let others = leaves(atomix).into_iter().filter(|command| !command.get_arguments().any(is_output));
    let names = others.filter_map(|command| command.get_bin_name()?.strip_prefix("atomix "));
    wrapped(&format!("All commands accept --output, except for `{}`.", Vec::from_iter(names).join("`, `")))
}

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set())
}

fn about(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

fn has_argument(command: &Command, id: &str) -> bool {
    command.get_arguments().any(|arg| arg.get_id() == id)
}

/// Returns a command's arguments, excluding the common options that `client` defines and the server settings.
fn own_arguments<'a>(command: &'a Command, client: &Command) -> Vec<&'a Arg> {
    let is_client = has_argument(command, "cluster");
    let is_server = has_argument(command, "config");
    Vec::from_iter(command.get_arguments().filter(|arg| {
        let id = arg.get_id().as_str();
        let is_global = is_client && has_argument(client, id);
        let is_setting = is_server && !["config", "file", "json", "output"].contains(&id);
        !is_global && !is_setting
    }))
}

/// Returns the commands at or below `command` that have no subcommands.
fn leaves(command: &Command) -> Vec<&Command> {
    if command.has_subcommands() { visible(command).flat_map(leaves).collect() } else { vec![command] }
}

fn name_of(arg: &Arg) -> String {
    arg.get_long().map_or_else(|| arg.to_string(), |long| format!("--{long}"))
}

/// Finds the table rows that several commands share. If an argument such as `--json` has different
/// descriptions in different commands, only the most common description is shared.
fn shared_rows(atomix: &Command, client: &Command) -> SharedRows {
    let mut uses = BTreeMap::<String, BTreeMap<String, usize>>::new();
    for arg in leaves(atomix).into_iter().flat_map(|command| own_arguments(command, client)) {
        if let Some(row) = row(arg) {
            *uses.entry(name_of(arg)).or_default().entry(row).or_default() += 1;
        }
    }
    SharedRows::from_iter(uses.into_iter().filter_map(|(name, rows)| {
        let (row, count) = rows.into_iter().max_by_key(|(_, count)| *count)?;
        // Require one more use for a positional argument, because a name such as `[ID]` means little without
        // its command.
        let minimum = MIN_SHARED_USES + usize::from(!name.starts_with("--"));
        (count >= minimum).then_some((name, row))
    }))
}

/// Describes a command and those below it.
fn section(command: &Command, heading: &str, client: &Command, shared: &SharedRows) -> String {
    let name = command.get_bin_name().expect("the command is built");
    let mut text = format!("\n{heading} {name}\n\n{}", wrapped(&format!("{}.", about(command))));
    if !command.has_subcommands() {
        text += &usage_and_arguments(command, client, shared);
    }
    let below = String::from_iter(visible(command).map(|command| section(command, "###", client, shared)));
    text + &notes(command, &below) + &below
}

/// Returns a command's examples and notes. Omits examples that already appear in `below`, which is the text
/// for its subcommands, and notes that another page covers.
fn notes(command: &Command, below: &str) -> String {
    let name = command.get_bin_name().expect("the command is built");
    let page = EXPLAINED_ELSEWHERE.iter().find(|(explained, ..)| *explained == name);
    let mut text = String::new();
    let notes = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    for paragraph in notes.split("\n\n").filter(|paragraph| !paragraph.is_empty()) {
        // Indented lines are examples or tables.
        if paragraph.contains("\n ") {
            let lines = Vec::from_iter(paragraph.lines().filter(|line| {
                let line = without_cluster(line);
                // Skip an example that is just the command's name, or that only differs from another example
                // by using `--json` instead of `--long`.
                let plain = line.trim_end_matches(" --json");
                let is_variant = plain != line && paragraph.contains(&format!("{plain} --long"));
                let is_repeated =
                    plain.trim() == name || is_variant || below.contains(&format!("\n{line}\n"));
                !line.starts_with(' ') || !is_repeated
            }));
            if lines.iter().any(|line| line.starts_with(' ')) {
                text += &code_block(lines.into_iter());
            }
        } else if page.is_none() {
            text += &format!("\n{}", wrapped(paragraph));
        }
    }
    if let Some((_, title, file)) = page {
        text += &format!("\nFor details, see [{title}](../operations/{file}).\n");
    }
    text
}

/// Formats a command's usage line and its table of arguments. Shared options are only listed by name.
fn usage_and_arguments(command: &Command, client: &Command, shared: &SharedRows) -> String {
    let mut rows = Vec::new();
    let mut shared_options = Vec::new();
    for arg in own_arguments(command, client) {
        let Some(row) = row(arg) else { continue };
        let name = name_of(arg);
        if shared.get(&name) != Some(&row) {
            rows.push(row);
        } else if !arg.is_positional() && name != "--output" {
            shared_options.push(name);
        }
    }
    let usage = command.clone().render_usage().to_string();
    let mut text = code_block(usage.trim_start_matches("Usage:").lines().map(str::trim)) + &table(rows);
    if !shared_options.is_empty() {
        text.push('\n');
        text += &wrapped(&format!("[Shared options](#shared-arguments): {}.", shared_options.join(", ")));
    }
    if has_argument(command, "config") {
        text += "\nYou can also pass any [server setting](../operations/configuration.md) as an option.\n";
    }
    text
}

fn code_block<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    format!("\n```text\n{}\n```\n", Vec::from_iter(lines.map(without_cluster)).join("\n"))
}

/// Removes the `--cluster` option from a line, because the page's introduction explains it for all commands.
/// The option is kept if it lists several servers.
fn without_cluster(line: &str) -> String {
    format!("{line} ")
        .replace(" --cluster <HOST:PORT,...> ", " ")
        .replace(" --cluster 127.0.0.1:8701 ", " ")
        .trim_end()
        .to_owned()
}

fn table(rows: impl IntoIterator<Item = String>) -> String {
    let rows = String::from_iter(rows);
    if rows.is_empty() { rows } else { format!("\n| Argument | Description |\n|---|---|\n{rows}") }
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

/// Escapes Markdown's special characters in plain text, leaving code in backticks unchanged. Also wraps flags
/// in backticks, so that a renderer can't turn `--` into a dash.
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
