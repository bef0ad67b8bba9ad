//! Tests submitting, configuring, listing and scheduling tasks with `atomix tasks`.

use std::time::Duration;

use atomix::Atomix;
use atomix::collections::DistributedTaskQueue;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::jobs::listed;
use crate::support::servers::served;

#[tokio::test]
async fn only_the_given_settings_are_compared_or_changed() {
    let (_cluster, shell) = served().await;
    shell
        .out("tasks configure /t --attempts 2 --patience 1s --backoff 1s..1h --time-limit 90s --capacity 2")
        .await;
    shell.out("tasks submit /t agrees --attempts 2").await;
    shell
        .run("tasks submit /t yields --attempts 4")
        .await
        .check(0, &["the settings that you passed were ignored"]);
    shell.run("tasks submit /t third").await.check(1, &["full"]);
    let settings = "attempts    2\npatience    1s\ntime-limit  90s\nbackoff     1s..1h\ncapacity    none\nrate-limit  5/1s\n";
    assert_eq!(shell.out("tasks configure /t --capacity none --rate-limit 5/s").await, settings);
    let counts = "2 due, 0 delayed, 0 unreadable, 0 in hand, 0 dead";
    assert_eq!(shell.out("tasks status /t").await, format!("{counts}\n\n{settings}"));

    shell.out("tasks submit /opened sets --attempts 3").await;
    shell.run("tasks submit /opened differs --attempts 4").await.check(1, &["atomix tasks configure"]);
    shell.run("tasks submit /opened resets --attempts none").await.check(1, &["atomix tasks configure"]);
}

#[tokio::test]
async fn a_group_runs_in_order_after_a_pause_and_its_dead_tasks_go_in_bulk() {
    let (_cluster, shell) = served().await;
    shell.run("tasks pause /t").await.check(1, &["there is no task queue"]);
    shell.run("tasks submit /t a --rerun").await.check(2, &["add --key"]);
    shell.out("tasks submit /t first --group ada --header trace=a=b").await;
    shell.out("tasks submit /t second --group ada --priority 9").await;
    shell.out("tasks pause /t --for 1d").await;
    shell.run("tasks pause /t --for 1h").await.check(0, &["already paused for at least that long"]);
    assert!(shell.out("tasks status /t").await.contains("the queue is paused, and resumes in"));
    shell.out("tasks pause /t").await;
    assert_eq!(shell.json("tasks status /t --json").await["paused"], true);
    shell.write("job", "echo \"$ATOMIX_TASK $ATOMIX_TASK_GROUP $ATOMIX_TASK_HEADERS\"; exit 1");
    let run = async || shell.run("tasks run /t --no-wait --dead-on 1 -- sh job").await.out;
    assert_eq!(run().await, "");
    shell.out("tasks resume /t").await;
    assert_eq!([run().await, run().await], ["first ada {\"trace\":\"a=b\"}\n", "second ada \n"]);
    assert_eq!(shell.out("tasks revive /t --all").await, "2\n");
    assert!(run().await.starts_with("first"));
    assert_eq!(shell.out("tasks discard /t --all").await, "1\n");
}

#[tokio::test]
async fn a_key_is_held_by_one_task() {
    let (_cluster, shell) = served().await;
    let added = shell.out("tasks submit /t first --key k --long").await;
    let id = added.strip_suffix("\tadded\n").expect("a new task");
    assert_eq!(shell.out("tasks submit /t again --key k --long").await, format!("{id}\texists\n"));
    shell.run("tasks run /t --dead-on 1 -- false").await.check(1, &[]);
    let dead = shell.out("tasks dead /t --long").await;
    assert!(
        dead.starts_with(&format!("{id}\t1\tfailed\tfirst\t")) && dead.ends_with("\tk\texit code 1\n"),
        "{dead}"
    );
    shell.run(&format!("tasks cancel /t {id}")).await.check(1, &["is dead", "discard"]);

    assert_eq!(shell.out("tasks submit /t second --key k --delay 1d --priority -5").await, "");
    let second = shell.json("tasks show /t --key k --json").await;
    assert!(second["priority"] == -5 && second["due_in_ms"].as_u64() > Some(0), "{second}");
    shell
        .run(&format!("tasks revive /t {id}"))
        .await
        .check(1, &[&format!("task {} is using its key", second["id"])]);
    shell.out("tasks cancel /t --key k").await;
    shell.run("tasks cancel /t --key k").await.check(1, &["no task with the key"]);
    shell.out(&format!("tasks revive /t {id}")).await;
}

#[tokio::test]
async fn many_lines_are_submitted_and_listed() {
    let (_cluster, shell) = served().await;
    shell.write("wrong", "1\n\n{2\n");
    shell.run("tasks submit /t --lines wrong --json").await.check(2, &["line 3"]);
    shell.write("long", format!("1\n\"{}\"\n", "x".repeat(1 << 20)));
    shell.run("tasks submit /t --lines long --json").await.check(1, &["line 2 is too long"]);
    shell.write("lines", String::from_iter((1..=1_500).map(|number| format!("task {number}\r\n"))));
    shell.run("tasks submit /small --lines lines --capacity 20").await.check(1, &["can never fit", "is 20"]);
    let submit = "tasks submit /t --lines lines --unique";
    shell.run(&format!("{submit} --capacity 1200")).await.check(4, &["before line 1001", "full"]);
    shell.out("tasks configure /t --capacity none").await;
    shell.run(submit).await.check(0, &["1000 of 1500 tasks were not added"]);
    let tasks = listed(&shell).await;
    assert!(tasks.len() == 1_500 && tasks[1_499]["task"] == "task 1500", "{:?}", tasks.last());
    let table = shell.run("tasks list /t").await;
    table.check(0, &["more than 100 tasks are waiting"]);
    assert_eq!(table.out.lines().count(), 101);
}

#[tokio::test]
async fn a_list_shows_unreadable_tasks_and_no_control_characters() {
    let (cluster, shell) = served().await;
    shell.write("task", "a\nb\u{1b}[2J\u{9b}");
    shell.write("job", "cat task >&2; kill -KILL $$");
    let mut submit = shell.start("tasks submit /t --key k\u{1b} --backoff none");
    submit.type_in(&shell.read("task")).await;
    submit.close_stdin();
    submit.ended().await.check(0, &[]);
    shell.run("tasks run /t --keep-stderr -- sh job").await.check(137, &["a\nb"]);
    let client =
        Atomix::builder().connect(cluster.addresses().iter().map(String::as_str)).await.expect("a client");
    let numbers: DistributedTaskQueue<u32> = client.get("/t").await.expect("the queue");
    assert!(numbers.take_for(Duration::ZERO).await.expect("an answer").is_none());

    let table = shell.out("tasks list /t --state unreadable").await;
    assert!(
        table.lines().count() == 2 && table.contains("unreadable") && table.contains("can't decode"),
        "{table}"
    );
    let shown = shell.out("tasks show /t --key k\u{1b}").await;
    assert!(shown.contains(r"exit code 137 (SIGKILL): a\nb\u001b[2J\u009b"), "{shown}");
    let json = shell.out("tasks list /t --json").await;
    for output in [&table, &shown, &json] {
        assert!(
            !output.contains(|character: char| character.is_control() && character != '\n'),
            "{output:?}"
        );
    }
    let task: Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!([&task["task"], &task["unreadable"]], [&json!(shell.read("task")), &json!(true)]);
}

#[tokio::test]
async fn a_schedule_adds_tasks_until_a_signal_and_can_be_forgotten() {
    let (_cluster, shell) = served().await;
    shell.run("tasks schedule /t n v --cron @daily --time-zone Mars").await.check(2, &["unknown time zone"]);
    let mut schedule = shell.start("tasks schedule /t feeds poll --every 50ms --key k");
    schedule.says("next tick: 2").await;
    shell.write("job", "echo $ATOMIX_TASK $ATOMIX_TASK_KEY $ATOMIX_TASK_TICK");
    let printed = shell.out("tasks run /t -- sh job").await;
    assert!(printed.starts_with("poll k 2") && printed.ends_with("Z\n"), "{printed}");
    schedule.signal(Signal::TERM);
    schedule.ended().await.check(0, &[]);
    let known = shell.json("tasks schedules /t --json").await;
    assert!(
        known["times"] == "every 50ms" && known["last_tick"].is_string() && known["next_tick"].is_string()
    );
    shell.out("tasks forget-schedule /t feeds").await;
    shell.run("tasks forget-schedule /t feeds").await.check(1, &["no schedule"]);
}
