//! Tests a host name that resolves to all servers when its first address leads to an unusable server.

use std::net::Ipv4Addr;

use atomix_cli::cluster::free_addresses;
use rustix::process::Signal;

use crate::support::namespace;
use crate::support::process::{Process, spawn};
use crate::support::run::Output;
use crate::support::servers::answers;
use crate::support::shell::Shell;

/// Returns one of eight addresses that belong to this process, because another one may choose the same port.
/// The resolver keeps their order, because they are equally near to 127.0.0.1.
fn host(server: u8) -> Ipv4Addr {
    let own = (std::process::id() % (1 << 20)) << 3;
    Ipv4Addr::from_bits(Ipv4Addr::new(127, 128, 0, server).to_bits() | own)
}

/// Runs commands for which the name `all.test` stands for five addresses of loopback.
struct HostsFile {
    shell: Shell,
    port: String,
    has_tls: bool,
}

impl HostsFile {
    async fn new(has_tls: bool) -> Self {
        let shell = Shell::new();
        let free = free_addresses(1).expect("a port").remove(0);
        shell.write("hosts", String::from_iter((0..5).map(|server| format!("{} all.test\n", host(server)))));
        shell.write("host.conf", "multi on\n");
        let named = HostsFile { shell, port: free.rsplit_once(':').expect("a port").1.into(), has_tls };
        named.shell.out("cert init prod").await;
        named.shell.out("cert client ada").await;
        for server in 0..5 {
            named
                .shell
                .out(&format!("cert server {} --host all.test --out s{server}", named.address(server)))
                .await;
        }
        named
    }

    fn address(&self, server: u8) -> String {
        format!("{}:{}", host(server), self.port)
    }

    fn start(&self, own: &str, line: &str) -> Process {
        let tls = if self.has_tls {
            format!("--tls-ca ca.pem --tls-cert {own}.pem --tls-key {own}.key")
        } else {
            String::new()
        };
        let line = format!("{line} {tls}").replace("NAME", &format!("all.test:{}", self.port));
        let mounts =
            "mount --bind hosts /etc/hosts; [ ! -e /etc/host.conf ] || mount --bind host.conf /etc/host.conf";
        let mut command = namespace::after(mounts, &Vec::from_iter(line.split_whitespace()));
        command.current_dir(self.shell.path(""));
        spawn(command)
    }

    fn serve(&self, server: u8, options: &str) -> Process {
        self.start(
            &format!("s{server}"),
            &format!("serve --listen {} --data-dir d{server} {options}", self.address(server)),
        )
    }

    /// Starts a cluster of these servers.
    async fn form(&self, servers: [u8; 3]) -> [Process; 3] {
        let all = servers.map(|server| self.address(server)).join(",");
        let running = servers.map(|server| self.serve(server, &format!("--bootstrap {all}")));
        self.start("ada", &format!("map put /m k v --cluster {all} --timeout 30s"))
            .ended()
            .await
            .check(0, &[]);
        running
    }

    async fn run(&self, line: &str) -> Output {
        let ended = self.start("ada", &format!("{line} --cluster NAME")).ended().await;
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
        ended
    }

    async fn commands_work(&self) {
        assert_eq!(self.run("map get /m k --timeout 30s").await.out, "v\n");
        assert!(self.run("status").await.out.contains("leader"));
        self.run("member list").await;
        self.run("backup copy --timeout 10s").await;
    }

    async fn joins(&self, server: u8) -> Process {
        let admin = free_addresses(1).expect("a port").remove(0);
        let running = self.serve(server, &format!("--join NAME --admin {admin}"));
        answers(&admin, "GET /ready", 200, "ready").await;
        running
    }
}

async fn the_first_server_is_frozen(has_tls: bool) {
    let named = HostsFile::new(has_tls).await;
    let servers = named.form([0, 1, 2]).await;
    servers[0].signal(Signal::STOP);
    named.commands_work().await;
    named.joins(3).await;
}

#[tokio::test]
#[ignore = "needs namespaces"]
async fn a_frozen_server_is_passed_over() {
    the_first_server_is_frozen(false).await;
}

#[tokio::test]
#[ignore = "needs namespaces"]
async fn a_frozen_server_is_passed_over_with_tls() {
    the_first_server_is_frozen(true).await;
}

#[tokio::test]
#[ignore = "needs namespaces"]
async fn a_server_without_a_cluster_and_the_joining_server_itself_are_passed_over() {
    let named = HostsFile::new(false).await;
    let mut empty = named.serve(0, &format!("--join {}", named.address(5)));
    empty.says("serving").await;
    let _servers = named.form([2, 3, 4]).await;
    named.commands_work().await;
    named.joins(1).await;
}
