//! Tests `atomix rate-limiter`.

use serde_json::json;

use crate::support::servers::served;

#[tokio::test]
async fn a_script_takes_waits_for_and_resets_permits() {
    let (_cluster, shell) = served().await;
    let call = |command: &str| format!("rate-limiter {command} /limits ada --rate 2/h");
    assert_eq!(shell.out(&call("peek")).await, "2\n");
    assert_eq!(shell.out(&call("acquire --cost 2")).await, "0\n");
    for (command, code, message) in [
        ("acquire --no-wait", 1, "retry in"),
        ("acquire --wait 10m", 1, "retry in"),
        ("peek", 1, "retry in"),
        ("acquire --cost 3", 2, "burst of 2"),
    ] {
        let output = shell.run(&call(command)).await;
        assert!(output.code == Some(code) && output.err.contains(message), "{command}: {output:?}");
    }
    let export = shell.run("export /").await;
    assert!(
        export.code == Some(0) && export.out.contains(r#""type":"skipped","path":"/limits""#),
        "{export:?}"
    );

    let mut waiting = shell.start(&call("acquire"));
    waiting.says("/limits").await;
    let status = shell.json("rate-limiter status /limits --json").await;
    assert_eq!([&status["keys"], &status["waiting"]], [1, 1]);
    shell.out("rate-limiter reset /limits ada").await;
    let last = shell.json(&call("acquire --json")).await;
    let full_after_ms = last["full_after_ms"].as_u64().unwrap();
    assert!((1_800_000..=3_600_000).contains(&full_after_ms), "{last}");
    assert_eq!(
        last,
        json!({"permitted": true, "remaining": 0, "retry_after_ms": 0, "full_after_ms": full_after_ms})
    );
    shell.out(&call("settle --estimated 2 --actual 1")).await;
    assert_eq!(shell.out(&call("peek")).await, "1\n");
}
