//! Groups the commands in `atomix --help` under headings, because clap can only print a flat list.

use std::fmt::Write;

/// The headings and the commands under each one. The descriptions come from the doc comments in
/// [`super::Command`].
const GROUPS: &[(&str, &[&str])] = &[
    ("Trying it out", &["demo", "dev"]),
    ("Data", &["map", "set", "multimap", "value", "long", "ids", "txn"]),
    (
        "Coordination",
        &["lock", "election", "shards", "group", "semaphore", "rate-limiter", "barrier", "latch", "revoke"],
    ),
    ("Tasks and messages", &["tasks", "queue", "topic", "journal"]),
    ("Resources of any kind", &["list", "holders", "exists", "delete", "export", "import", "resume"]),
    ("Running a server", &["serve", "config"]),
    (
        "Operating a cluster",
        &["doctor", "status", "session", "member", "upgrade", "backup", "restore", "log", "etcd"],
    ),
    ("Security", &["permit", "cert"]),
    ("Setting up a shell", &["completions", "man"]),
];

/// Replaces the flat command list in the top-level help with the groups. The help for individual commands
/// isn't affected.
pub(super) fn with_groups(atomix: clap::Command) -> clap::Command {
    let heading = atomix.get_styles().get_header();
    let literal = atomix.get_styles().get_literal();
    let width = names().map(str::len).max().unwrap_or_default();

    let mut list = String::new();
    for (title, names) in GROUPS {
        // Writing to a string can't fail.
        let _ = writeln!(list, "{heading}{title}:{heading:#}");
        for name in *names {
            let about = atomix.find_subcommand(name).and_then(clap::Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(list, "  {literal}{name:width$}{literal:#}  {about}");
        }
        list.push('\n');
    }

    // The placeholders in double braces are left for clap to fill in.
    let template = format!(
        "{{about-with-newline}}\n\
         {{usage-heading}} {{usage}}\n\n\
         {list}\
         Run `atomix help <COMMAND>` for details and examples.\n\n\
         {heading}Options (before or after the command):{heading:#}\n\
         {{options}}{{after-help}}"
    );
    atomix.help_template(template)
}

/// Returns the names of the commands in all groups.
fn names() -> impl Iterator<Item = &'static str> {
    GROUPS.iter().flat_map(|(_, names)| names.iter().copied())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::command_line;

    #[test]
    fn each_visible_command_is_in_exactly_one_group() {
        let atomix = command_line();
        let visible = atomix.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<&str> = visible.map(clap::Command::get_name).collect();
        let mut grouped: Vec<&str> = names().collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }
}
