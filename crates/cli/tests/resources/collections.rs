//! Tests the commands for sets, multimaps, queues and variables.

use crate::support::process::start;
use crate::support::run::{command, ended, run};
use crate::support::servers::cluster;

/// Runs commands one after the other: each with its exit code and what it prints.
async fn check(all: &str, commands: &[(&[&str], i32, &str)]) {
    for (arguments, code, out) in commands {
        // What is behind `--` belongs to the command that `tasks run` runs.
        let at = arguments.iter().position(|argument| *argument == "--").unwrap_or(arguments.len());
        let (before, behind) = arguments.split_at(at);
        let ended = run(&[before, &["--cluster", all], behind].concat()).await;
        ended.check(*code, &[]);
        assert_eq!(ended.out, *out, "{arguments:?}");
    }
}

#[tokio::test]
async fn a_new_text_is_refused_beside_the_json_that_it_spells() {
    let (_cluster, all) = cluster(1).await;
    for (command, rest) in [
        (["map", "put", "/m"], &["1"][..]),
        (["set", "add", "/s"], &[]),
        (["multimap", "put", "/mm"], &["1"]),
    ] {
        let add = async |key: &[&str]| run(&[&command, key, rest, &["--cluster", &all]].concat()).await;
        add(&["--json", "7"]).await.check(0, &[]);
        add(&["7"]).await.check(1, &["Add --json"]);
        add(&["8"]).await.check(0, &[]);
        add(&["--json", "\"7\""]).await.check(0, &[]);
    }
}

#[tokio::test]
async fn sets_and_multimaps() {
    let (cluster, all) = cluster(1).await;
    let steps: &[(&[&str], i32, &str)] = &[
        (&["set", "contains", "/online", "ada"], 1, ""),
        (&["set", "list", "/online"], 0, ""),
        (&["list"], 0, ""),
        (&["set", "add", "/online", "ada"], 0, ""),
        (&["set", "add", "/online", "ada"], 1, ""),
        (&["set", "add", "/online", "-5", "--json"], 0, ""),
        (&["set", "contains", "/online", "ada"], 0, ""),
        (&["set", "list", "/online"], 0, "-5\nada\n"),
        (&["set", "list", "/online", "--json"], 0, "-5\n\"ada\"\n"),
        (&["set", "remove", "/online", "ada"], 0, ""),
        (&["set", "remove", "/online", "ada"], 1, ""),
        (&["multimap", "put", "/services", "web", "b"], 0, ""),
        (&["multimap", "put", "/services", "web", "a"], 0, ""),
        (&["multimap", "put", "/services", "web", "a"], 1, ""),
        (&["multimap", "put", "/services", "db", "c"], 0, ""),
        (&["multimap", "get", "/services", "web"], 0, "a\nb\n"),
        (&["multimap", "remove", "/services", "web", "b"], 0, "b\n"),
        (&["multimap", "remove", "/services", "web"], 0, "a\n"),
        (&["multimap", "get", "/services", "web"], 1, ""),
        (&["multimap", "list", "/services"], 0, "db\tc\n"),
        (&["map", "put", "/services/limits", "eu/paris", "5", "--ttl", "1m"], 0, ""),
        (&["map", "put", "/services/limits", "us/boston", "6"], 0, ""),
        (&["map", "list", "/services/limits", "--prefix", "eu/"], 0, "eu/paris\t5\n"),
        (&["list"], 0, "/online\tset\n/services\tmultimap\n/services/limits\tmap\n"),
        (&["list", "/services"], 0, "/services\tmultimap\n/services/limits\tmap\n"),
        (&["list", "/serv"], 0, ""),
        (&["map", "put", "/numbers", "10", "1", "--json"], 0, ""),
        (&["map", "put", "/numbers", "9", "2", "--json"], 0, ""),
        (&["map", "list", "/numbers"], 0, "9\t2\n10\t1\n"),
    ];
    check(&all, steps).await;

    let mut watch = start(&["set", "watch", "/online", "--current", "--cluster", &all]);
    watch.says("watching /online").await;
    check(&all, &[(&["set", "add", "/online", "bob\n"], 0, "")]).await;
    assert_eq!([watch.line().await, watch.line().await], ["current\t-5", "added\tbob\\n"]);
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn variables() {
    let (cluster, all) = cluster(1).await;
    let steps: &[(&[&str], i32, &str)] = &[
        (&["value", "get", "/leader"], 1, ""),
        (&["value", "set", "/leader", "ada"], 0, ""),
        (&["value", "set", "/leader", "bob"], 0, "ada\n"),
        (&["value", "get", "/leader", "--json"], 0, "\"bob\"\n"),
        (&["value", "clear", "/leader"], 0, ""),
        (&["value", "get", "/leader"], 1, ""),
        (&["long", "get", "/visits"], 0, "0\n"),
        (&["long", "add", "/visits", "5"], 0, "5\n"),
        (&["long", "add", "/visits", "-7"], 0, "-2\n"),
        (&["long", "set", "/visits", "9223372036854775807"], 0, "-2\n"),
        (&["long", "add", "/visits", "1"], 1, ""),
        (&["long", "get", "/visits"], 0, "9223372036854775807\n"),
    ];
    check(&all, steps).await;
    let ids = run(&["ids", "next", "/orders", "--count", "3", "--cluster", &all]).await;
    let ids: Vec<u64> = ids.out.lines().map(|id| id.parse().expect("a number")).collect();
    assert!(ids.len() == 3 && ids.is_sorted_by(|one, next| one < next), "{ids:?}");

    let mut watch = start(&["value", "watch", "/leader", "--cluster", &all]);
    watch.says("watching /leader").await;
    check(&all, &[(&["value", "set", "/leader", "a\tb"], 0, "")]).await;
    assert_eq!([watch.line().await, watch.line().await], ["none", "value\ta\\tb"]);
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn queues_and_tasks() {
    let (cluster, all) = cluster(1).await;
    let echo = "echo $ATOMIX_TASK, $ATOMIX_TASK_ATTEMPT";
    let steps: &[(&[&str], i32, &str)] = &[
        (&["queue", "pop", "/jobs"], 1, ""),
        (&["queue", "status", "/jobs"], 0, "unused\n"),
        (&["queue", "push", "/jobs", "one"], 0, ""),
        (&["queue", "push", "/jobs", "[2]", "--json"], 0, ""),
        (&["queue", "peek", "/jobs"], 0, "one\n"),
        (&["queue", "status", "/jobs"], 0, "2 ready, 0 in hand, 0 dead\n"),
        (&["queue", "pop", "/jobs"], 0, "one\n"),
        (&["queue", "pop", "/jobs"], 0, "[2]\n"),
        (&["tasks", "run", "/mails", "--no-wait", "--", "true"], 1, ""),
        (&["tasks", "submit", "/mails", "ada", "--attempts", "2"], 0, ""),
        (&["tasks", "submit", "/mails", "eve", "--attempts", "3"], 1, ""),
        (&["tasks", "run", "/mails", "--", "sh", "-c", &format!("{echo}; exit 7")], 7, "ada, 1\n"),
        (&["tasks", "run", "/mails", "--", "false"], 1, ""),
        (&["tasks", "submit", "/mails", "bob"], 0, ""),
        (&["tasks", "run", "/mails", "--", "sh", "-c", echo], 0, "bob, 1\n"),
        (&["queue", "status", "/mails"], 0, "0 ready, 0 in hand, 1 dead\n"),
    ];
    check(&all, steps).await;
    let dead = run(&["tasks", "dead", "/mails", "--cluster", &all]).await.out;
    let (id, rest) = dead.split_once('\t').expect("an id");
    assert_eq!(rest, "2\tfailed\tada\n");

    let mut submit = start(&["tasks", "submit", "/mails", "carol", "--outcome", "--cluster", &all]);
    let steps: &[(&[&str], i32, &str)] = &[
        (&["tasks", "revive", "/mails", id], 0, ""),
        (&["tasks", "revive", "/mails", id], 1, ""),
        (&["tasks", "run", "/mails", "--", "sh", "-c", echo], 0, "ada, 1\n"),
        (&["tasks", "run", "/mails", "--", "sh", "-c", echo], 0, "carol, 1\n"),
    ];
    check(&all, steps).await;
    assert_eq!(submit.line().await, "done");
    submit.ended().await.check(0, &[]);
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn a_worker_sets_the_attempts_and_names_a_task_that_it_can_not_pass_on() {
    let (cluster, all) = cluster(1).await;
    let worker = start(&["tasks", "run", "/t", "--attempts", "1", "--cluster", &all, "--", "true"]);
    check(&all, &[(&["tasks", "submit", "/t", r#""a\u0000""#, "--json", "--attempts", "1"], 0, "")]).await;
    worker.ended().await.check(1, &["does not fit in the ATOMIX_TASK", "atomix tasks cancel"]);
    let steps: &[(&[&str], i32, &str)] = &[
        (&["queue", "status", "/t", "--json"], 0, "{\"ready\":0,\"in_hand\":0,\"dead\":1}\n"),
        (&["multimap", "put", "/m", "k", "v", "--ttl", "1h"], 0, ""),
        (&["multimap", "list", "/m", "--json"], 0, "{\"key\":\"k\",\"value\":\"v\"}\n"),
    ];
    check(&all, steps).await;
    let dead = run(&["tasks", "dead", "/t", "--json", "--cluster", &all]).await.out;
    let dead: serde_json::Value = serde_json::from_str(&dead).expect("JSON");
    assert_eq!([&dead["reason"], &dead["task"]], ["failed", "a\0"]);
    cluster.stop().await.expect("stopped");
}

/// Exit code 1 promises that nothing was changed.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_change_whose_result_can_not_be_printed_is_not_called_refused() {
    let (_cluster, all) = cluster(1).await;
    check(&all, &[(&["queue", "push", "/jobs", "one"], 0, "")]).await;
    for (arguments, code) in [
        (&["queue", "peek", "/jobs"][..], 1),
        (&["queue", "pop", "/jobs"], 4),
        (&["long", "add", "/n", "1"], 4),
    ] {
        let full =
            std::fs::File::options().write(true).open("/dev/full").expect("a device that is always full");
        let child = command(&[arguments, &["--cluster", &all]].concat()).stdout(full).spawn();
        ended(child.expect("the binary starts")).await.check(code, &["can't write to standard output"]);
    }
    check(&all, &[(&["queue", "peek", "/jobs"], 1, ""), (&["long", "get", "/n"], 0, "1\n")]).await;
}
