//! Tests importing files that have different encodings or line endings, contain errors, or are out of date.

use super::import;
use crate::support::servers::served;

const HEADER: &str = r#"{"type":"export","format":1,"path":"/","cluster":"c","index":1}"#;
const TASK: &str = r#"{"type":"task","path":"/t","value":1,"key":"k"}"#;
const GOOD: &str = r#"{"type":"map","path":"/m","key":"b","value":"zoë"}"#;

#[tokio::test]
async fn line_ends_and_encodings_do_not_matter() {
    let (_cluster, shell) = served().await;
    let text = format!("\u{feff}{HEADER}\r\n\r\n  {GOOD} \r\n{{\"type\":\"end\"}}");
    let utf16 = |unit: fn(u16) -> [u8; 2]| Vec::from_iter(text.encode_utf16().flat_map(unit));
    let files = [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)];
    for (number, file) in files.iter().enumerate() {
        shell.write("input", file);
        shell.out(&format!("import input --to /{number}")).await;
        assert_eq!(shell.out(&format!("map get /{number}/m b")).await, "zoë\n");
    }
}

#[tokio::test]
async fn a_fault_in_the_last_line_imports_nothing() {
    let (_cluster, shell) = served().await;
    let entry = |rest: &str| format!(r#"{{"type":"map","path":"/m",{rest}}}"#);
    let long = "x".repeat(2 << 20);
    for (last, code, words) in [
        (HEADER.into(), 2, "truncated"),
        (HEADER.replace(":1,", ":2,"), 2, "newer version of atomix"),
        (GOOD[..30].into(), 2, "line 3: this JSON object is incomplete"),
        (GOOD.into(), 2, "line 3: this line sets the same data in /m as line 1"),
        (GOOD.replace("map", "set").replace(r#""key":"b","#, ""), 2, "defined /m as a map"),
        (GOOD.replace("/m", "/m//n"), 2, "not a valid path"),
        (entry(r#""key":1,"value":1,"ttl":5"#), 2, "the field `ttl` is unknown"),
        (entry(r#""key":1"#), 2, "is missing the field `value`"),
        (entry(r#""key":1,"value":{"a":1,"a":2}"#), 2, "key twice"),
        (entry(r#""key":1,"value":{"$bytes":"%"}"#), 2, "Base64"),
        (entry(r#""key":1,"value":{"$ref":1}"#), 2, "`$ref` is not a valid type tag"),
        (entry(r#""key":1,"value":18446744073709551616"#), 2, "$int"),
        (entry(&format!(r#""key":"{long}","value":1"#)), 2, "the maximum is"),
        (entry(&format!(r#""key":1,"value":"{long}""#)), 1, "max-command-bytes"),
        (entry(&format!(r#""key":1,"value":"{}""#, &long[..1_100_000])), 1, "this cluster's"),
        (format!("{}\n{TASK}", TASK.replace('}', r#","rerun":true}"#)), 2, "as line 3"),
        (
            r#"{"type":"multimap","path":"/n","key":{"$encoded":""},"value":1}"#.into(),
            2,
            "is not a valid type tag here",
        ),
        (r#"{"type":"shards","path":"/s","layout":0}"#.into(), 2, "line 3"),
    ] {
        shell.write("input", format!("{GOOD}\n{}\n{last}\n", entry(r#""key":"c","value":1"#)));
        shell.run("import input").await.check(code, &[words, "nothing was imported"]);
    }
    shell.out("backup backup").await;
    shell.run("import backup").await.check(2, &["--from"]);
    shell.write("input", b"\x1f\x8b\x08\x00");
    shell.run("import input").await.check(2, &["UTF-8"]);
    shell.run("export / --from input").await.check(6, &["gzip -dc"]);
    shell.write("input", "\n");
    shell.run("import input").await.check(2, &["empty"]);
    assert_eq!(shell.out("list").await, "");
}

#[tokio::test]
async fn a_ttl_counts_from_the_export() {
    const MINUTE: u64 = 60_000;
    let (_cluster, shell) = served().await;
    let export = |time: Option<jiff::Timestamp>| {
        let dated = |time| HEADER.replace('}', &format!(r#","time":"{time}"}}"#));
        let mut lines = vec![time.map_or(HEADER.into(), dated)];
        for (name, ttl_ms) in [("short", 5 * MINUTE), ("long", 60 * MINUTE)] {
            let rest = format!(r#""value":"{name}","ttl_ms":{ttl_ms}"#);
            lines.push(format!(r#"{{"type":"map","path":"/map","key":"{name}",{rest}}}"#));
            lines.push(format!(r#"{{"type":"multimap","path":"/multimap","key":"{name}",{rest}}}"#));
            lines.push(format!(r#"{{"type":"set","path":"/set",{rest}}}"#));
            lines.push(format!(r#"{{"type":"value","path":"/{name}",{rest}}}"#));
        }
        [&lines.join("\n"), GOOD, r#"{"type":"end"}"#].join("\n")
    };
    let minutes_left = async |path: &str| {
        let lines = shell.out(&format!("export {path}")).await;
        let ttl = |line| serde_json::from_str::<serde_json::Value>(line).expect("JSON")["ttl_ms"].as_u64();
        let mut minutes = Vec::from_iter(lines.lines().filter_map(ttl).map(|ms| (ms + MINUTE / 2) / MINUTE));
        minutes.sort_unstable();
        minutes
    };
    let ten_minutes = jiff::SignedDuration::from_mins(10);
    let old = export(Some(jiff::Timestamp::now() - ten_minutes));
    assert_eq!(import(&shell, &old, "--to /aged --dry-run", 0).await, [5, 0, 0, 4, 0]);
    // An expired entry neither conflicts with a newer one nor replaces it.
    shell.out("map put /aged/map short newer").await;
    shell.run("import input --to /aged").await.check(0, &["4 of the entries expired", "--keep-ttls"]);
    assert_eq!(import(&shell, &old, "--to /aged --overwrite", 0).await, [0, 5, 0, 4, 0]);
    assert_eq!(shell.out("map get /aged/map short").await, "newer\n");
    assert_eq!(minutes_left("/aged").await, [50; 4]);

    // Old releases didn't record the time of an export, and a time in the future comes from a wrong clock.
    let future = export(Some(jiff::Timestamp::now() + ten_minutes));
    for (lines, to, flag) in
        [(old, "/kept", "--keep-ttls"), (export(None), "/undated", ""), (future, "/future", "")]
    {
        assert_eq!(import(&shell, &lines, &format!("--to {to} {flag}"), 0).await, [9, 0, 0, 0, 0], "{to}");
        assert_eq!(minutes_left(to).await, [5, 5, 5, 5, 60, 60, 60, 60], "{to}");
    }
}

#[tokio::test]
async fn a_delay_counts_from_the_export() {
    let (_cluster, shell) = served().await;
    let delayed = r#"{"type":"task","path":"/t","value":"call","delay_ms":86400000}"#;
    let file = |header: &str| [header, delayed, r#"{"type":"end"}"#].join("\n");
    shell.write("input", file(HEADER));
    shell.run("import input --dry-run").await.check(0, &["warning", "are counted from now"]);
    shell.write("input", file(&HEADER.replace('}', r#","time":"2020-01-01T00:00:00Z"}"#)));
    shell.out("import input").await;
    assert_eq!(shell.out("queue pop /t").await, "call\n");
}

#[tokio::test]
async fn the_largest_task_and_the_largest_number_are_imported() {
    let (_cluster, shell) = served().await;
    let value = "x".repeat((1 << 20) - 16);
    let error = format!(r#"{{"attempt":1,"reason":"Failed","text":"{}"}}"#, &value[..1_024]);
    let errors = [error.as_str(); 5].join(",");
    let task = format!(r#"{{"type":"task","path":"/t","value":"{value}","errors":[{errors}]}}"#);
    let latch =
        r#"{"type":"latch","path":"/l","count":{"$int":"18446744073709551615"},"left":9007199254740993}"#;
    shell.write("input", format!("{task}\n{latch}"));
    shell.out("import input").await;
    let export = shell.out("export /l").await;
    assert!(export.contains(r#""left":{"$int":"9007199254740993"}"#), "{export}");
}
