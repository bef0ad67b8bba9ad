//! Tests the health checks and metrics that a server offers at its admin address.

use atomix_cli::cluster::free_addresses;
use serde_json::json;
use tokio::net::TcpStream;

use crate::support::http::ask;
use crate::support::servers::answers;
use crate::support::shell::Shell;

#[tokio::test]
async fn a_server_is_ready_while_it_knows_a_leader() {
    let mut shell = Shell::new();
    let addresses = free_addresses(3).expect("ports");
    let [a, b, admin] = &addresses[..] else { unreachable!() };
    shell.export("ATOMIX_BOOTSTRAP", &format!("{a},{b}"));
    shell.write("a.toml", format!("listen = '{a}'\nadmin = '{admin}'\ndata-dir = 'a'"));
    let _first = shell.start("serve --config a.toml");
    answers(admin, "GET /ready", 503, &format!("missing: {b}")).await;
    answers(admin, "GET /live?verbose", 200, "live").await;
    answers(admin, "GET /", 404, "/metrics").await;
    answers(admin, "POST /live", 405, "GET").await;
    shell.run(&format!("dev --admin {admin}")).await.check(1, &["another --admin"]);
    let second = shell.start(&format!("serve --listen {b} --data-dir b"));
    answers(admin, "GET /ready", 200, "ready").await;
    answers(admin, "GET /metrics", 200, "_seconds_bucket{").await;
    drop(second);
    answers(admin, "GET /ready", 503, "no leader").await;
}

#[tokio::test]
async fn queues_have_gauges_and_a_bounded_number_of_series() {
    let mut shell = Shell::new();
    let admin = free_addresses(1).expect("a port").remove(0);
    let _dev = shell.dev(&format!("--servers 1 --admin {admin}")).await;
    let submit = |queue| json!({"op": "tasks submit", "path": format!("/q{queue:03}"), "value": 1});
    let mut transaction = shell.start("txn");
    transaction.type_in(&json!({"then": Vec::from_iter((0..107).map(submit))}).to_string()).await;
    transaction.close_stdin();
    transaction.ended().await.check(0, &[]);
    answers(&admin, "GET /metrics", 200, "path=\"others\"} 7\n").await;
    shell.out("tasks submit /q000 second").await;
    answers(&admin, "GET /metrics", 200, "path=\"/q000\"} 2\n").await;

    // A deleted queue disappears, and one of the others takes over its label.
    shell.out("delete /q000").await;
    answers(&admin, "GET /metrics", 200, "path=\"others\"} 6\n").await;
    let metrics = ask(&admin, "GET /metrics", "", "").await;
    assert!(!metrics.contains("/q000") && metrics.contains("path=\"/q100\"} 1\n"), "{metrics}");
}

#[tokio::test]
async fn silent_connections_are_closed_and_keep_no_probe_out() {
    let mut shell = Shell::new();
    let admin = free_addresses(1).expect("a port").remove(0);
    let _dev = shell.dev(&format!("--servers 1 --admin {admin}")).await;
    let mut silent = Vec::new();
    for _ in 0..100 {
        silent.push(TcpStream::connect(&admin).await.expect("connected"));
    }
    answers(&admin, "GET /ready", 200, "ready").await;
    let oldest = silent.remove(0).into_std().expect("a socket");
    assert_eq!(oldest.peek(&mut [0]).ok(), Some(0));
}
