//! Tests `atomix cert` and servers that use TLS.

use std::os::unix::fs::MetadataExt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use atomix::tls::{Authority, TlsFiles, Validity};
use atomix::{Atomix, Credentials, cluster_status_over};
use atomix_cli::cluster::{free_addresses, until};
use rustix::process::Signal;
use tokio::sync::watch;

use crate::support::run::WAIT;
use crate::support::servers::{RELAXED_TIMING, answers};
use crate::support::shell::Shell;

fn flags(ca: &str, own: &str) -> String {
    format!("--tls-ca {ca}.pem --tls-cert {own}.pem --tls-key {own}.key")
}

fn files(shell: &Shell, ca: &str, own: &str) -> TlsFiles {
    let path = |name, ending| shell.path(name).with_extension(ending);
    TlsFiles::new(path(ca, "pem")).identity(path(own, "pem"), path(own, "key"))
}

#[tokio::test]
async fn keys_are_private_and_a_ca_is_never_overwritten() {
    let shell = Shell::new();
    shell.run("cert client ada").await.check(2, &["atomix cert init"]);
    shell.out("cert init prod").await;
    let key = shell.read("ca.key");
    shell.run("cert init prod").await.check(1, &["won't be overwritten"]);
    shell.run("cert client ca").await.check(1, &["--out"]);
    assert_eq!(shell.read("ca.key"), key);
    shell.out("cert client ada").await;
    shell.out("cert server 127.0.0.1:2").await;
    for key in ["ca.key", "ada.key", "server-127.0.0.1-2.key"] {
        assert_eq!(shell.path(key).metadata().expect("a key").mode() & 0o777, 0o600);
    }
    let settings =
        |own| format!("--listen 127.0.0.1:1 --bootstrap 127.0.0.1:1 --data-dir d {}", flags("ca", own));
    for (own, cause) in
        [("ada", "not for a server"), ("server-127.0.0.1-2", "doesn't include the advertised address")]
    {
        shell
            .run(&format!("serve {}", settings(own)))
            .await
            .check(2, &[cause, "atomix cert server 127.0.0.1:1"]);
    }
    shell.out("cert server 1 --host 127.0.0.1").await;
    shell.out(&format!("config check {}", settings("server-1"))).await;
}

#[tokio::test]
async fn renewed_files_keep_owner_group_mode_and_links() {
    use std::os::unix::fs::{PermissionsExt, chown, symlink};
    let shell = Shell::new();
    shell.out("cert init prod").await;
    shell.write("real/key", "");
    symlink("real/key", shell.path("ada.key")).expect("a link");
    assert_eq!(shell.json("cert client ada --json").await["key"], "./ada.key");
    let identities = || {
        let files = ["real/key", "ada.pem"].map(|name| shell.path(name).metadata().expect("a file"));
        files.map(|file| (file.uid(), file.gid(), file.mode()))
    };
    for (name, mode) in [("real/key", 0o640), ("ada.pem", 0o440)] {
        std::fs::set_permissions(shell.path(name), std::fs::Permissions::from_mode(mode)).expect("a mode");
        // Only root can do this. Other users test the mode.
        let _ = chown(shell.path(name), Some(54_321), Some(54_322));
    }
    let (before, key) = (identities(), shell.read("real/key"));
    shell.out("cert client ada").await;
    assert_eq!(identities(), before);
    assert!(shell.path("ada.key").is_symlink() && shell.read("real/key") != key);
    symlink("ca.key", shell.path("bob.key")).expect("a link");
    shell.run("cert client bob").await.check(1, &["the same file"]);
}

#[tokio::test]
async fn the_gauge_of_expiry_reaches_clients_and_follows_a_reload() {
    let mut shell = Shell::new();
    let address = free_addresses(1).expect("a port").remove(0);
    shell.out("cert init prod --days 30").await;
    shell.out(&format!("cert server {address} --out s --days 2")).await;
    let tls = flags("ca", "s");
    let server = shell.start(&format!("serve --listen {address} --bootstrap {address} --data-dir d {tls}"));
    shell.export("ATOMIX_CLUSTER", &address);
    shell.out(&format!("map put /m k v --timeout 1m {tls}")).await;
    let days = async || {
        let status = shell.json(&format!("status --json {tls}")).await;
        let end = status["servers"][0]["named_counters"]["certificate_expiry_seconds"].as_u64()?;
        Some((end - UNIX_EPOCH.elapsed().ok()?.as_secs()).div_ceil(86_400))
    };
    assert_eq!(days().await, Some(2));
    shell.out(&format!("cert server {address} --out s --days 365")).await;
    server.signal(Signal::HUP);
    until("the end of the CA", WAIT, async || days().await.filter(|days| *days == 30))
        .await
        .expect("30 days");
}

#[tokio::test]
async fn certificates_are_replaced_under_load_without_a_failed_write() {
    let mut shell = Shell::new();
    let addresses = free_addresses(3).expect("ports");
    shell.export("ATOMIX_BOOTSTRAP", &addresses.join(","));
    shell.export("ATOMIX_CLUSTER", &addresses.join(","));
    for ca in ["old", "new"] {
        shell.out(&format!("cert init prod --dir {ca}")).await;
        shell.out(&format!("cert client ada --dir {ca}")).await;
    }
    let issue =
        async |ca, n: usize| shell.out(&format!("cert server {} --dir {ca} --out s{n}", addresses[n])).await;
    let serve = |n: usize| {
        shell.start(&format!(
            "serve --listen {} --data-dir d{n} {RELAXED_TIMING} {}",
            addresses[n],
            flags("trusted", &format!("s{n}"))
        ))
    };
    shell.write("trusted.pem", shell.read("old/ca.pem"));
    let mut servers = Vec::new();
    for n in 0..3 {
        issue("old", n).await;
        servers.push(serve(n));
    }
    shell.out("cert client writer --dir old --out writer").await;
    let client =
        Atomix::builder().tls(files(&shell, "trusted", "writer")).connect_timeout(WAIT).session_timeout(WAIT);
    let client = client.connect(addresses.clone()).await.expect("connected");
    let map = client.map::<u8, u64>("/m").await.expect("a map");
    let (written, mut progress) = watch::channel(0);
    let load = async {
        for n in (0..).take_while(|_| !written.is_closed()) {
            assert_eq!(map.put(&0, &n).await.expect("no write fails"), n.checked_sub(1));
            written.send_replace(n);
        }
    };
    let replacing = async {
        let mut writes = async move || {
            let goal = *progress.borrow() + 20;
            progress.wait_for(|n| *n >= goal).await.expect("the load runs");
        };
        shell.write("trusted.pem", shell.read("old/ca.pem") + &shell.read("new/ca.pem"));
        let only_new =
            Credentials::new().tls(files(&shell, "new/ca", "new/ada")).transport().expect("a transport");
        for (n, address) in addresses.iter().enumerate() {
            let before = cluster_status_over(only_new.clone(), address.as_str())
                .await
                .expect_err("the old certificate");
            assert!(before.to_string().contains("issuer"), "{before}");
            issue("new", n).await;
            cluster_status_over(only_new.clone(), address.as_str()).await.expect("the new certificate");
            writes().await;
        }
        shell.out("cert client writer --dir new --out writer").await;
        shell.write("trusted.pem", shell.read("new/ca.pem"));
        shell.run(&format!("status {}", flags("old/ca", "old/ada"))).await.check(3, &["issuer"]);
        // After one restart and one stop, each write needs a link between servers that was made with the new
        // certificates.
        for (n, server) in servers.drain(..2).enumerate().collect::<Vec<_>>() {
            server.signal(Signal::TERM);
            server.ended().await.check(0, &["use the updated TLS certificates"]);
            servers.extend((n == 0).then(|| serve(0)));
            writes().await;
        }
    };
    tokio::time::timeout(2 * WAIT, async { tokio::join!(load, replacing) }).await.expect("in time");
    for line in ["member list", "backup b", "permit add ada manage /", "map put /n k v"] {
        shell.out(&format!("{line} {}", flags("new/ca", "new/ada"))).await;
    }
}

#[tokio::test]
async fn cert_rejects_an_expired_ca_and_a_new_name_that_go_and_java_cannot_use() {
    let shell = Shell::new();
    for name in ["prod.", "a..b", "a@.b"] {
        shell.run(&format!("cert init {name}")).await.check(2, &["Go and Java", "--keep-name"]);
    }
    shell.out("cert init prod.eu_1 --dir new").await;
    shell.out("cert init prod. --keep-name --dir kept").await;
    shell.out("cert client ada --dir kept").await;

    let expired = Authority::new("prod", Validity::between(UNIX_EPOCH, UNIX_EPOCH)).expect("a CA");
    shell.write("ca.pem", expired.certificate_pem());
    shell.write("ca.key", expired.key_pem());
    for command in ["cert client ada", "cert server one:1"] {
        shell.run(command).await.check(1, &["has expired", "rotate"]);
    }
    // During a rotation, only the CA that belongs to the key counts.
    shell.write("ca.pem", expired.certificate_pem().to_owned() + &shell.read("new/ca.pem"));
    shell.write("ca.key", shell.read("new/ca.key"));
    shell.out("cert client ada").await;
}

#[tokio::test]
async fn an_expired_certificate_is_refused() {
    let mut shell = Shell::new();
    let addresses = free_addresses(2).expect("ports");
    let [address, admin] = &addresses[..] else { unreachable!() };
    shell.out("cert init prod").await;
    shell.out(&format!("cert server {address} --out s")).await;
    for (name, value) in
        [("CLUSTER", &**address), ("TLS_CA", "ca.pem"), ("TLS_CERT", "s.pem"), ("TLS_KEY", "s.key")]
    {
        shell.export(&format!("ATOMIX_{name}"), value);
    }
    let serve =
        format!("serve --listen {address} --bootstrap {address} --data-dir d --admin {admin} --require-auth");
    let mut server = shell.start(&serve);
    let token = shell.out("permit token add ada --timeout 1m").await;
    answers(admin, "GET /metrics", 200, "atomix_tls_certificate_expiry_timestamp_seconds").await;

    // The server refuses a client whose certificate expires while the client runs.
    let ca = Authority::from_pem(shell.read("ca.pem"), shell.read("ca.key")).expect("the CA");
    let soon = || Validity::between(UNIX_EPOCH, SystemTime::now() + Duration::from_secs(1));
    let brief = async || Credentials::new().tls(ca.client("ada", soon()).ok()?.files()).transport().ok();
    let brief = until("a certificate", WAIT, brief).await.expect("valid for a moment");
    let refusal = async || {
        cluster_status_over(brief.clone(), &**address)
            .await
            .err()
            .filter(|error| error.to_string().contains("expired"))
    };
    until("the refusal", WAIT, refusal).await.expect("refused");

    // A running command reports that too.
    let brief = ca.client("ada", Validity::between(UNIX_EPOCH, SystemTime::now() + Duration::from_secs(3)));
    let brief = brief.expect("issued");
    shell.write("brief.pem", brief.certificate_pem());
    shell.write("brief.key", brief.key_pem());
    shell.start(&format!("topic follow /t {}", flags("ca", "brief"))).says("has expired").await;

    let expired = ca.server(&[address], Validity::between(UNIX_EPOCH, UNIX_EPOCH + WAIT)).expect("issued");
    shell.write("s.pem", expired.certificate_pem());
    shell.write("s.key", expired.key_pem());
    shell.run(&serve).await.check(2, &["ATOMIX_TLS_CERT", "s.pem", "expired"]);
    shell.run("status").await.check(2, &["s.pem", "expired"]);
    for (name, value) in [("TOKEN", &*token), ("TLS_CERT", ""), ("TLS_KEY", "")] {
        shell.export(&format!("ATOMIX_{name}"), value);
    }
    shell.out("map put /m k v").await;
    server.says("continuing to use the previous ones").await;
}
