//! Tests the notifications that a server sends to systemd, and when the example unit restarts the server.

use std::process::Stdio;
use std::time::{Duration, SystemTime};

use atomix::tls::{Authority, Validity};
use atomix_cli::cluster::free_addresses;
use rustix::process::Signal;
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixDatagram;
use tokio::process::Command;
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
    second.says("can't report the server's state to systemd").await;
    while !next(&socket).await.starts_with("READY=1\nSTATUS=ready, ") {}

    first.signal(Signal::TERM);
    while !next(&socket).await.starts_with("STOPPING=1\n") {}
    first.ended().await.check(0, &[]);
}

#[tokio::test]
async fn a_reserve_member_completes_its_start_once_it_has_joined() {
    let addresses = free_addresses(2).expect("ports");
    let (voter, reserve) = (&addresses[0], &addresses[1]);
    let mut shell = Shell::new();
    let _voter = shell.start(&format!("serve --listen {voter} --bootstrap {voter} --data-dir 0"));
    let path = shell.path("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    shell.export("NOTIFY_SOCKET", path.to_str().expect("a name"));
    let _reserve = shell.start(&format!("serve --listen {reserve} --join {voter} --as reserve --data-dir 1"));
    while !next(&socket).await.starts_with("READY=1\nSTATUS=running as a reserve member") {}
    assert!(shell.out(&format!("member list --cluster {voter}")).await.contains(reserve));
}

#[tokio::test]
async fn the_unit_keeps_restarting_a_server_until_its_certificate_is_valid() {
    let unit = include_str!("../../../../docs/operations/deploy/atomix.service");
    let values = |name: &'static str| unit.lines().filter_map(move |line| line.strip_prefix(name));
    assert!(values("Restart=").eq(["on-failure"]) && values("StartLimitIntervalSec=").eq(["0"]));
    assert!(values("RestartPreventExitStatus=").flat_map(str::split_whitespace).all(|code| code != "2"));

    let shell = Shell::new();
    let ca = Authority::new("prod", Validity::days(30)).expect("a CA");
    shell.write("ca.pem", ca.certificate_pem());
    let serve = "serve --listen 127.0.0.1:1 --seeds 127.0.0.1:1 --data-dir data \
                 --tls-ca ca.pem --tls-cert s.pem --tls-key s.key";
    let (now, day) = (SystemTime::now(), Duration::from_secs(86_400));
    for (from, problem) in [(now + day, "not yet valid"), (now - 2 * day, "has expired")] {
        let issued = ca.server(&["127.0.0.1:1"], Validity::between(from, from + day)).expect("issued");
        shell.write("s.pem", issued.certificate_pem());
        shell.write("s.key", issued.key_pem());
        shell.run(serve).await.check(2, &[problem]);
    }
}

/// Takes a lease on a file. The kernel then blocks each opening for writing, until this program ends.
const LEASE: &str = "
import fcntl, os, signal, sys
signal.signal(signal.SIGIO, signal.SIG_IGN)
fcntl.fcntl(os.open(sys.argv[1], os.O_RDONLY), fcntl.F_SETLEASE, fcntl.F_RDLCK)
print(flush=True)
sys.stdin.read()
";

#[tokio::test]
#[ignore = "needs python3"]
async fn a_server_extends_the_start_timeout_while_its_directory_is_slow() {
    let mut shell = Shell::new();
    let path = shell.path("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    shell.export("NOTIFY_SOCKET", path.to_str().expect("a name"));
    std::fs::create_dir(shell.path("data")).expect("a directory");
    shell.write("data/lock", "");
    let mut lease = Command::new("python3");
    lease.args(["-c", LEASE]).arg(shell.path("data/lock")).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut lease = lease.kill_on_drop(true).spawn().expect("Python starts");
    lease.stdout.as_mut().expect("a pipe").read_u8().await.expect("Python has the lease");

    let address = free_addresses(1).expect("a port").remove(0);
    let _server = shell.start(&format!("serve --listen {address} --bootstrap {address} --data-dir data"));
    let message = next(&socket).await;
    assert!(message.starts_with("EXTEND_TIMEOUT_USEC=300000000\nSTATUS=not ready: reading"), "{message}");
    drop(lease);
    while !next(&socket).await.starts_with("READY=1\n") {}
}
