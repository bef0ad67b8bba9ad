//! Tests a server's HTTP listener without TLS.

use std::path::Path;

use atomix_cli::cluster::free_addresses;
use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::process::spawn;
use crate::support::run::{executable, program};
use crate::support::shell::Shell;

const SERVER: &str = "--listen 127.0.0.1:1 --bootstrap 127.0.0.1:1 --data-dir d";

#[tokio::test]
async fn wrong_settings_name_their_remedy() {
    let mut shell = Shell::new();
    shell.write("empty.pem", "");
    for (settings, words) in [
        ("--http 127.0.0.1:1", "use a different port for `http`"),
        ("--http 127.0.0.1:2 --admin 127.0.0.1:2", "use a different port for `http`"),
        ("--http-host a.example", "`http` is missing"),
        ("--http 127.0.0.1:2 --http-host *.example", "list each name"),
        ("--http 127.0.0.1:2 --http-cert empty.pem", "`http-key` is missing"),
        ("--http 127.0.0.1:2 --http-cert empty.pem --http-key empty.pem", "BEGIN CERTIFICATE"),
        #[cfg(target_os = "linux")]
        ("--http 0.0.0.0:1 --insecure", "use a different port for `http`"),
        ("--http 0.0.0.0:2 --require-auth", "0.0.0.0:2 has no TLS"),
    ] {
        shell.run(&format!("config check {SERVER} {settings}")).await.check(2, &[words]);
    }
    shell.run(&format!("config check {SERVER} --http 0.0.0.0:2 --insecure")).await.check(0, &["without TLS"]);
    shell.export("ATOMIX_URL", "http://127.0.0.1:8700");
    let warnings = shell.run(&format!("config check {SERVER}")).await.err;
    // Many systems keep temporary directories in memory.
    assert!(warnings.lines().all(|line| line.contains("kept in memory")), "{warnings}");
    shell.export("ATOMIX_HTTP", "http://127.0.0.1:8700");
    shell
        .run(&format!("config check {SERVER}"))
        .await
        .check(2, &["ATOMIX_HTTP: `http`: a URL isn't allowed here", "ATOMIX_URL"]);
}

#[cfg(feature = "etcd")]
#[tokio::test]
async fn wrong_settings_of_the_etcd_address_name_their_remedy() {
    let shell = Shell::new();
    for (settings, code, words) in [
        ("--etcd-listen 127.0.0.1:2", 0, ""),
        ("--etcd-listen 127.0.0.1:1", 2, "use a different port for `etcd-listen`"),
        ("--etcd-listen 127.0.0.1:2 --admin 127.0.0.1:2", 2, "use a different port for `etcd-listen`"),
        ("--etcd-listen 127.0.0.1:2 --http 127.0.0.1:2", 2, "use a different port for `etcd-listen`"),
        ("--etcd-listen 127.0.0.1:2 --etcd-quota 0", 2, "zero isn't allowed"),
        ("--etcd-listen 127.0.0.1:2 --etcd-retention 0s", 2, "zero isn't allowed"),
        ("--etcd-quota 1GiB", 2, "`etcd-listen` is missing"),
    ] {
        shell.run(&format!("config check {SERVER} {settings}")).await.check(code, &[words]);
    }
}

#[tokio::test]
async fn development_clusters_run_side_by_side_and_print_one_line() {
    let mut shell = Shell::new();
    let mut running = Vec::new();
    for options in ["", "", "--no-http"] {
        running.push(shell.dev(&format!("--servers 1 {options}")).await);
    }
    let mut urls = Vec::new();
    for dev in &running {
        dev.signal(Signal::TERM);
    }
    for dev in running {
        let ended = dev.ended().await;
        assert_eq!((ended.code, &*ended.out), (Some(0), ""), "{ended:?}");
        urls.push(ended.err.lines().find_map(|line| Some(line.split_once("ATOMIX_URL=")?.1.to_owned())));
    }
    assert!(matches!(&urls[..], [Some(first), Some(second), None] if first != second), "{urls:?}");
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("an address");
    shell.run(&format!("dev --http {address}")).await.check(1, &["another --http"]);
}

#[tokio::test]
#[ignore = "needs curl"]
async fn a_server_checks_hosts_except_for_probes_and_ends_streams_when_it_stops() {
    let shell = Shell::new();
    let [own, http] = &free_addresses(2).expect("ports")[..] else { unreachable!() };
    shell.write("a.toml", format!("http = '{http}'\nhttp-host = ['a.example', 'b.example']\ndata-dir = 'd'"));
    let server = shell.start(&format!("serve --config a.toml --listen {own} --bootstrap {own}"));
    shell.curl_until(&format!("-H host:c.example {http}/ready"), 200).await;
    for (host, path, status) in [
        ("c.example", "live", 200),
        ("c.example", "metrics", 421),
        ("c.example", "v1/openapi.json", 421),
        ("b.example", "v1/openapi.json", 200),
        ("b.example", "v1/nothing", 404),
    ] {
        assert_eq!(shell.curl(&format!("-H host:{host} {http}/{path}")).await.0, status, "{host} {path}");
    }
    let (status, refusal) = shell.curl(&format!("{http}/live?{}", "a".repeat(70_000))).await;
    assert!(status == 431 && refusal.contains("65536 bytes"), "{refusal}");
    let metrics = shell.curl_until(&format!("{http}/metrics"), 200).await;
    assert!(
        metrics.contains(r#"atomix_http_refusals_total{listener="http",limit="head-bytes"} 1"#),
        "{metrics}"
    );
    let manual = include_str!("../../../../docs/reference/metrics.md");
    for name in metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()) {
        assert!(manual.contains(&format!("| `{name}` |")), "metrics.md lacks {name}");
    }
    let mut stream = shell.start_curl(&format!("{http}/v1/topics/events/news"));
    while stream.line().await != "event: ready" {}
    server.signal(Signal::TERM);
    let ended = stream.ended().await;
    assert!(ended.code == Some(0) && ended.out.contains("this server is stopping"), "{ended:?}");
    server.ended().await.check(0, &[]);
}

// Threat: Callers of the HTTP API use up connections or memory.
#[tokio::test]
#[ignore = "needs curl"]
async fn callers_take_no_descriptor_that_consensus_needs() {
    let shell = Shell::new();
    let [own, http] = &free_addresses(2).expect("ports")[..] else { unreachable!() };
    let line =
        format!("serve --listen {own} --bootstrap {own} --http {http} --data-dir d --segment-bytes 4096");
    let mut command = program(Path::new("sh"), &["-c", &format!("ulimit -n 128; exec \"$0\" {line}")]);
    command.arg(executable()).current_dir(shell.path(""));
    let _server = spawn(command);
    shell.curl_until(&format!("{http}/ready"), 200).await;
    let (mut open, mut statuses) = (Vec::new(), Vec::new());
    for number in 0..200 {
        let mut stream = TcpStream::connect(http).await.expect("connected");
        if number % 5 == 4 {
            stream.write_all(b"GET /v1/topics/events/news HTTP/1.1\r\n\r\n").await.expect("written");
            let mut status = [0; 12];
            stream.read_exact(&mut status).await.expect("a response");
            statuses.push(String::from_utf8_lossy(&status[9..]).into_owned());
        }
        open.push(stream);
    }
    // Streams get 7/8 of the 30 requests, so that they leave capacity for session renewals.
    assert_eq!(statuses, [["200"; 26].as_slice(), &["429"; 14]].concat());
    assert_eq!(shell.curl(&format!("{http}/ready")).await, (200, "ready".into()));
    // Each write needs a new segment.
    for key in 0..3 {
        shell.out(&format!("map put /m {key} {} --cluster {own}", "v".repeat(4_000))).await;
    }
    drop(open);
    let metrics = shell.curl_until(&format!("{http}/metrics"), 200).await;
    let series = r#"atomix_http_refusals_total{listener="http",limit="requests"} "#;
    let refusals = metrics.lines().find_map(|line| line.strip_prefix(series)).expect("the series");
    assert!(refusals.parse::<u64>().expect("a count") >= 14, "{refusals}");
    shell.curl_until(&format!("{http}/v1/maps/entry/m?key=2"), 200).await;
}
