//! Tests that an operator can find the clients and resources that are causing load.

use atomix_cli::cluster::{free_addresses, until};

use crate::support::run::WAIT;
use crate::support::servers::served;
use crate::support::shell::Shell;

#[tokio::test]
async fn the_requests_of_short_sessions_add_up() {
    let (_cluster, shell) = served().await;
    shell.write("token", shell.out("permit token add billing").await);
    let busy = async || {
        for _ in 0..10 {
            shell.out("map put /hot k v --token-file token").await;
        }
        let ended = shell.run("doctor --json --busy-client 2").await;
        let report: serde_json::Value = serde_json::from_str(&ended.out).expect("JSON");
        let mut findings = report["findings"].as_array().into_iter().flatten();
        let is_named =
            findings.any(|it| it["problem"].as_str().is_some_and(|it| it.starts_with("client billing")));
        (is_named && report["busiest_resources"][0]["path"] == "/hot").then_some(report)
    };
    let report = until("a busy client", WAIT, busy).await.expect("a finding");
    assert_eq!(report["busiest_clients"][0]["client"]["name"], "billing");
    assert_eq!(report["busiest_sessions"], serde_json::json!([]));
}

#[tokio::test]
#[ignore = "needs curl"]
async fn a_busy_http_caller_gets_a_session_with_its_address() {
    let [address, http] = &free_addresses(2).expect("ports")[..] else { panic!("two addresses") };
    let mut shell = Shell::new();
    let _server =
        shell.start(&format!("serve --listen {address} --bootstrap {address} --data-dir d --http {http}"));
    shell.export("ATOMIX_CLUSTER", address);
    let from = |host| format!("-H X-Forwarded-For:192.0.2.{host} http://{http}/v1/maps/entry/m?key=");
    shell.curl_until(&format!("{}0", from(1)), 404).await;
    let named = async || {
        shell.curl(&format!("--parallel --parallel-max 8 {}k[1-300]", from(2))).await;
        Some(shell.out("session list").await).filter(|list| list.contains("192.0.2.2 via"))
    };
    let list = until("the address", WAIT, named).await.expect("a session");
    assert!(!list.contains("192.0.2.1 via"), "{list}");
}
