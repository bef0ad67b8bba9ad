//! Tests that servers refuse network addresses without TLS, that the CA's key is enough to secure a cluster,
//! and that errors never print a key.

use atomix::tls::{Authority, TlsFiles, Validity};
use atomix::{Replica, ReplicaBuilder};
use atomix_cli::cluster::{free_addresses, until};
use rustix::process::Signal;

use crate::support::namespace;
use crate::support::process::{Process, spawn};
use crate::support::run::{WAIT, command};
use crate::support::shell::Shell;

const LOCAL: &str = "--listen 127.0.0.1:1 --seeds 127.0.0.1:1 --data-dir d";

#[tokio::test]
async fn each_network_address_needs_tls_or_consent_except_the_admin_address() {
    let shell = Shell::new();
    shell.out("cert init prod --dir ca").await;
    for open in [
        "--listen 0.0.0.0:1 --seeds 127.0.0.1:1 --data-dir d".to_owned(),
        "--listen [::]:1 --seeds 127.0.0.1:1 --data-dir d --ephemeral-disk".to_owned(),
        format!("{LOCAL} --http 192.0.2.1:2"),
        #[cfg(feature = "etcd")]
        format!("{LOCAL} --etcd-listen 192.0.2.1:2"),
    ] {
        let advice = ["atomix cert init", "ATOMIX_TLS_CA_KEY", "ATOMIX_INSECURE=true", "restoring a backup"];
        for command in ["config check", "serve"] {
            shell.run(&format!("{command} {open}")).await.check(2, &advice);
        }
        shell.run(&format!("config check {open} --expect-cluster")).await.check(2, &["To keep this cluster"]);
        shell.run(&format!("config check {open} --insecure")).await.check(0, &["without TLS"]);
        shell.out(&format!("config check {open} --tls-ca-key ca/ca.key")).await;
    }
    shell.out(&format!("config check {LOCAL} --admin 0.0.0.0:2")).await;
    shell.out("config check --listen localhost:1 --seeds localhost:1 --data-dir d").await;
    shell
        .run(&format!("config check {LOCAL} --tls-ca-key ca/ca.key --insecure"))
        .await
        .check(0, &["no effect"]);
    #[cfg(feature = "etcd")]
    shell
        .out(&format!(
            "config check {LOCAL} --tls-ca-key ca/ca.key --etcd-listen 0.0.0.0:2 --etcd-default-client a"
        ))
        .await;
}

#[tokio::test]
#[ignore = "needs namespaces"]
async fn the_check_resolves_host_names_and_passes_those_that_it_does_not_know() {
    let shell = Shell::new();
    shell.write("hosts", "192.0.2.1 far.test\n127.0.1.1 near.test\n");
    shell.write("nsswitch.conf", "hosts: files\n");
    for (host, code) in [("far", 2), ("near", 0), ("unknown", 0)] {
        let line = format!("config check --listen {host}.test:1 --seeds 127.0.0.1:1 --data-dir d");
        let mounts = "mount --bind hosts /etc/hosts; \
            [ ! -e /etc/nsswitch.conf ] || mount --bind nsswitch.conf /etc/nsswitch.conf";
        let mut command = namespace::after(mounts, &Vec::from_iter(line.split(' ')));
        command.current_dir(shell.path(""));
        spawn(command).ended().await.check(code, &[]);
    }
}

#[tokio::test]
async fn the_builders_refuse_a_network_address_without_tls_unless_they_are_insecure() {
    // A server on a network address doesn't form a cluster in memory, where many systems keep `/tmp`.
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let builder = |name: &str| Replica::builder("0.0.0.0:0").data_dir(folder.path().join(name));
    let refusal = async |builder: ReplicaBuilder| {
        builder.bootstrap(["0.0.0.0:0"]).await.expect_err("refused").to_string()
    };
    // A refused start must not make the directory look like an existing cluster's.
    for _ in 0..2 {
        let said = refusal(builder("d")).await;
        assert!(said.contains("To secure a new cluster") && said.contains(".ca_key("), "{said}");
    }
    assert!(refusal(builder("d").insecure().require_auth()).await.contains("remove one"));
    let open = builder("d").insecure().bootstrap(["0.0.0.0:0"]).await.expect("started");
    open.ready().await.expect("ready");
    let ca = Authority::new("prod", Validity::days(1)).expect("a CA");
    let files = TlsFiles::from_pem(ca.certificate_pem()).ca_key_pem(ca.key_pem());
    let secure = builder("e").tls(files).bootstrap(["0.0.0.0:0"]).await.expect("started");
    secure.ready().await.expect("ready");

    let listener = || std::net::TcpListener::bind("0.0.0.0:0").expect("a port");
    for (replica, is_insecure, starts) in [(&open, false, false), (&open, true, true), (&secure, false, true)]
    {
        let gateway = atomix_http::Gateway::builder(&replica.atomix()).build();
        let http = atomix_http::server::Server::builder(listener()).gateway(&gateway);
        let http = if is_insecure { http.insecure() } else { http };
        assert_eq!(http.start(gateway.router()).is_ok(), starts);
        #[cfg(feature = "etcd")]
        {
            let etcd = atomix_etcd::Gateway::builder(replica);
            let etcd = if is_insecure { etcd.insecure() } else { etcd };
            assert_eq!(etcd.start(listener()).is_ok(), starts);
        }
    }
    open.shutdown().await.expect("stopped");
    let said = refusal(builder("d")).await;
    assert!(said.contains("To keep this cluster running as it is, call `.insecure()`"), "{said}");
}

async fn stop(server: Process) {
    server.signal(Signal::TERM);
    server.ended().await.check(0, &[]);
}

/// Waits until the members are exactly three voters at these addresses.
async fn has_voters(shell: &Shell, addresses: &[String]) {
    let are_voters = async || {
        let list = shell.run(&format!("member list --cluster {}", addresses.join(","))).await.out;
        let is_voter = |at: &String| list.lines().any(|row| row.contains(at) && row.contains(" voter "));
        addresses.iter().all(is_voter).then_some(())
    };
    until("three voters", WAIT, are_voters).await.expect("in time");
}

#[tokio::test]
async fn one_key_secures_servers_that_all_move_to_new_addresses() {
    let mut shell = Shell::new();
    shell.out("cert init prod --dir ca").await;
    shell.out("cert client ada --dir ca").await;
    shell.export("ATOMIX_TLS_CA_KEY", "ca/ca.key");
    let addresses = free_addresses(6).expect("ports");
    for (round, addresses) in addresses.chunks(3).enumerate() {
        let all = addresses.join(",");
        let serve =
            |n: usize| shell.start(&format!("serve --listen {} --seeds {all} --data-dir d{n}", addresses[n]));
        let servers = [0, 1, 2].map(serve);
        has_voters(&shell, addresses).await;
        let as_ada = format!("--cluster {all} --tls-cert ca/ada.pem --tls-key ca/ada.key");
        if round == 0 {
            shell.out(&format!("map put /m k v {as_ada}")).await;
            shell.out(&format!("permit add operator manage / --and ada read /m --cluster {all}")).await;
        }
        assert_eq!(shell.out(&format!("map get /m k {as_ada}")).await.trim(), "v");
        // A client's own credential takes precedence over the key in the environment.
        shell.run(&format!("map put /m k w {as_ada}")).await.check(1, &["ada"]);
        shell.write("token", shell.out(&format!("permit token add ada --cluster {all}")).await);
        shell.run(&format!("map put /m k w --cluster {all} --token-file token")).await.check(1, &["ada"]);
        futures_util::future::join_all(servers.map(stop)).await;
    }
}

#[tokio::test]
async fn a_server_without_a_disk_returns_at_the_address_that_it_left() {
    let mut shell = Shell::new();
    shell.out("cert init prod").await;
    let addresses = free_addresses(4).expect("ports");
    let (members, http) = (&addresses[..3], &addresses[3]);
    shell.export("ATOMIX_TLS_CA_KEY", "ca.key");
    shell.export("ATOMIX_SEEDS", &members.join(","));
    let serve =
        |n: usize, more: &str| shell.start(&format!("serve --listen {} --ephemeral-disk {more}", members[n]));
    let _others = [serve(0, "--data-dir a"), serve(1, "--data-dir b")];
    let first = serve(2, "--data-dir c");
    has_voters(&shell, members).await;
    stop(first).await;
    let _second = serve(2, &format!("--data-dir d --http {http} --http-host balancer.test"));
    has_voters(&shell, members).await;
    shell
        .curl_until(&format!("--cacert ca.pem --connect-to ::{http} https://balancer.test/ready"), 200)
        .await;
}

#[tokio::test]
async fn a_key_in_place_of_a_path_is_never_printed() {
    let shell = Shell::new();
    shell.out("cert init prod").await;
    let pem = shell.read("ca.key");
    let lines = Vec::from_iter(pem.lines().filter(|line| !line.starts_with('-')));
    let base64 = lines.concat();
    let check = async |words: Vec<&str>, variable: Option<(&str, &str)>, name: &str| {
        let mut command = command(&words);
        command.current_dir(shell.path("")).envs(variable);
        let ended = spawn(command).ended().await;
        ended.check(2, &[name, "must be the path of a file"]);
        assert!(lines[..2].iter().all(|line| !ended.err.contains(&line[30..50])), "{ended:?}");
    };
    let server = Vec::from_iter("serve --listen 127.0.0.1:1".split(' '));
    let client = Vec::from_iter("status --cluster 127.0.0.1:1".split(' '));
    for (line, flags) in [
        (&server, &["tls-key", "tls-ca-key", "http-key", "etcd-key", "token-file"][..]),
        (&client, &["tls-key", "tls-ca-key", "tls-cert", "token-file"]),
    ] {
        for (name, key) in flags.iter().flat_map(|name| [(name, &pem), (name, &base64)]) {
            let (flag, variable) =
                (format!("--{name}"), format!("ATOMIX_{}", name.to_uppercase().replace('-', "_")));
            check([line, &[&*flag, key][..]].concat(), None, &flag).await;
            check(line.clone(), Some((&variable, key)), &variable).await;
        }
        // A shell splits a key with several lines into several arguments.
        check([line, &["--tls-key"][..], &lines].concat(), None, "--tls-key").await;
    }
    shell.write("etc/a.toml", format!("tls-key = '{base64}'"));
    check(vec!["config", "check", "etc/a.toml"], None, "a.toml:1: `tls-key`").await;
}
