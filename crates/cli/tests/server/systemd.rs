//! What a server tells systemd.

use atomix_cli::cluster::free_addresses;
use rustix::process::Signal;
use tokio::net::UnixDatagram;
use tokio::time::timeout;

use crate::support::run::WAIT;
use crate::support::shell::Shell;

async fn next(socket: &UnixDatagram) -> String {
    let mut message = [0; 4096];
    let length = timeout(WAIT, socket.recv(&mut message)).await.expect("in time").expect("a message");
    String::from_utf8_lossy(&message[..length]).into_owned()
}

#[tokio::test]
async fn a_server_is_ready_only_with_its_cluster_and_tells_of_its_stop() {
    let addresses = free_addresses(2).expect("ports");
    let serve = |n: usize| {
        format!("serve --listen {} --bootstrap {} --data-dir {n}", addresses[n], addresses.join(","))
    };
    let mut shell = Shell::new();
    let path = shell.path("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    shell.export("NOTIFY_SOCKET", path.to_str().expect("a name"));
    let first = shell.start(&serve(0));
    let message = next(&socket).await;
    assert!(message.starts_with("STATUS=not ready: ") && !message.contains("READY"), "{message}");

    // A server whose socket is missing serves all the same.
    shell.export("NOTIFY_SOCKET", "missing");
    let mut second = shell.start(&serve(1));
    second.says("can't tell systemd").await;
    while !next(&socket).await.starts_with("READY=1\nSTATUS=ready, ") {}

    first.signal(Signal::TERM);
    while !next(&socket).await.starts_with("STOPPING=1\n") {}
    first.ended().await.check(0, &[]);
}
