//! Tests how an import handles existing data, and what an export leaves out.

use super::{client, import};
use crate::support::servers::served;

const PRICES: &str = r#"{"type":"map","path":"/prices","key":"tea","value":"3"}
{"type":"map","path":"/prices","key":"milk","value":"1"}
{"type":"long","path":"/count","value":7}"#;
const ITEMS: &str = r#"{"type":"task","path":"/inbox","value":"first"}
{"type":"task","path":"/inbox","value":"second"}"#;

#[tokio::test]
async fn an_import_overwrites_only_when_asked() {
    let (_cluster, shell) = served().await;
    assert_eq!(import(&shell, PRICES, "--dry-run", 0).await, [3, 0, 0, 0, 0]);
    assert_eq!(shell.out("list").await, "");
    shell.out("map put /prices tea 4").await;
    shell.out("map put /prices rice 9").await;
    assert_eq!(import(&shell, PRICES, "", 1).await, [2, 0, 0, 0, 1]);
    shell.run("import input").await.check(1, &["line 1: /prices", "--overwrite", "nothing was imported"]);
    assert_eq!(import(&shell, PRICES, "--overwrite --dry-run", 0).await, [2, 0, 1, 0, 0]);
    assert_eq!(shell.out("map list /prices").await, "rice\t9\ntea\t4\n");
    assert_eq!(import(&shell, PRICES, "--skip-existing", 0).await, [2, 0, 0, 1, 0]);
    assert_eq!(shell.out("map list /prices").await, "milk\t1\nrice\t9\ntea\t4\n");
    shell.out("long add /count 1").await;
    assert_eq!(import(&shell, PRICES, "--overwrite", 0).await, [0, 1, 2, 0, 0]);
    assert_eq!(shell.out("map list /prices").await, "milk\t1\nrice\t9\ntea\t3\n");
    assert_eq!(shell.out("long get /count").await, "7\n");

    shell.write("input", format!("{ITEMS}\n{}", r#"{"type":"set","path":"/prices","value":1}"#));
    shell.run("import input --overwrite").await.check(1, &["/prices", "map", "nothing was imported"]);
    shell.run("exists /inbox").await.check(1, &[]);
}

#[tokio::test]
async fn a_repeated_import_adds_no_task_again_that_is_done() {
    let (_cluster, shell) = served().await;
    shell.out("queue push /inbox newer").await;
    assert_eq!(import(&shell, ITEMS, "--overwrite", 1).await, [0, 0, 0, 0, 2]);
    assert_eq!(import(&shell, ITEMS, "--skip-existing", 0).await, [0, 0, 0, 2, 0]);
    assert_eq!(import(&shell, ITEMS, "--append", 0).await, [2, 0, 0, 0, 0]);
    for item in ["newer\n", "first\n", "second\n"] {
        assert_eq!(shell.out("queue pop /inbox").await, item);
        assert_eq!(import(&shell, ITEMS, "", 0).await, [0, 2, 0, 0, 0]);
    }
    shell.run("import input").await.check(0, &["delete the queue first"]);
    shell.run("queue peek /inbox").await.check(1, &[]);
    shell.out("delete /inbox").await;
    assert_eq!(import(&shell, ITEMS, "", 0).await, [2, 0, 0, 0, 0]);
}

#[tokio::test]
async fn a_queue_in_use_keeps_its_settings_and_its_keys() {
    let (_cluster, shell) = served().await;
    shell.out("tasks submit /mails ada --key welcome").await;
    let lines = r#"{"type":"queue","path":"/mails","attempts":1,"paused":true}
        {"type":"task","path":"/mails","value":"bob","key":"welcome"}
        {"type":"task","path":"/mails","value":"eve","key":"goodbye"}"#;
    assert_eq!(import(&shell, lines, "--append", 1).await, [1, 0, 0, 1, 1]);
    assert_eq!(import(&shell, lines, "--append --skip-existing", 0).await, [1, 0, 0, 2, 0]);
    let export = shell.out("export /mails").await;
    assert!(export.contains("ada") && export.contains("eve"), "{export}");
    assert!(!export.contains("bob") && !export.contains("paused"), "{export}");
}

#[tokio::test]
async fn a_timed_pause_ends_at_its_original_time() {
    let (_cluster, shell) = served().await;
    shell.out("tasks submit /mails ada").await;
    shell.out("tasks pause /mails --for 2h").await;
    let export = shell.out("export /mails").await;
    import(&shell, &export, "--to /copy", 0).await;
    let left = shell.json("tasks status /copy --json").await["resumes_in_ms"].as_u64();
    assert!((Some(3_600_000)..=Some(7_200_000)).contains(&left), "{left:?}");
    let (header, lines) = export.split_once('\n').expect("a header");
    let (start, _) = header.split_once(r#""time""#).expect("a time");
    import(&shell, &format!("{start}\"time\":\"2020-01-01T00:00:00Z\"}}\n{lines}"), "--to /late", 0).await;
    assert_eq!(shell.json("tasks status /late --json").await["paused"], false);
}

#[tokio::test]
async fn a_later_export_adds_only_the_tasks_that_are_missing() {
    let (_cluster, shell) = served().await;
    import(&shell, ITEMS, "", 0).await;
    let export = shell.out("export /inbox").await;
    let lines = Vec::from_iter(export.lines());
    let [header, _, second, end] = lines[..] else { panic!("{export}") };
    shell.write("copied", [header, second, second, end].join("\n"));
    shell.run("import copied --to /out").await.check(2, &["lines 2 and 3"]);
    assert_eq!(import(&shell, &[header, second, end].join("\n"), "--to /out", 0).await, [1, 0, 0, 0, 0]);
    assert_eq!(shell.out("queue pop /out").await, "second\n");
    shell.out("queue push /inbox third").await;
    assert_eq!(import(&shell, &shell.out("export /inbox").await, "--to /out", 0).await, [2, 1, 0, 0, 0]);
    for item in ["first\n", "third\n"] {
        assert_eq!(shell.out("queue pop /out").await, item);
    }
}

#[tokio::test]
async fn an_older_export_brings_back_a_task_that_a_newer_one_lacked() {
    let (_cluster, shell) = served().await;
    let tasks =
        [0, 1, 0].map(|rank| format!(r#"{{"type":"task","path":"/in","value":"job","priority":{rank}}}"#));
    import(&shell, &tasks.join("\n"), "", 0).await;
    let older = shell.out("export /in").await;
    shell.out("queue pop /in").await;
    assert_eq!(import(&shell, &shell.out("export /in").await, "--to /out", 0).await, [2, 0, 0, 0, 0]);
    assert_eq!(import(&shell, &older, "--to /out", 0).await, [1, 2, 0, 0, 0]);
}

#[tokio::test]
async fn an_export_beyond_reach_stops_only_for_an_id_beyond_reach() {
    let (_cluster, shell) = served().await;
    let header = r#"{"type":"export","format":1,"path":"/","cluster":"c","index":4000000000000000}"#;
    let early = 200_u64 << 12;
    let late = 3_999_999_999_999_999_u64 << 12;
    for (id, code, words) in [(late, 1, "may be such an ID"), (early, 0, "warning")] {
        let order = format!(r#"{{"type":"map","path":"/m","key":"order-{id}","value":1798751729000}}"#);
        shell.write("input", [header, &order, r#"{"type":"end"}"#].join("\n"));
        shell.run("import input").await.check(code, &[words]);
    }
    let next: u64 = shell.out("ids next /ids").await.trim().parse().expect("an id");
    assert!(next > early, "{next}");
}

#[tokio::test]
async fn a_later_export_with_equal_items_is_another_import() {
    let (_cluster, shell) = served().await;
    for _ in 0..2 {
        shell.out("queue push /in job").await;
        assert_eq!(import(&shell, &shell.out("export /in").await, "--to /out", 0).await, [1, 0, 0, 0, 0]);
        shell.out("delete /in").await;
        assert_eq!(shell.out("queue pop /out").await, "job\n");
    }
}

#[tokio::test]
async fn an_export_names_what_it_leaves_out_and_an_import_keeps_ids_rising() {
    let ((source, first), (_target, second)) = tokio::join!(served(), served());
    let atomix = client(&source).await;
    assert!(atomix.skip_past(atomix::Index(1 << 40)).await.expect("a response"));
    let number = atomix.long("/team/count").await.expect("a number");
    for _ in 0..100 {
        number.add_and_get(1).await.expect("a sum");
    }
    let last: u64 = first.out("ids next /team/ids").await.trim().parse().expect("an id");
    second.write("plain", first.out("export /team").await);
    let _guard = atomix.lock("/team/lock").await.expect("a lock").lock().await.expect("a grant");
    let export = first.run("export team/").await;
    export.check(0, &["/team/lock (lock)"]);
    // The index of a cluster that was restored.
    second.write("far", export.out.replace(r#""index":"#, r#""index":22"#));
    second.run("import far --to /other --allow-lower-tokens").await.check(0, &[]);
    second.run("import far").await.check(1, &["/other/count", "--allow-large-ids", "is safe only if"]);
    second.run("import plain --to /other").await.check(0, &["raise this cluster's IDs"]);
    assert_eq!(second.out("list").await, "/other/count\tlong\n");
    let next: u64 = second.out("ids next /other/ids").await.trim().parse().expect("an id");
    assert!(next > last, "{next} after {last}");

    first.run("export /tea").await.check(1, &["nothing at /tea"]);
    first.out("permit token add alice").await;
    let refused = first.run("export /").await;
    refused.check(1, &["permissions", "--allow-incomplete"]);
    assert_eq!(refused.out, "");
    first.run("export / --allow-incomplete").await.check(0, &["incomplete"]);
    // An export is no backup.
    assert!(!first.run("doctor --json").await.out.contains(r#""backup_age_seconds": 0"#));
}

#[tokio::test]
async fn a_folder_is_deleted_only_when_asked() {
    let (cluster, shell) = served().await;
    for path in ["/team/a", "/team/b/c", "/teams"] {
        shell.out(&format!("long set {path} 1")).await;
    }
    shell.run("delete /team").await.check(1, &["folder", "--recursive"]);
    shell.run("delete / --recursive").await.check(2, &["all resources"]);
    let atomix = client(&cluster).await;
    let guard = atomix.lock("/team/aa").await.expect("a lock").lock().await.expect("a grant");
    shell.run("delete /team/ --recursive").await.check(4, &["2 of 3", "/team/aa"]);
    shell.run("delete /team -r").await.check(1, &["0 of 1", "/team/aa"]);
    let (deleted, ()) =
        tokio::join!(shell.run("delete /team -r --force"), async move { _ = guard.lost().await });
    deleted.check(0, &[]);
    assert_eq!(shell.out("list").await, "/teams\tlong\n");
}
