//! Tests commands that get a shorter session timeout from the servers than they asked for.

use atomix_cli::cluster::free_addresses;
use rustix::process::Signal;

use crate::support::process::Process;
use crate::support::shell::Shell;

const CAN_NEVER_START: [&str; 3] = ["can never start", "to 10s", "`longest-session-timeout`"];

fn shell() -> Shell {
    let mut shell = Shell::new();
    let address = free_addresses(1).expect("a port").remove(0);
    for name in ["CLUSTER", "LISTEN", "BOOTSTRAP"] {
        shell.export(&format!("ATOMIX_{name}"), &address);
    }
    shell
}

async fn serve(shell: &Shell, longest_timeout: &str) -> Process {
    let server = shell.start(&format!("serve --data-dir data --longest-session-timeout {longest_timeout}"));
    shell.out("tasks submit /tasks a --timeout 1m").await;
    server
}

#[tokio::test]
async fn a_command_stops_only_if_it_can_never_start() {
    let shell = shell();
    let _server = serve(&shell, "10s").await;
    let run = async |command: &str, grace: &str| {
        shell.run(&format!("{command} --session-timeout 60s --grace {grace} -- true")).await
    };
    for command in [
        "lock run /lock",
        "semaphore run /semaphore --permits 1",
        "election run /election",
        "tasks run /tasks",
        "tasks work /tasks",
        "shards run /shards --shards 1 --member a",
    ] {
        run(command, "15s").await.check(2, &CAN_NEVER_START);
    }
    run("lock run /lock", "4s").await.check(0, &["warning", "`longest-session-timeout`"]);
    for unaffected in [run("tasks run /tasks", "3s").await, run("group join /group", "15s").await] {
        assert!(unaffected.code == Some(0) && !unaffected.err.contains("session-timeout"), "{unaffected:?}");
    }
}

#[tokio::test]
async fn a_long_running_command_stops_when_its_next_session_is_too_short() {
    let shell = shell();
    let server = serve(&shell, "60s").await;
    shell.write("job", "echo started; exec sleep 600");
    let mut running = Vec::new();
    for command in ["election run /election", "tasks work /tasks", "shards run /shards --shards 1 --member a"]
    {
        let mut process = shell.start(&format!("{command} --session-timeout 60s --grace 15s -- sh job"));
        assert_eq!(process.line().await, "started");
        running.push(process);
    }
    server.signal(Signal::TERM);
    server.ended().await.check(0, &[]);
    let _server = serve(&shell, "10s").await;
    for session in shell.json("session list --json").await.as_array().expect("a list") {
        shell.run(&format!("session end --no-wait {}", session["session"])).await;
    }
    for process in running {
        process.ended().await.check(2, &CAN_NEVER_START);
    }
}
