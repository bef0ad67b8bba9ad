//! Starts servers and queries their admin addresses.

use atomix::Status;
use atomix_cli::cluster::{Cluster, until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::run::{WAIT, executable};
use crate::support::shell::Shell;

/// The flags with which a busy machine causes no election. The rarer heartbeats also halve the CPU time of idle
/// servers. A new cluster starts just as quickly, because its first election doesn't wait for a timeout.
pub(crate) const RELAXED_TIMING: &str = "--election-timeout=2s..3s --heartbeat=200ms";

/// The flag for a session that a test waits out, and that a busy machine can still keep alive.
pub(crate) const SHORT_SESSION: &str = "--session-timeout=3s";

/// Returns the flag that turns socket threads on or off. Their default depends on the number of cores, so a machine
/// would test only one of the two. The name of the test draws the value, so a failure can be repeated.
pub(crate) fn socket_threads() -> &'static str {
    let sum: usize = std::thread::current().name().unwrap_or_default().bytes().map(usize::from).sum();
    ["--socket-threads=0", "--socket-threads=2"][sum % 2]
}

/// Starts servers with additional flags, and waits for a leader.
pub(crate) async fn cluster_with(servers: usize, flags: &[&str]) -> Cluster {
    let all = RELAXED_TIMING.split(' ').chain([socket_threads()]).chain(flags.iter().copied());
    let cluster = Cluster::start(&executable(), servers, &Vec::from_iter(all)).expect("servers");
    cluster.leader(WAIT).await.expect("a leader");
    cluster
}

/// Starts servers, and waits for a leader. Also returns the value for `--cluster`.
pub(crate) async fn cluster(servers: usize) -> (Cluster, String) {
    let cluster = cluster_with(servers, &[]).await;
    let all = cluster.addresses().join(",");
    (cluster, all)
}

/// Starts a server, and returns a shell that uses it.
pub(crate) async fn served() -> (Cluster, Shell) {
    let (cluster, all) = cluster(1).await;
    let mut shell = Shell::new();
    shell.export("ATOMIX_CLUSTER", &all);
    (cluster, shell)
}

/// Returns the status of a running server. On a busy machine, a single request can time out.
pub(crate) async fn status_of(cluster: &Cluster, server: usize) -> Status {
    until("a status", WAIT, async || cluster.status(server).await).await.expect("a status")
}

/// Repeats a request until its response has a status and some words.
pub(crate) async fn answers(address: &str, request: &str, status: u16, words: &str) {
    let mut response = String::new();
    let ask = async || {
        let mut stream = TcpStream::connect(address).await.ok()?;
        stream.write_all(format!("{request} HTTP/1.1\r\nhost: {address}\r\n\r\n").as_bytes()).await.ok()?;
        response.clear();
        stream.read_to_string(&mut response).await.ok()?;
        (response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(words)).then_some(())
    };
    assert!(until(request, WAIT, ask).await.is_ok(), "{request} lacks {status} or `{words}`: {response}");
}
