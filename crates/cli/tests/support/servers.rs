//! Starts servers and queries their admin addresses.

use atomix_cli::cluster::{Cluster, until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::run::{WAIT, executable};
use crate::support::shell::Shell;

/// Returns the flag that turns socket threads on or off. Their default depends on the number of cores, so a machine
/// would test only one of the two. The name of the test draws the value, so a failure can be repeated.
pub(crate) fn socket_threads() -> &'static str {
    let sum: usize = std::thread::current().name().unwrap_or_default().bytes().map(usize::from).sum();
    ["--socket-threads=0", "--socket-threads=2"][sum % 2]
}

/// Starts servers, and waits for a leader. Also returns the value for `--cluster`.
pub(crate) async fn cluster(servers: usize) -> (Cluster, String) {
    let cluster = Cluster::start(&executable(), servers, &[socket_threads()]).expect("servers");
    cluster.leader(WAIT).await.expect("a leader");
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
