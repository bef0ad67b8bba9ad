//! Tests each shared option on every command that accepts it. The list of commands comes from the help text,
//! so new commands are covered automatically.

use std::time::Duration;

use atomix_cli::cluster::free_addresses;
use futures_util::{StreamExt as _, stream};
use rustix::process::Signal;
use serde_json::Value;
use tokio::sync::OnceCell;
use tokio::time::{sleep, timeout};

use super::numbers::{assert_exact, restored};
use crate::support::cases::overlap;
use crate::support::run::{Output, WAIT, run};
use crate::support::servers::served;
use crate::support::shell::Shell;

const EXPORT: &str = r#"{"type":"long","path":"/import","value":1}"#;

/// A command without subcommands.
struct Command {
    /// Such as `map put`.
    name: String,
    /// Values for the arguments that it needs. The resource is named after the first word of the command.
    arguments: String,
    help: String,
}

impl Command {
    fn line(&self, options: &str) -> String {
        format!("{} {options} {}", self.name, self.arguments)
    }

    /// Whether it may go on until it is interrupted.
    fn may_wait(&self) -> bool {
        let verb = self.name.rsplit(' ').next().unwrap_or_default();
        ["follow", "join", "run", "schedule", "wait", "watch", "work"].contains(&verb)
    }
}

/// Returns the commands that have an option, in the order of the help.
async fn commands_with(option: &str) -> Vec<&'static Command> {
    static ALL: OnceCell<Vec<Command>> = OnceCell::const_new();
    let has_option = |command: &&Command| command.help.contains(&format!("  {option} "));
    let commands = Vec::from_iter(ALL.get_or_init(all_commands).await.iter().filter(has_option));
    assert!(commands.len() > 1, "{option} is not shared");
    commands
}

async fn all_commands() -> Vec<Command> {
    let mut commands = Vec::new();
    let mut unread = vec![with_help(String::new()).await];
    while let Some((name, help)) = unread.pop() {
        let usage = help.lines().find_map(|line| line.strip_prefix("Usage: ")).expect("a usage");
        if usage.ends_with(" <COMMAND>") {
            let rows = help.lines().filter_map(|line| line.strip_prefix("  ")?.split_once("  "));
            let names = rows.map(|(name, _)| name).filter(|name| {
                name.starts_with(|first: char| first.is_ascii_lowercase())
                    && !name.contains(' ')
                    && *name != "help"
            });
            let helps = names.rev().map(|sub| with_help(format!("{name} {sub}").trim().to_owned()));
            // Several tests wait for this list, and leave their cores idle.
            unread.extend(stream::iter(helps).buffered(2).collect::<Vec<_>>().await);
        } else {
            commands.push(Command { arguments: arguments(&name, usage), name, help });
        }
    }
    commands
}

async fn with_help(name: String) -> (String, String) {
    let help = run(&Vec::from_iter(name.split_whitespace().chain(["--help"]))).await.out;
    (name, help)
}

/// Returns values for the arguments in a line of usage.
fn arguments(name: &str, usage: &str) -> String {
    let usage = usage.replace("--cluster <HOST:PORT,...>", "").replace("[OPTIONS]", "");
    let value = |word: &str| match word.trim_matches(['<', '>', '.']) {
        "PATH" | "PREFIX" => format!("/{}", name.split(' ').next().unwrap_or_default()),
        "COMMAND" => "true".into(),
        "DURATION" => "1h".into(),
        "RIGHTS" => "read".into(),
        "NUMBER/PERIOD" => "10/s".into(),
        "SIZE" => "1MiB".into(),
        "ACTION" => "reject".into(),
        "FILE" if name == "import" => "export.jsonl".into(),
        "FILE" => "file".into(),
        "HOST:PORT" | "SOURCE" => "127.0.0.1:1".into(),
        "SESSION" | "ID|HOST:PORT" => "9999".into(),
        "ID" if name.starts_with("permit") => "9999".into(),
        "[TRANSACTION]" => r#"{"read":[{"op":"long\u0020get","path":"/long"}]}"#.into(),
        "[VALUE]" | "[ID]" => "1".into(),
        "[KEY]" if name == "shards owner" => "1".into(),
        optional if optional.starts_with('[') => String::new(),
        flag if flag.starts_with("--") => flag.into(),
        // The value of the first flag of a choice.
        choice if choice.starts_with("DURATION>|") => "1h".into(),
        _ => "1".into(),
    };
    let mut words = Vec::new();
    let mut is_in_choice = false;
    for word in usage.split_whitespace().skip_while(|word| !word.starts_with(['<', '[', '-'])) {
        // Of a choice such as `<--a <A>|--b <B>>`, the first flag is enough.
        if !is_in_choice {
            words.push(value(word));
        }
        is_in_choice = (is_in_choice || word.contains("|--")) && !word.ends_with(">>");
    }
    // These commands need one of several options.
    match name {
        "shards set" => words.push("--shards 4".into()),
        "member plan" => words.push("--remove 9999".into()),
        _ => {}
    }
    words.join(" ")
}

/// Sets the variables without which commands such as `tasks step` don't contact the cluster.
fn enter_attempt(shell: &mut Shell) {
    shell.export("ATOMIX_TASK_TOKEN", "1");
    shell.export("ATOMIX_TASK_REPORT", "report");
}

#[tokio::test]
async fn each_command_reports_an_unreachable_cluster_and_unreadable_credentials() {
    let address = free_addresses(1).expect("a port").remove(0);
    let mut shell = Shell::new();
    enter_attempt(&mut shell);
    shell.write("export.jsonl", EXPORT);
    overlap(2, commands_with("--cluster").await, async |command| {
        let with = async |options: &str| {
            let line = command.line(&format!("--cluster {address} --timeout 20ms {options}"));
            (shell.run(&line).await, line)
        };
        let (ended, line) = with("").await;
        if command.name == "etcd import" && !cfg!(feature = "etcd") {
            return ended.check(2, &["--features etcd"]);
        }
        // An import reads from etcd first.
        if command.name != "etcd import" {
            assert!(ended.code == Some(3) && ended.err.contains(&address), "{line}: {ended:?}");
        }
        for (option, words) in [("--token-file", "token file"), ("--tls-ca", "CA file missing")] {
            let (ended, line) = with(&format!("{option} missing")).await;
            assert!(ended.code == Some(2) && ended.err.contains(words), "{line}: {ended:?}");
        }
    })
    .await;
}

/// Runs a command. One that may wait is interrupted as soon as its session exists.
async fn run_briefly(shell: &Shell, command: &Command, options: &str) -> Output {
    // A failed test shows this line.
    println!("{}", command.line(options));
    let label = command.name.replace(' ', "-");
    let mut process = shell.start(&command.line(&format!("--label {label} {options}")));
    let waiting = async {
        while command.may_wait() && !process.has_ended() {
            if shell.out("session list --json --token-file token").await.contains(&format!("\"{label}\"")) {
                return process.signal(Signal::TERM);
            }
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(WAIT, waiting).await.unwrap_or_else(|_| panic!("no session has the label {label}"));
    process.ended().await
}

#[tokio::test]
async fn each_command_uses_its_token_and_prints_only_json_if_asked() {
    let (cluster, mut shell) = restored(&[]).await;
    enter_attempt(&mut shell);
    shell.out("tasks submit /tasks later --delay 1h").await;
    shell.write("export.jsonl", EXPORT);
    shell.write("token", shell.out("permit token add operator").await);
    shell.out("permit add operator manage / --token-file token").await;
    let refusal = shell.run("list").await;
    let refusal = refusal.err.split([':', ';']).nth(1).expect("a refusal");

    let mut printed = 0;
    let mut commands = commands_with("--token-file").await;
    commands.retain(|command| command.help.contains("  --cluster "));
    // These need a further server.
    commands.retain(|command| !["etcd import", "member add"].contains(&command.name.as_str()));
    // Without rules, no later command would need its token.
    commands.sort_by_key(|command| command.name == "permit clear");
    for command in commands {
        // For some commands, the flag concerns only their input.
        let prints = |line: &str| line.trim().starts_with("--json ") && line.to_lowercase().contains("print");
        let has_json = command.help.lines().any(prints);
        let json = if has_json { "--json" } else { "" };
        let quoted = if command.help.contains("  --quoted ") { "--quoted" } else { "" };
        let ended = run_briefly(&shell, command, &format!("--token-file token {json} {quoted}")).await;
        let name = &command.name;
        // On a busy machine, the doctor may warn about a slow disk.
        let has_warning = name == "doctor" && ended.code == Some(8) && ended.out.contains("the disk is slow");
        let has_no_task = ended.code == Some(5) && ended.err.contains("this attempt doesn't hold a task");
        assert!(
            !ended.err.contains(refusal)
                && (has_warning || has_no_task || matches!(ended.code, Some(0 | 1 | 130 | 143) | None)),
            "{name}: {ended:?}"
        );
        // A watch prints columns, of which only keys and values are JSON.
        if has_json && !name.ends_with(" watch") {
            let values = serde_json::Deserializer::from_str(&ended.out).into_iter::<Value>();
            let values: Vec<_> =
                values.collect::<Result<_, _>>().unwrap_or_else(|_| panic!("{name}: {ended:?}"));
            values.iter().for_each(|value| assert_exact(name, value));
            printed += usize::from(!values.is_empty());
        }
    }
    assert!(printed >= 20, "only {printed} commands have printed something");
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn each_write_sets_its_time_to_live() {
    let (cluster, shell) = served().await;
    for command in commands_with("--ttl").await {
        let family = command.name.split(' ').next().unwrap_or_default();
        let read = format!("{family} {} /{family}", if family == "value" { "get" } else { "list" });
        shell.out(&command.line("--ttl 1h")).await;
        assert!(!shell.out(&read).await.is_empty(), "{read}");
        shell.out(&format!("delete /{family}")).await;
        shell.out(&command.line("--ttl 1ms")).await;
        let ending = async { while !shell.run(&read).await.out.is_empty() {} };
        timeout(WAIT, ending).await.unwrap_or_else(|_| panic!("{} ignores --ttl", command.name));
    }
    cluster.stop().await.expect("stopped");
}
