//! Tests how commands print control characters and report very long input.

use std::path::Path;

use crate::support::run::{ended, executable, program, run};
use crate::support::servers::cluster;

/// A line break, a tab, an escape code, DEL and a C1 code.
const ODD: &str = "a\nb\tc\x1b[2J\x7f\u{9b}";
const ESCAPED: &str = r"a\nb\tc\u001b[2J\u007f\u009b";

#[tokio::test]
async fn lists_and_errors_escape_control_characters_and_get_does_not() {
    let (cluster, all) = cluster(1).await;
    let atomix = async |arguments: &[&str]| run(&[arguments, &["--cluster", &all]].concat()).await;
    let path = format!("/team/{ODD}");
    atomix(&["map", "put", &path, ODD, ODD]).await.check(0, &[]);
    atomix(&["set", "add", "/set", ODD]).await.check(0, &[]);
    atomix(&["multimap", "put", "/multimap", ODD, ODD]).await.check(0, &[]);
    let pair = format!("{ESCAPED}\t{}\n", ESCAPED.replace(r"\n", "\n"));
    for (arguments, out) in [
        (&["list", "/team"][..], format!("/team/{ESCAPED}\tmap\n")),
        (&["map", "list", &path], pair.clone()),
        (&["map", "list", &path, "--json"], format!("{{\"key\":\"{ESCAPED}\",\"value\":\"{ESCAPED}\"}}\n")),
        (&["set", "list", "/set"], format!("{ESCAPED}\n")),
        (&["multimap", "list", "/multimap"], pair),
        (&["map", "get", &path, ODD], format!("{ODD}\n")),
    ] {
        assert_eq!(atomix(arguments).await.out, out, "{arguments:?}");
    }
    let wrong_kind = atomix(&["set", "add", &path, "v"]).await;
    wrong_kind.check(1, &[ESCAPED]);
    assert_eq!(wrong_kind.err.lines().count(), 1, "{wrong_kind:?}");
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
#[ignore = "needs script"]
async fn a_terminal_gets_stored_text_escaped_and_a_pipe_gets_it_exactly() {
    let (cluster, all) = cluster(1).await;
    let atomix = async |arguments: &[&str]| run(&[arguments, &["--cluster", &all]].concat()).await;
    let at_a_terminal = async |line: &str| {
        let line = format!("'{}' {line} --cluster {all}", executable().display());
        let mut script = program(Path::new("script"), &["--quiet", "--command", &line, "/dev/null"]);
        let child = script.env("SHELL", "/bin/sh").spawn().expect("script starts");
        ended(child).await.out.replace("\r\n", "\n")
    };
    // The emoji contains a joiner.
    let stored = format!("{ODD}\r\u{202e}é👩\u{200d}💻");
    let one_line = format!("{ESCAPED}\\r\\u202eé👩\u{200d}💻");
    let whole = one_line.replace(r"\n", "\n").replace(r"\t", "\t");
    for write in ["map put /m k", "multimap put /mm k", "value set /v", "queue push /q", "tasks submit /t"] {
        atomix(&Vec::from_iter(write.split(' ').chain([&*stored]))).await.check(0, &[]);
    }
    for (read, expected) in [
        ("map list /m", format!("k\t{one_line}\n")),
        ("multimap list /mm", format!("k\t{one_line}\n")),
        ("multimap get /mm k", format!("{one_line}\n")),
        ("map get /m k", format!("{whole}\n")),
        ("map get /m k --raw", whole.clone()),
        ("map get /m k -o json", format!("\"{}\"\n", one_line.replace(r"\r", r"\u000d"))),
        ("value get /v", format!("{whole}\n")),
        ("queue peek /q", format!("{whole}\n")),
    ] {
        assert_eq!(at_a_terminal(read).await, expected, "{read}");
    }
    assert!(at_a_terminal("tasks list /t").await.contains(&one_line));
    for read in ["map get /m k", "multimap get /mm k", "value get /v"] {
        assert_eq!(atomix(&Vec::from_iter(read.split(' '))).await.out, format!("{stored}\n"), "{read}");
    }
    assert!(atomix(&["map", "list", "/m"]).await.out.contains('\u{202e}'));
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn an_endless_file_is_refused_and_messages_about_long_input_are_short() {
    let nowhere = ["--cluster", "127.0.0.1:1"];
    let long = "x".repeat(100_000);
    for (arguments, code, words) in [
        ([&["map", "put", "/m", "k", "--file", "/dev/zero"][..], &nowhere], 1, "too large"),
        ([&["map", "put", "/m", "k", &long, "--json"], &nowhere], 2, "is not JSON"),
        ([&["list"], &["--cluster", &long]], 2, "the limit is 512"),
        ([&["long", "add", "/n", &long], &nowhere], 2, "invalid value"),
    ] {
        let ended = run(&arguments.concat()).await;
        ended.check(code, &[words]);
        assert!(ended.err.len() < 4_000, "{words}: {} bytes", ended.err.len());
    }
}
