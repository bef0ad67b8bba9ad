//! Tests that SIGHUP makes a server reload its settings instead of exiting.

use std::fs::File;
use std::io::Write;

use atomix_cli::cluster::free_addresses;
use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::process::Signal;

use crate::support::servers::answers;
use crate::support::shell::Shell;

#[tokio::test]
async fn a_server_reloads_its_filter_names_what_needs_a_restart_and_survives_a_bad_file() {
    let shell = Shell::new();
    let address = free_addresses(1).expect("a port").remove(0);
    let file = |more: &str| format!("listen = '{address}'\nbootstrap = '{address}'\ndata-dir = 'd'\n{more}");
    shell.write("a.toml", file(""));
    let mut server = shell.start("serve --config a.toml");
    server.says("serving").await;
    for (more, words) in [
        ("hartbeat = '1s'", "current settings remain in effect: a.toml:4"),
        ("log = 'loud'", "current settings remain in effect: `loud` is not a valid log filter"),
        ("heartbeat = '40ms'\nlog = 'debug'", "need a restart: heartbeat"),
    ] {
        shell.write("a.toml", file(more));
        server.signal(Signal::HUP);
        server.says(words).await;
    }
    shell.out(&format!("map put /m k v --cluster {address}")).await;
    server.says("DEBUG").await;
    server.signal(Signal::TERM);
    server.ended().await.check(0, &[]);
}

#[tokio::test]
async fn a_reload_raises_lowers_and_removes_the_quota() {
    let mut shell = Shell::new();
    let address = free_addresses(1).expect("a port").remove(0);
    shell.export("ATOMIX_CLUSTER", &address);
    shell.write("a.toml", "");
    shell.write("value", "v".repeat(700_000));
    let mut server =
        shell.start(&format!("serve --config a.toml --listen {address} --bootstrap {address} --data-dir d"));
    for key in 0..2 {
        shell.out(&format!("map put /large {key} --file value --timeout 1m")).await;
    }
    let low = "max-state-bytes = '1MiB'";
    let files = [
        (low, 1),
        ("max-state-bytes = '1GiB'", 0),
        (low, 1),
        ("max-state-memory = '1GiB'", 0),
        ("max-state-memory = '1MiB'", 1),
        ("", 0),
    ];
    for (key, (file, code)) in files.into_iter().enumerate() {
        shell.write("a.toml", file);
        server.signal(Signal::HUP);
        server.says("reloaded the log filter, the limits").await;
        shell.run(&format!("map put /large new{key} v")).await.check(code, &[]);
    }
}

#[tokio::test]
async fn a_reload_lowers_a_limit_for_a_client_that_is_connected() {
    let shell = Shell::new();
    let address = free_addresses(1).expect("a port").remove(0);
    shell.write("a.toml", "max-session-handles = 100");
    let mut server =
        shell.start(&format!("serve --config a.toml --listen {address} --bootstrap {address} --data-dir d"));
    server.says("serving").await;
    let client = atomix::Atomix::builder().wait_for_recovery().connect([address]).await.expect("a client");
    let _open = (client.lock("/a").await.expect("opened"), client.lock("/b").await.expect("opened"));
    for (file, passes) in [("max-session-handles = 2", false), ("", true)] {
        shell.write("a.toml", file);
        server.signal(Signal::HUP);
        server.says("reloaded the log filter, the limits").await;
        assert_eq!(client.lock("/c").await.is_ok(), passes, "{file}");
    }
}

#[cfg(feature = "etcd")]
#[tokio::test]
async fn a_reload_changes_the_quota_of_etcd() {
    let shell = Shell::new();
    let addresses = free_addresses(3).expect("ports");
    let [address, etcd, admin] = &addresses[..] else { unreachable!() };
    shell.write("a.toml", "etcd-quota = '1MiB'");
    let server = shell.start(&format!(
        "serve --config a.toml --listen {address} --bootstrap {address} --etcd-listen {etcd} --admin {admin} --data-dir d"
    ));
    answers(admin, "GET /metrics", 200, "atomix_etcd_quota_bytes 1048576").await;
    for (file, bytes) in [("etcd-quota = '2MiB'", 2_u64 << 20), ("", 2 << 30)] {
        shell.write("a.toml", file);
        server.signal(Signal::HUP);
        answers(admin, "GET /metrics", 200, &format!("atomix_etcd_quota_bytes {bytes}")).await;
    }
}

#[tokio::test]
async fn a_server_takes_certificates_from_other_paths() {
    let shell = Shell::new();
    let address = free_addresses(1).expect("a port").remove(0);
    for ca in ["old", "new"] {
        shell.out(&format!("cert init prod --dir {ca}")).await;
        shell.out(&format!("cert client ada --dir {ca}")).await;
        shell.out(&format!("cert server {address} --dir {ca} --out {ca}/server")).await;
    }
    let file = |ca: &str, key: &str| {
        format!("tls-ca = '{ca}/ca.pem'\ntls-cert = '{ca}/server.pem'\ntls-key = '{key}/server.key'")
    };
    let status = |ca: &str| {
        format!(
            "status --cluster {address} --tls-ca {ca}/ca.pem --tls-cert {ca}/ada.pem --tls-key {ca}/ada.key"
        )
    };
    shell.write("a.toml", file("old", "old"));
    let mut server =
        shell.start(&format!("serve --config a.toml --listen {address} --bootstrap {address} --data-dir d"));
    server.says("serving").await;
    for (key, words, trusted, refused) in
        [("old", "does not match", "old", "new"), ("new", "reloaded the certificates", "new", "old")]
    {
        shell.write("a.toml", file("new", key));
        server.signal(Signal::HUP);
        server.says(words).await;
        shell.out(&status(trusted)).await;
        shell.run(&status(refused)).await.check(3, &[]);
    }
}

#[tokio::test]
async fn a_server_joins_with_a_corrected_token() {
    let mut shell = Shell::new();
    let addresses = free_addresses(2).expect("ports");
    let [address, admin] = &addresses[..] else { unreachable!() };
    let _dev = shell.dev("--servers 1").await;
    let token = shell.out("permit token add operator").await;
    let cluster =
        shell.json("status --json").await["servers"][0]["address"].as_str().expect("an address").to_owned();
    shell.out("permit add operator manage /").await;
    shell.write("join.token", "atx_wrong");
    let server = shell.start(&format!(
        "serve --listen {address} --join {cluster} --admin {admin} --data-dir d --token-file join.token"
    ));
    answers(admin, "GET /ready", 503, "no vote").await;
    shell.write("join.token", token);
    server.signal(Signal::HUP);
    answers(admin, "GET /ready", 200, "ready").await;
}

#[tokio::test]
async fn a_development_cluster_goes_on() {
    let mut shell = Shell::new();
    let mut dev = shell.dev("--servers 1").await;
    dev.signal(Signal::HUP);
    dev.says("SIGHUP").await;
    shell.out("map put /m k v").await;
}

#[tokio::test]
async fn a_server_that_still_reads_its_settings_goes_on() {
    let shell = Shell::new();
    let address = free_addresses(1).expect("a port").remove(0);
    mkfifoat(CWD, shell.path("a.toml"), Mode::RWXU).expect("a pipe");
    let server = shell.start(&format!("serve --config a.toml --listen {address} --bootstrap {address}"));
    // This call returns when the server has opened the other end.
    let mut file = File::options().write(true).open(shell.path("a.toml")).expect("opened");
    server.signal(Signal::HUP);
    std::fs::remove_file(shell.path("a.toml")).expect("removed");
    file.write_all(b"data-dir = 'd'").expect("written");
    drop(file);
    shell.out(&format!("map put /m k v --cluster {address} --timeout 30s")).await;
}
