//! Tests a server's HTTP listener with TLS.

use std::path::Path;

use atomix_cli::cluster::{free_addresses, until};
use rustix::process::Signal;

use crate::support::process::{Process, spawn};
use crate::support::run::{WAIT, program};
use crate::support::servers::RELAXED_TIMING;
use crate::support::shell::Shell;

const ADA: &str = "--cacert ca.pem --cert ada.pem --key ada.key";

/// A cluster with rules: `ada` writes below `/shop`, `bob` has a token and reads there, `eve` has no right.
struct Secured {
    shell: Shell,
    servers: Vec<Process>,
    addresses: Vec<String>,
    http: Vec<String>,
}

impl Secured {
    /// Each server also reads the file `more.toml`, which `prepare` may fill. It gets the first address.
    async fn start(count: usize, prepare: impl AsyncFnOnce(&Shell, &str)) -> Self {
        let mut shell = Shell::new();
        let mut addresses = free_addresses(2 * count).expect("ports");
        let http = addresses.split_off(count);
        shell.out("cert init prod").await;
        for name in ["operator", "ada", "eve"] {
            shell.out(&format!("cert client {name}")).await;
        }
        shell.write("more.toml", "");
        prepare(&shell, &http[0]).await;
        let all = addresses.join(",");
        let mut servers = Vec::new();
        for (n, (own, http)) in addresses.iter().zip(&http).enumerate() {
            shell.out(&format!("cert server {own} --out s{n}")).await;
            servers.push(shell.start(&format!(
                "serve --config more.toml --listen {own} --bootstrap {all} --data-dir d{n} --http {http} \
                 --tls-ca ca.pem --tls-cert s{n}.pem --tls-key s{n}.key {RELAXED_TIMING}"
            )));
        }
        for (name, value) in [
            ("CLUSTER", &*all),
            ("TLS_CA", "ca.pem"),
            ("TLS_CERT", "operator.pem"),
            ("TLS_KEY", "operator.key"),
        ] {
            shell.export(&format!("ATOMIX_{name}"), value);
        }
        shell
            .out("permit add operator manage / --and ada write /shop --and bob read /shop --timeout 1m")
            .await;
        shell.write(
            "bob.header",
            format!("authorization: Bearer {}", shell.out("permit token add bob").await),
        );
        Secured { shell, servers, addresses, http }
    }

    fn entry(&self, server: usize, path: &str) -> String {
        format!("https://{}/v1/maps/entry/{path}?key=k", self.http[server])
    }

    /// Checks that each caller has exactly its rights at a server.
    async fn check_rights(&self, server: usize, value: usize) {
        let (shell, own, other) = (&self.shell, self.entry(server, "shop/m"), self.entry(server, "bank/m"));
        shell.curl_until(&format!("{ADA} -X PUT -d {value} {own}"), 200).await;
        let read = shell.curl_until(&format!("--cacert ca.pem -H @bob.header {own}"), 200).await;
        assert_eq!(read, value.to_string());
        for (line, status) in [
            (format!("{ADA} -X PUT -d 0 {other}"), 403),
            (format!("{ADA} {other}"), 403),
            (format!("--cacert ca.pem -H @bob.header -X PUT -d 0 {own}"), 403),
            // A token takes the place of the certificate.
            (format!("{ADA} -H @bob.header -X PUT -d 0 {own}"), 403),
            (format!("--cacert ca.pem --cert eve.pem --key eve.key {own}"), 403),
            (format!("--cacert ca.pem --oauth2-bearer atx_wrong {own}"), 401),
            (format!("--cacert ca.pem {own}"), 401),
            (format!("--cacert ca.pem -X PUT -d 0 {other}"), 401),
        ] {
            shell.curl_until(&line, status).await;
        }
        assert_eq!(shell.out("map get /shop/m k").await, format!("{value}\n"));
        assert_eq!(shell.out("map get /bank/m k").await, "secret\n");
    }
}

// Threat: A caller of the HTTP API uses the rights of the server.
#[tokio::test]
#[ignore = "needs curl"]
async fn callers_have_their_own_rights_at_each_server_and_after_a_change_of_the_leader() {
    let cluster = Secured::start(3, async |_, _| ()).await;
    cluster.shell.out("map put /shop/m k none").await;
    cluster.shell.out("map put /bank/m k secret").await;
    for server in 0..3 {
        cluster.check_rights(server, 1 + server).await;
    }
    let status = cluster.shell.json("status --json").await;
    let servers = status["servers"].as_array().expect("servers");
    let leader = &servers.iter().find(|server| server["role"] == "leader").expect("a leader")["address"];
    let leader = cluster.addresses.iter().position(|address| leader == address).expect("a known address");
    cluster.servers[leader].signal(Signal::KILL);
    for server in (0..3).filter(|server| *server != leader) {
        cluster.check_rights(server, 4 + server).await;
    }
    cluster.shell.out("permit remove ada write /shop").await;
    cluster.shell.curl_until(&format!("{ADA} {}", cluster.entry((leader + 1) % 3, "shop/m")), 403).await;
}

#[tokio::test]
#[ignore = "needs curl"]
async fn only_managers_read_the_metrics_with_or_without_a_leader() {
    let cluster = Secured::start(2, async |_, _| ()).await;
    let shell = &cluster.shell;
    let metrics = |who: &str| format!("{who} https://{}/metrics", cluster.http[0]);
    let operator = metrics("--cacert ca.pem --cert operator.pem --key operator.key");
    let others = [("--cacert ca.pem", 401), ("--cacert ca.pem -H @bob.header", 403), (ADA, 403)];
    for (who, status) in others {
        shell.curl_until(&metrics(who), status).await;
    }
    shell.curl_until(&format!("--cacert ca.pem https://{}/ready", cluster.http[0]), 200).await;
    shell.curl_until(&operator, 200).await;
    cluster.servers[1].signal(Signal::KILL);
    shell.curl_until(&format!("--cacert ca.pem https://{}/ready", cluster.http[0]), 503).await;
    assert!(shell.curl_until(&operator, 200).await.contains("atomix_has_leader"));
    for (who, _) in others {
        let (status, text) = shell.curl(&metrics(who)).await;
        assert!([401, 403, 503].contains(&status), "{who}: {status} {text}");
    }
}

#[tokio::test]
#[ignore = "needs curl"]
async fn the_doctor_reports_rejected_files_until_they_are_fixed() {
    let settings = "http-cert = 'web.pem'\nhttp-key = 'web.key'";
    let cluster = Secured::start(1, async |shell, http| {
        shell.out(&format!("cert server {http} --out web --days 5")).await;
        shell.write("more.toml", settings);
    })
    .await;
    let shell = &cluster.shell;
    let doctor_says = async |words: &str, is_expected: bool| {
        let ask = async || (shell.run("doctor").await.out.contains(words) == is_expected).then_some(());
        until(words, WAIT, ask).await.expect("the finding changes");
    };
    doctor_says("the `http-cert` certificate used by", true).await;
    for (file, finding, metric) in [
        ("s0.key", "its changed TLS files", "atomix_certificate_rejected{"),
        ("web.key", "its changed files for `http-cert`", "atomix_http_certificate_rejected{"),
    ] {
        let good = shell.read(file);
        shell.write(file, shell.read("eve.key"));
        doctor_says(finding, true).await;
        let ask =
            format!("--cacert ca.pem --cert operator.pem --key operator.key https://{}", cluster.http[0]);
        let metrics = shell.curl_until(&format!("{ask}/metrics"), 200).await;
        assert!(metrics.lines().any(|line| line.starts_with(metric) && line.ends_with(" 1")), "{metrics}");
        shell.curl_until(&format!("{ask}/ready"), 200).await;
        shell.write(file, good);
        doctor_says(finding, false).await;
    }
    for (text, is_rejected) in [(settings.replace("web", "missing"), true), (settings.into(), false)] {
        shell.write("more.toml", text);
        cluster.servers[0].signal(Signal::HUP);
        doctor_says("rejected its settings", is_rejected).await;
    }
}

#[tokio::test]
#[ignore = "needs curl and python3"]
async fn strangers_are_refused_and_renewed_files_count_without_a_signal() {
    let mut cluster = Secured::start(1, async |_, _| ()).await;
    let (shell, entry) = (&cluster.shell, cluster.entry(0, "shop/m"));
    shell.curl_until(&format!("{ADA} -X PUT -d 1 {entry}"), 201).await;
    let (status, refusal) = shell.curl(&entry.replace("https", "http")).await;
    assert!(status == 400 && refusal.contains("use https://"), "{refusal}");
    for path in ["live", "ready"] {
        shell.curl_until(&format!("--cacert ca.pem https://{}/{path}", cluster.http[0]), 200).await;
    }
    let script = "import ssl, sys, urllib.request as u; c = ssl.create_default_context(cafile='ca.pem'); \
            c.verify_flags |= ssl.VERIFY_X509_STRICT; c.load_cert_chain('ada.pem', 'ada.key'); \
            print(int(u.urlopen(sys.argv[1], context=c).read()))";
    let mut python = program(Path::new("python3"), &["-c", script, &entry]);
    python.current_dir(shell.path("")).env("no_proxy", "*");
    let ended = spawn(python).ended().await;
    assert_eq!(ended.out, "1\n", "{ended:?}");
    for (name, folder) in [("prod", "new"), ("test", "other")] {
        shell.out(&format!("cert init {name} --dir {folder}")).await;
        shell.out(&format!("cert client ada --dir {folder}")).await;
    }
    let of = |folder: &str| format!("--cert {folder}/ada.pem --key {folder}/ada.key {entry}");
    let (status, refusal) = shell.curl(&format!("--cacert ca.pem {}", of("new"))).await;
    assert!(status == 0 && refusal.contains("alert"), "{refusal}");
    cluster.servers[0].says("unknown issuer").await;

    shell.write("ca.pem", ["ca.pem", "new/ca.pem", "other/ca.pem"].map(|name| shell.read(name)).concat());
    shell.out(&format!("cert server {} --dir new --out s0", cluster.addresses[0])).await;
    assert_eq!(shell.curl(&format!("--cacert new/ca.pem {}", of("new"))).await, (200, "1".into()));
    assert_eq!(shell.curl(&format!("--cacert new/ca.pem {}", of("other"))).await.0, 0);
    cluster.servers[0].says("another cluster").await;
}

#[tokio::test]
#[ignore = "needs curl"]
async fn a_separate_certificate_is_renewed_and_callers_still_show_those_of_the_cluster() {
    let settings = |name: &str| format!("http-cert = '{name}.pem'\nhttp-key = '{name}.key'");
    let mut cluster = Secured::start(1, async |shell, http| {
        for (ca, out) in [("first", "web"), ("second", "renewed"), ("third", "moved")] {
            shell.out(&format!("cert init public --dir {ca}")).await;
            shell.out(&format!("cert server {http} --dir {ca} --out {out}")).await;
        }
        shell.write("more.toml", settings("web"));
    })
    .await;
    let (shell, entry) = (&cluster.shell, cluster.entry(0, "shop/m"));
    let trusting = |ca: &str| format!("--cacert {ca}/ca.pem --cert ada.pem --key ada.key {entry}");
    shell.curl_until(&trusting("first"), 404).await;
    assert_eq!(shell.curl(&trusting(".")).await.0, 0);
    // Until both files are written, the previous certificate stays.
    for (ending, ca) in [("pem", "first"), ("key", "second")] {
        shell.write(&format!("web.{ending}"), shell.read(&format!("renewed.{ending}")));
        assert_eq!(shell.curl(&trusting(ca)).await.0, 404, "{ending}");
    }
    for (name, words, ca) in [
        ("missing", "current settings remain in effect", "second"),
        ("moved", "HTTPS certificate, the log", "third"),
    ] {
        shell.write("more.toml", settings(name));
        cluster.servers[0].signal(Signal::HUP);
        cluster.servers[0].says(words).await;
        assert_eq!(shell.curl(&trusting(ca)).await.0, 404, "{name}");
    }
}
