//! Checks with real binaries that releases which are too old are rejected, and that no data is lost (I5, U1).

use std::fs;
use std::path::Path;
use std::time::Duration;

use atomix::Status;
use atomix_cli::cluster::{Cluster, free_addresses, until};
use atomix_protocol::feature::Release as Version;
use atomix_protocol::handshake::OLDEST_LEVEL;
use rustix::process::Signal;
use tokio::process::Child;
use tokio::time::sleep;

use super::client::{Client, unconfigured};
use super::release::{Release, VERSION, WAIT};
use super::{old, programs};
use crate::server::{self, atomix, finish};
use crate::task::{Context as _, End, Result};

/// The first release can't report its cluster name, show a rejection or use a relay. The others can.
const FIRST: &str = "0.1.0";
/// The newest rejected release. The oldest supported release still accepts its clients, and relays them.
const LAST: &str = "0.1.6";
const REJECTED: [&str; 3] = [FIRST, "0.1.4", LAST];
const MAP: &str = "/refusal";
/// How long empty servers are watched. This is longer than an old member's last call holds them back.
const WATCH: Duration = Duration::from_secs(15);

/// The binaries of one run.
struct Binaries<'a> {
    version: &'a str,
    old: &'a Path,
    /// The oldest release that is still supported.
    supported: &'a Path,
    new: &'a Path,
}

pub(super) async fn run() -> Result<End> {
    let releases = Release::all()?;
    let mut built = Vec::new();
    for version in [Version::at_level(OLDEST_LEVEL).version].into_iter().chain(REJECTED) {
        let is_wanted = |release: &&Release| release.text(VERSION).is_ok_and(|text| text.trim() == version);
        let release = releases.iter().find(is_wanted).ok_or(format!("{version} is not recorded"))?;
        if let Err(why) = old::fetch(release) {
            return Ok(End::Skipped(format!("{why}, for {version}").replace('\n', " ")));
        }
        built.push(old::build(release)?);
    }
    let new = &server::build()?;
    for (version, old) in REJECTED.into_iter().zip(&built[1..]) {
        let binaries = Binaries { version, old, supported: &built[0], new };
        let report = |passed: Result<String>| -> Result<()> {
            println!("released: {version}: {}", passed.context(version)?);
            Ok(())
        };
        report(binaries.one_new_server().await)?;
        report(binaries.two_new_servers().await)?;
        report(binaries.empty_servers().await)?;
        report(binaries.clients().await)?;
    }
    Ok(End::Passed)
}

impl Binaries<'_> {
    fn explains(&self, text: &str) -> bool {
        let oldest = Version::at_level(OLDEST_LEVEL).version;
        [self.version, env!("CARGO_PKG_VERSION"), oldest].iter().all(|version| text.contains(version))
    }

    /// Starts three old servers, and writes the key `first`.
    async fn old_cluster(&self) -> Result<Cluster> {
        let mut cluster = Cluster::prepare(self.new, 3, &[])?;
        cluster.set_executable(self.old);
        (0..3).try_for_each(|server| cluster.start_server(server))?;
        write(self.old, &cluster.addresses(), "first").await?;
        Ok(cluster)
    }

    /// Waits until the status of a new server explains why it rejects an old one.
    async fn explained(&self, address: &str) -> Result<Status> {
        let explains = async || status(address).await.filter(|status| self.explains(&status.notice));
        Ok(until(&format!("{address} to name the versions"), WAIT, explains).await?)
    }

    async fn one_new_server(&self) -> Result<String> {
        let mut cluster = self.old_cluster().await?;
        let addresses = cluster.addresses();
        replace(&mut cluster, 0, self.new).await?;
        self.explained(&addresses[0]).await?;
        write(self.old, &addresses, "second").await?;
        sleep(Duration::from_secs(3)).await;
        let status = self.explained(&addresses[0]).await?;
        ensure!(!status.passes_probe(), "the new server is ready: {status:?}");
        let log = fs::read_to_string(cluster.log(0))?;
        let warning = format!("the server at {} was rejected", addresses[1]);
        ensure!(log.matches(&warning).count() == 1, "the rejection isn't logged once: {log}");

        replace(&mut cluster, 0, self.old).await?;
        // Without the second server, every write needs the one that was rolled back.
        cluster.kill(1).await?;
        write(self.old, &addresses, "third").await?;
        expect_keys(self.old, &addresses, &["first", "second", "third"].map(String::from)).await?;
        cluster.stop().await?;
        Ok(format!("one new server isn't ready, and is rolled back without loss. It says: {}", status.notice))
    }

    async fn two_new_servers(&self) -> Result<String> {
        let mut cluster = self.old_cluster().await?;
        let addresses = cluster.addresses();
        let mut keys = vec!["first".to_owned()];
        for (server, writer) in [self.old, self.new, self.new].into_iter().enumerate() {
            let (replaced, old, new) = tokio::join!(
                replace(&mut cluster, server, self.new),
                try_writes(self.old, &addresses, format!("old-{server}")),
                try_writes(self.new, &addresses, format!("new-{server}")),
            );
            replaced?;
            keys.extend(old?.into_iter().chain(new?));
            let key = format!("after-{server}");
            write(writer, &addresses, &key).await?;
            keys.push(key);
            if server == 1 {
                self.explained(&addresses[0]).await?;
                let written = try_writes(self.old, &addresses[2..], "alone".into()).await?;
                ensure!(written.is_empty(), "the last old server accepted {written:?}");
            }
            expect_keys(writer, &addresses, &keys).await?;
        }
        cluster.caught_up(2, WAIT).await?;
        cluster.stop().await?;
        Ok(format!("two new servers and an old one lose none of {} acknowledged writes", keys.len()))
    }

    /// Starts two sets of empty servers. The old member dials a server of the first set, whose seeds don't
    /// include that member. The second set has the old member among its seeds.
    async fn empty_servers(&self) -> Result<String> {
        let mut cluster = self.old_cluster().await?;
        let members = cluster.addresses();
        cluster.kill(1).await?;
        cluster.kill(2).await?;
        let dialed = [&members[1..2], &free_addresses(2)?].concat();
        let seeded = free_addresses(3)?;
        let folder = cluster.directory(0);
        let mut servers = vec![self.start_empty(&folder, &dialed[0], &dialed)?];
        self.explained(&dialed[0]).await?;
        for address in &dialed[1..] {
            servers.push(self.start_empty(&folder, address, &dialed)?);
        }
        for address in &seeded {
            servers.push(self.start_empty(&folder, address, &[&members[..1], &seeded].concat())?);
        }
        for address in &seeded {
            self.explained(address).await?;
        }
        sleep(WATCH).await;
        for address in dialed.iter().chain(&seeded) {
            let status = until("a status", WAIT, async || status(address).await).await?;
            ensure!(status.cluster.is_none(), "{address} is in a second cluster: {status:?}");
        }
        // Check that nothing but the old member kept the first set from forming a cluster.
        cluster.kill(0).await?;
        until("a cluster after the old one is gone", WAIT, async || status(&dialed[0]).await?.cluster)
            .await?;
        for mut server in servers {
            server.kill().await?;
        }
        cluster.stop().await?;
        Ok("empty servers form no cluster while an old member dials them or is their seed".into())
    }

    /// Starts a new server whose directory is next to `sibling`.
    fn start_empty(&self, sibling: &Path, address: &str, seeds: &[String]) -> Result<Child> {
        let mut command = programs::call(self.new);
        command.args(["serve", "--listen", address, "--seeds", &seeds.join(","), "--data-dir"]);
        command.arg(sibling.with_file_name(format!("empty-{address}")));
        command.stderr(fs::File::create(sibling.with_file_name(format!("empty-{address}.log")))?);
        Ok(command.kill_on_drop(true).spawn()?)
    }

    async fn clients(&self) -> Result<String> {
        let old_cluster = self.old_cluster().await?;
        let by_new = put(self.new, &old_cluster.addresses(), "key").await?.ok_or("an old server was used")?;
        let is_explained =
            if self.version == FIRST { by_new.contains("before 0.1.4") } else { self.explains(&by_new) };
        ensure!(is_explained, "the new client doesn't say why: {by_new}");
        old_cluster.stop().await?;

        // The leader is new. The follower runs a release that still accepts and relays the clients of `LAST`.
        let mut cluster = Cluster::prepare(self.new, 2, &[])?;
        let addresses = cluster.addresses();
        cluster.start_server(0)?;
        cluster.set_executable(self.supported);
        cluster.start_server(1)?;
        write(self.supported, &addresses, "supported").await?;
        write(self.new, &addresses, "new").await?;
        let operator = Client { executable: self.supported, servers: &addresses, token_file: None };
        operator.outcome("member transfer", &[&addresses[0]]).await?;
        ensure!(cluster.leader(WAIT).await? == 0, "the new server doesn't lead");
        let keys = ["supported", "new"].map(String::from);
        expect_keys(self.supported, &addresses, &keys).await?;

        let by_old = put(self.old, &addresses[..1], "key").await?.ok_or("an old client was served")?;
        ensure!(self.version == FIRST || self.explains(&by_old), "the old client doesn't say why: {by_old}");
        let relays = relayed_connections(&addresses[1]).await?;
        put(self.old, &addresses[1..], "key").await?.ok_or("an old client was served through a relay")?;
        let was_relayed = relayed_connections(&addresses[1]).await? > relays;
        ensure!(was_relayed || self.version != LAST, "the old client didn't try a relay");
        let log = fs::read_to_string(cluster.log(0))?;
        let warnings = log.lines().filter(|line| line.contains("a client at") && self.explains(line));
        ensure!(warnings.count() == 1, "the rejection isn't logged once: {log}");
        cluster.stop().await?;
        let route = if was_relayed { ", also through a relay" } else { "" };
        Ok(format!("old clients are rejected{route}.\n  old client: {by_old}\n  new client: {by_new}"))
    }
}

async fn status(address: &str) -> Option<Status> {
    atomix::cluster_status(address).await.ok()
}

async fn relayed_connections(address: &str) -> Result<u64> {
    let counters = atomix::cluster_counters_over(atomix::Credentials::new().transport()?, address).await?;
    Ok(counters.into_iter().find(|(name, _)| name == "relayed_connections_total").ok_or("no counter")?.1)
}

async fn replace(cluster: &mut Cluster, server: usize, executable: &Path) -> Result<()> {
    cluster.signal(server, Signal::TERM)?;
    cluster.ended(server, WAIT).await?;
    cluster.set_executable(executable);
    Ok(cluster.start_server(server)?)
}

/// Tries to write a key, and returns the error message if that fails.
async fn put(executable: &Path, servers: &[String], key: &str) -> Result<Option<String>> {
    let mut command = atomix(executable, servers, &format!("map put --timeout 3s {MAP} {key} value"));
    unconfigured(&mut command);
    let (code, _, errors) = finish(&mut command).await?;
    Ok((code != Some(0)).then(|| errors.trim().to_owned()))
}

async fn write(executable: &Path, servers: &[String], key: &str) -> Result<()> {
    Client { executable, servers, token_file: None }.run("map put", &[MAP, key, "value"]).await.map(drop)
}

/// Writes keys for two seconds, and returns those that were acknowledged.
async fn try_writes(executable: &Path, servers: &[String], prefix: String) -> Result<Vec<String>> {
    let end = tokio::time::Instant::now() + Duration::from_secs(2);
    let mut keys = Vec::new();
    for number in (0_u32..u32::MAX).take_while(|_| tokio::time::Instant::now() < end) {
        let key = format!("{prefix}-{number}");
        if put(executable, servers, &key).await?.is_none() {
            keys.push(key);
        }
    }
    Ok(keys)
}

async fn expect_keys(executable: &Path, servers: &[String], keys: &[String]) -> Result<()> {
    let listed = Client { executable, servers, token_file: None }.run("map list", &[MAP]).await?;
    let words: Vec<&str> = listed.split(|c: char| !c.is_alphanumeric() && c != '-').collect();
    let lost = Vec::from_iter(keys.iter().filter(|key| !words.contains(&key.as_str())));
    ensure!(lost.is_empty(), "acknowledged writes were lost: {lost:?}");
    Ok(())
}
