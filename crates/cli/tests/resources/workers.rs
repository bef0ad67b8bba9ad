//! Tests how `atomix tasks run` and `atomix tasks work` handle exit codes, lost tasks and signals.

use atomix_cli::cluster::{Cluster, until};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::json;

use crate::support::jobs::{gone, listed};
use crate::support::process::Process;
use crate::support::run::WAIT;
use crate::support::servers::{SHORT_SESSION, served};
use crate::support::shell::Shell;

/// Prints its task, its id and that of its supervisor. Succeeds when there is a file with the name of the
/// task. Fails at SIGTERM.
const JOB: &str =
    "trap 'exit 1' TERM; echo $ATOMIX_TASK $$ $PPID; until [ -e $ATOMIX_TASK ]; do sleep 0.02; done";

/// A command that runs [`JOB`].
struct Job {
    task: String,
    pid: String,
    supervisor: Pid,
}

async fn begun(worker: &mut Process) -> Job {
    let line = worker.line().await;
    let [task, pid, supervisor] = Vec::from_iter(line.split(' '))[..] else { panic!("{line}") };
    let supervisor = Pid::from_raw(supervisor.parse().expect("a number")).expect("an id");
    Job { task: task.into(), pid: pid.into(), supervisor }
}

/// Starts a server whose queue `/t` has a task for each word.
async fn with_tasks(words: &str, settings: &str) -> (Cluster, Shell) {
    let (cluster, shell) = served().await;
    shell.write("job", JOB);
    shell.write("lines", words.replace(' ', "\n"));
    shell.out(&format!("tasks submit /t --lines lines {settings}")).await;
    (cluster, shell)
}

#[tokio::test]
async fn exit_codes_can_postpone_delay_or_bury_a_task() {
    let (_cluster, shell) = with_tasks("3 4 5 6", "--backoff 1d").await;
    shell.write("job", "echo $ATOMIX_TASK_ID $ATOMIX_TASK_TOKEN; exit $ATOMIX_TASK");
    let run = "tasks run /t --postpone-on 3=1h --retry-on 4=1h --dead-on 5";
    shell.run(&format!("{run},4 -- true")).await.check(2, &["exit code 4 more than once"]);
    shell.run("tasks work /t -- ./missing").await.check(2, &["can't run", "returned to the queue"]);
    let mut printed = Vec::new();
    for code in 3..=6 {
        let ended = shell.run(&format!("{run} -- sh job")).await;
        ended.check(code, &[]);
        printed.push(ended.out);
    }
    let tasks = listed(&shell).await;
    assert!(printed[0].starts_with(&format!("{} ", tasks[0]["id"])), "{printed:?}");
    let found = tasks.iter().map(|task| {
        let waits_for_backoff = task["due_in_ms"].as_u64() > Some(3_600_000);
        json!([task["state"], task["attempts"], waits_for_backoff, task["errors"][0]["text"]])
    });
    let expected = [
        json!(["waiting", 0, false, "exit code 3"]),
        json!(["waiting", 1, false, "exit code 4"]),
        json!(["waiting", 1, true, "exit code 6"]),
        json!(["dead", 1, false, "exit code 5"]),
    ];
    assert_eq!(Vec::from_iter(found), expected);
}

#[tokio::test]
async fn only_a_postponement_spares_the_last_attempt() {
    let (_cluster, shell) = with_tasks("3 4 6", "--attempts 1").await;
    shell.write("job", "exit $ATOMIX_TASK");
    let mut worker = shell.start("tasks work /t --postpone-on 3=1h --retry-on 4=1h -- sh job");
    worker.says("exit code 6; that was the last attempt").await;
    let tasks = listed(&shell).await;
    let found = tasks.iter().map(|task| json!([task["state"], task["attempts"], task["errors"][0]["text"]]));
    let expected = [
        json!(["waiting", 0, "exit code 3"]),
        json!(["dead", 1, "exit code 4"]),
        json!(["dead", 1, "exit code 6"]),
    ];
    assert_eq!(Vec::from_iter(found), expected);
    assert!(tasks[0]["due_in_ms"].as_u64() > Some(3_000_000), "{tasks:?}");
}

#[tokio::test]
async fn a_signal_spares_the_last_attempt_unless_it_is_the_only_one() {
    for (attempts, words, state) in [(1, "the attempt failed", "dead"), (2, "returned to", "waiting")] {
        let (_cluster, shell) = with_tasks("a", &format!("--attempts {attempts} --backoff none")).await;
        for _ in 1..attempts {
            shell.run("tasks run /t -- false").await.check(1, &[]);
        }
        let mut run = shell.start("tasks run /t -- sh job");
        let command = begun(&mut run).await;
        run.signal(Signal::TERM);
        run.says("a second signal").await;
        kill_process_group(command.supervisor, Signal::TERM).expect("a signal");
        run.ended().await.check(130, &[words]);
        let task = &listed(&shell).await[0];
        assert_eq!(json!([task["state"], task["attempts"]]), json!([state, 1]));
    }
}

#[tokio::test]
async fn an_aborted_command_is_stopped_and_its_group_continues() {
    let (_cluster, shell) = with_tasks("a", "--group g --unique").await;
    let mut worker = shell.start("tasks work /t --concurrency 2 -- sh job");
    let first = begun(&mut worker).await;
    let outcome = shell.start("tasks submit /t b --group g --key b --delay 1d --outcome");
    until("the submission", WAIT, async || listed(&shell).await.get(1).map(drop)).await.expect("two tasks");
    shell.run("tasks cancel /t --key a").await.check(1, &["atomix tasks abort"]);
    shell.run("tasks run-now /t --key a").await.check(1, &["already in progress"]);
    shell.out("tasks run-now /t --key b").await;
    shell.out("tasks abort /t --key a").await;
    assert_eq!(begun(&mut worker).await.task, "b");
    gone(&first.pid).await;
    shell.write("b", "");
    assert_eq!(outcome.ended().await.out, "done\n");
    shell.run("tasks abort /t --key a").await.check(1, &["no task with the key"]);
}

#[tokio::test]
async fn an_aborted_task_is_listed_as_such_until_its_worker_stops() {
    let (cluster, shell) = with_tasks("a", "--unique").await;
    let atomix = atomix::Atomix::connect(cluster.addresses()).await.expect("a client");
    let tasks: atomix::DistributedTaskQueue<String> = atomix.get("/t").await.expect("the queue");
    let _taken = tasks.take().await.expect("a task");
    assert!(shell.out("tasks list /t").await.contains("in hand for"));
    shell.out("tasks abort /t --key a").await;
    let table = shell.out("tasks list /t").await;
    assert!(table.contains("aborted") && !table.contains("in hand"), "{table}");
    assert_eq!(listed(&shell).await[0]["aborted"], true);
}

#[tokio::test]
async fn a_late_command_goes_on_until_its_task_is_lost() {
    let (_cluster, shell) = with_tasks("a", "--patience 50ms --backoff none").await;
    // A list can miss a task that changes its state meanwhile.
    let is_in = async |state: &str| (listed(&shell).await.first()?["state"] == state).then_some(());
    let mut first = shell.start("tasks run /t -- sh job");
    let command = begun(&mut first).await;
    shell.write("slow", "echo; read x; touch $ATOMIX_TASK_PROGRESS; read x");
    let mut second = shell.start("tasks run /t --extend 1h -- sh slow");
    second.line().await;
    first.ended().await.check(5, &["was lost and the command was stopped"]);
    gone(&command.pid).await;
    until("the end of the patience", WAIT, async || is_in("waiting").await).await.expect("late");
    second.type_in("\n").await;
    until("the extension", WAIT, async || is_in("in_hand").await).await.expect("extended");
    second.type_in("\n").await;
    second.ended().await.check(0, &[]);
    assert!(listed(&shell).await.is_empty());
}

#[tokio::test]
async fn a_stopped_run_uses_up_no_attempt() {
    let (_cluster, shell) = with_tasks("a", "--attempts 2").await;
    for way in ["twice", "timeout", "group", "interrupt"] {
        let limit = if way == "timeout" { "--stop-timeout 10ms" } else { "" };
        let mut run = shell.start(&format!("tasks run /t {limit} -- sh job"));
        let command = begun(&mut run).await;
        run.signal(if way == "interrupt" { Signal::INT } else { Signal::TERM });
        if matches!(way, "twice" | "group") {
            run.says("a second signal").await;
        }
        match way {
            "twice" => run.signal(Signal::TERM),
            "group" => kill_process_group(command.supervisor, Signal::TERM).expect("a signal"),
            _ => {}
        }
        run.ended().await.check(130, &["returned to the queue"]);
    }
    shell.write("deaf", format!("trap '' INT; {JOB}"));
    let mut run = shell.start("tasks run /t --stop-timeout 10ms -- sh deaf");
    begun(&mut run).await;
    run.signal(Signal::INT);
    run.ended().await.check(130, &["returned to the queue"]);
    let mut run = shell.start("tasks run /t -- sh job");
    begun(&mut run).await;
    run.signal(Signal::TERM);
    run.says("a second signal").await;
    shell.write("a", "");
    run.ended().await.check(130, &["the task is done"]);
    assert!(listed(&shell).await.is_empty());
}

#[tokio::test]
async fn a_worker_keeps_its_limit_and_finishes_its_commands() {
    let (_cluster, shell) = with_tasks("a b c d", "--attempts 1").await;
    let mut worker = shell.start("tasks work /t --concurrency 2 -- sh job");
    let (first, second) = (begun(&mut worker).await, begun(&mut worker).await);
    assert_eq!(shell.out("queue status /t").await, "2 ready, 2 in hand, 0 dead\n");
    shell.write(&second.task, "");
    assert_eq!(begun(&mut worker).await.task, "c");
    worker.signal(Signal::TERM);
    worker.says("a second signal").await;
    // The later command outlives the death of the other one's supervisor.
    kill_process(first.supervisor, Signal::KILL).expect("a signal");
    gone(&first.pid).await;
    shell.write("c", "");
    worker.ended().await.check(0, &["exit code 137"]);
    let left =
        listed(&shell).await.into_iter().map(|task| json!([task["task"], task["state"], task["attempts"]]));
    assert_eq!(Vec::from_iter(left), [json!(["d", "waiting", 0]), json!([first.task, "dead", 1])]);
}

#[tokio::test]
async fn a_worker_outlives_its_session_but_no_command_outlives_its_worker() {
    let (_cluster, shell) = with_tasks("a", "--backoff none").await;
    let mut worker = shell.start(&format!("tasks work /t {SHORT_SESSION} -- sh job"));
    let first = begun(&mut worker).await;
    worker.signal(Signal::STOP);
    gone(&first.pid).await;
    let has_returned = async || (listed(&shell).await.first()?["reason"] == "session ended").then_some(());
    until("the end of the session", WAIT, has_returned).await.expect("the task returns");
    worker.signal(Signal::CONT);
    let second = begun(&mut worker).await;
    worker.signal(Signal::KILL);
    gone(&second.pid).await;
}
