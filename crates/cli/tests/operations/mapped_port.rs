//! Tests commands that run outside a container network, where they can reach only one server and can't
//! resolve any member's host name.

use atomix_cli::cluster::free_addresses;
use serde_json::Value;

use crate::support::namespace;
use crate::support::process::{Process, spawn};
use crate::support::run::Output;
use crate::support::servers::RELAXED_TIMING;
use crate::support::shell::Shell;

const OPERATOR: &str = "--tls-cert operator.pem --tls-key operator.key";
const BY_CERTIFICATE: &str = "--tls-cert billing.pem --tls-key billing.key";
const BY_TOKEN: &str = "--token-file billing.token";

/// Servers with TLS, which know each other as `node0` to `node3`.
struct Containers {
    shell: Shell,
    ports: Vec<String>,
}

impl Containers {
    async fn new() -> Self {
        let shell = Shell::new();
        shell.write("nsswitch", "hosts: files\n");
        shell.write("inside", "127.0.0.1 localhost node0 node1 node2 node3\n");
        shell.write("outside", "127.0.0.1 localhost\n");
        let free = free_addresses(4).expect("ports");
        let ports = free.iter().map(|address| address.rsplit_once(':').expect("a port").1.into()).collect();
        let containers = Containers { shell, ports };
        for line in ["cert init prod", "cert client operator", "cert client billing"] {
            containers.shell.out(line).await;
        }
        for server in 0..4 {
            let name = containers.name(server);
            containers.shell.out(&format!("cert server {name} --host 127.0.0.1 --out s{server}")).await;
        }
        containers
    }

    fn name(&self, server: usize) -> String {
        format!("node{server}:{}", self.ports[server])
    }

    fn start(&self, hosts: &str, line: &str) -> Process {
        let mounts = format!(
            "mount --bind {hosts} /etc/hosts; [ ! -e /etc/nsswitch.conf ] || mount --bind nsswitch /etc/nsswitch.conf"
        );
        let mut command = namespace::after(&mounts, &Vec::from_iter(line.split_whitespace()));
        command.current_dir(self.shell.path("")).env("ATOMIX_TLS_CA", "ca.pem");
        spawn(command)
    }

    fn serve(&self, server: usize, options: &str) -> Process {
        let own = format!("--data-dir d{server} --tls-cert s{server}.pem --tls-key s{server}.key");
        self.start(
            "inside",
            &format!("serve --listen {} {own} {RELAXED_TIMING} {options}", self.name(server)),
        )
    }

    /// Starts a command that reaches only the first server.
    fn visit(&self, identity: &str, line: &str) -> Process {
        self.start(
            "outside",
            &format!("{line} {identity} --cluster 127.0.0.1:{} --timeout 30s", self.ports[0]),
        )
    }

    async fn run(&self, identity: &str, line: &str) -> Output {
        self.visit(identity, line).ended().await
    }

    async fn out(&self, identity: &str, line: &str) -> String {
        let ended = self.run(identity, line).await;
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
        ended.out
    }

    async fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.out(OPERATOR, &format!("{line} --json")).await).expect("JSON")
    }
}

// Threat: A client uses the rights of the server that relays it, or makes it dial strangers.
#[tokio::test]
#[ignore = "needs namespaces"]
async fn s17_all_commands_work_through_one_follower_with_the_clients_own_rights() {
    let net = Containers::new().await;
    let all = [0, 1, 2].map(|server| net.name(server)).join(",");
    let _servers = [0, 1, 2].map(|server| net.serve(server, &format!("--bootstrap {all}")));
    net.out(OPERATOR, "permit add operator manage / --and billing write,own /billing").await;
    net.shell.write("billing.token", net.out(OPERATOR, "permit token add billing").await);
    net.out(OPERATOR, &format!("member transfer {}", net.name(1))).await;

    for identity in [BY_CERTIFICATE, BY_TOKEN] {
        net.out(identity, "map put /billing/prices tea 3").await;
        net.run(identity, "map put /users ada 1").await.check(1, &["billing", "write", "/users"]);
        for line in ["member transfer", "backup stolen", &format!("member add {}", net.name(3))] {
            net.run(identity, line).await.check(1, &["manage"]);
        }
    }
    net.run("", "map get /billing/prices tea").await.check(1, &[]);

    let mut follower = net.visit(BY_TOKEN, "map watch /billing/prices --current --label visitor");
    follower.line().await;
    let sessions = net.json("session list").await;
    let is_visitor = |session: &&Value| session.to_string().contains("visitor");
    let visitor = sessions.as_array().expect("a list").iter().find(is_visitor).expect("listed");
    assert!(visitor.to_string().contains("\"billing\""), "{visitor}");
    assert!(visitor.to_string().contains("\"127.0.0.1\""), "{visitor}");
    net.out(OPERATOR, &format!("session end {} --no-wait", visitor["session"])).await;
    follower.says("operator").await;

    let status = net.json("status").await;
    let servers = status["servers"].as_array().expect("a list");
    assert!(servers.len() == 3 && servers.iter().all(|server| server["role"].is_string()), "{status}");
    net.out(OPERATOR, "backup b").await;

    let _newcomer = net.serve(3, &format!("--bootstrap {all},{}", net.name(3)));
    net.shell.write("operator.token", net.out(OPERATOR, "permit token add operator").await);
    net.out("--token-file operator.token", &format!("member add {} --reserve", net.name(3))).await;
    let door = format!("--cluster 127.0.0.1:{} --token-file operator.token --timeout 30s", net.ports[3]);
    for line in ["map put /billing/prices tea 4", "backup c", "member list"] {
        net.start("outside", &format!("{line} {door}")).ended().await.check(0, &[]);
    }
    // The answer passes through the server that leaves.
    let members = net.json(&format!("member remove {}", net.name(0))).await;
    assert_eq!(members["members"].as_array().expect("a list").len(), 3, "{members}");
}
