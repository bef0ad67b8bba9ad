//! Tests arguments that are valid but probably don't do what the user meant.

use rustix::process::Signal;
use serde_json::json;

use crate::support::process;
use crate::support::servers::{cluster, served};

#[tokio::test]
async fn every_write_rejects_a_ttl_of_zero_and_no_other() {
    let (_cluster, shell) = served().await;
    for (ttl, ttl_ms) in [("0s", 0), ("1h", 3_600_000)] {
        let put = json!({"op": "map put", "path": "/m", "key": "k", "value": 1, "ttl": ttl});
        shell.write("txn", json!({"then": [put]}).to_string());
        let entry = json!({"type": "map", "path": "/i", "key": ttl, "value": 1, "ttl_ms": ttl_ms});
        shell.write("import", entry.to_string());
        let writes = ["map put /m k v", "set add /s v", "multimap put /mm k v", "value set /v v"];
        let writes = writes.map(|write| format!("{write} --ttl {ttl}"));
        for line in writes.iter().map(String::as_str).chain(["txn --file txn", "import import"]) {
            let ended = shell.run(line).await;
            if ttl_ms == 0 {
                ended.check(2, &["can't be zero", "never expire"]);
            } else {
                ended.check(0, &[]);
            }
        }
    }
}

#[tokio::test]
async fn zero_is_not_mistaken_for_an_unlimited_queue_setting() {
    let (_cluster, shell) = served().await;
    for line in ["tasks submit /t a --patience 0s", "tasks configure /t --time-limit 0s"] {
        shell.run(line).await.check(2, &["for no limit, use `none`"]);
    }
    shell.run("tasks configure /t --capacity 0").await.check(0, &["--capacity none"]);
    assert_eq!(shell.run("tasks configure /t --capacity none --patience 1s").await.err, "");
}

#[tokio::test]
async fn a_missing_key_is_reported_with_its_lookalike() {
    let (_cluster, shell) = served().await;
    for line in
        ["map put /m 7 1 --json", "map put /m 8 a", "set add /s true --json", "multimap put /mm 1 2 --json"]
    {
        assert_eq!(shell.run(line).await.err, "", "{line}");
    }
    for (line, hint) in [
        ("map get /m 7", Some("the number 7. To use that, pass 7 with --json")),
        ("map get /m 7 --raw", Some("the number 7")),
        ("map remove /m 7", Some("the number 7")),
        ("map get /m 8 --json", Some(r#"the text "8". To use that, pass '"8"' with --json"#)),
        ("set contains /s true", Some("pass true with --json")),
        ("set remove /s true", Some("pass true with --json")),
        ("multimap get /mm 1", Some("pass 1 with --json")),
        ("multimap remove /mm 1", Some("pass 1 with --json")),
        ("multimap remove /mm 1 2", Some("pass 1 2 with --json")),
        (r#"multimap remove /mm 1 "2" --json"#, Some("the number 1 paired with the number 2")),
        ("map get /m 9", None),
        ("map get /m 1.5", None),
        ("map get /nothing 7", None),
        ("set contains /s ada", None),
        ("multimap remove /mm 1 3 --json", None),
    ] {
        let ended = shell.run(line).await;
        ended.check(1, hint.as_slice());
        assert_eq!((&*ended.out, ended.err.contains("--json")), ("", hint.is_some()), "{line}: {ended:?}");
    }
    shell.start("map watch /m 7").says("pass 7 with --json-key").await;

    let get = |key| json!({"op": "map get", "path": "/m", "key": key});
    shell.write("txn", json!({"read": [get(json!(7)), get(json!("7"))]}).to_string());
    let ended = shell.run("txn --file txn").await;
    ended.check(0, &["read[1]", "the number 7"]);
    assert!(!ended.err.contains("read[0]"), "{ended:?}");

    shell.run("map put /m 8 1 --json").await.check(0, &["warning", r#"the text "8""#]);
    assert_eq!(shell.run("map put /m 8 2 --json").await.err, "", "both keys exist now");
}

#[tokio::test]
async fn a_schedule_shows_its_next_runs_in_its_own_time_zone() {
    let (_cluster, all) = cluster(1).await;
    let start = |cron| {
        let schedule = ["tasks", "schedule", "/t", "n", "v", "--time-zone", "Asia/Tokyo", "--cron", cron];
        process::start(&[&schedule[..], &["--cluster", &all]].concat())
    };
    start("*/90 * * * *").ended().await.check(2, &["can never apply", "only minute 0"]);
    start("*/45 * * * *").says("minutes 0, 45. For a fixed interval, use --every").await;
    // It is still Friday in UTC.
    let mut schedule = start("0 30 1 ? * 6");
    schedule.says("01:30:00 JST, Saturday 2").await;
    schedule.signal(Signal::TERM);
    schedule.ended().await.check(0, &[]);
}

#[tokio::test]
async fn a_stored_schedule_gets_a_warning_only_if_this_version_cannot_run_it() {
    let (_cluster, shell) = served().await;
    let cases = [
        ("0 9 * * 5#2L in UTC", Some("can't run the schedule")),
        ("0 9 * * 5LL in Europe/Berlin", Some("can't run the schedule")),
        ("0 9 * * 5/2 in UTC", None),
        ("*/45 9 * * 5-7/2 in UTC", None),
        ("*/90 * * * * in UTC", None),
        ("every 60s", None),
    ];
    for (number, (times, warning)) in cases.into_iter().enumerate() {
        // An import stores the schedule without parsing it.
        let path = format!("/t{number}");
        let record =
            json!({"type": "schedule", "path": path, "name": "n", "text": times, "covered": [[1, 2]]});
        shell.write("import", record.to_string());
        shell.out("import import").await;
        for command in ["schedules", "schedules --json", "status"] {
            let ended = shell.run(&format!("tasks {command} {path}")).await;
            ended.check(0, warning.as_slice());
            assert!(ended.out.contains(times), "{command}: {ended:?}");
            assert_eq!(ended.err.contains("warning"), warning.is_some(), "{command}: {ended:?}");
        }
    }
}
