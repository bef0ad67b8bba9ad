//! Tests how commands print control characters and report very long input.

use crate::support::run::run;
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
