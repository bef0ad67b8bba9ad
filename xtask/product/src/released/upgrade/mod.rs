//! Upgrades a cluster from a released version, one server at a time, while old and new clients write to it.
//!
//! Before and after each step, the two clients also share every resource type that both support. If the
//! release has no transactions, the new client keeps trying them, and they must work only after the last
//! step. If the release has gateways, writes also go through those. An upgrade from a recent release is first
//! [rolled back](rollback) and then repeated.

mod etcd;
mod http;
mod rollback;
mod turns;
mod work;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use atomix_cli::cluster::{Cluster, until};

use self::turns::Turns;
use super::client::Client;
use super::kind::Kind;
use super::release::{Release, WAIT};
use super::servers::Servers;
use crate::server;
use crate::task::{Context as _, Result};

/// Snapshots are taken while versions differ.
const OPTIONS: [&str; 2] = ["--snapshot-log-bytes", "16384"];
const MAP: &str = "/map";
/// The key of the map that a transaction writes.
const TRANSACTED: &str = "transacted";
const LOCK: &str = "/lock";
/// Held by an old client from the first to the last upgrade.
const HELD: &str = "/held";
/// Writes of each client before and after each server's upgrade.
const WRITES: usize = 5;
/// Pause of each writer between its calls. Without it, the writers would take the cores from the turns.
const PAUSE: Duration = Duration::from_millis(400);

/// The binaries of a check.
pub(super) struct Versions<'a> {
    pub(super) old: &'a Path,
    pub(super) new: &'a Path,
    /// The released binaries that lack a feature of `new`. Each must refuse the upgraded data.
    pub(super) outdated: Vec<&'a Path>,
    /// Whether the upgrade is held and taken back first.
    pub(super) is_taken_back: bool,
}

pub(super) async fn check(release: &Release, versions: &Versions<'_>) -> Result<String> {
    let mut servers = Servers::new(release, Cluster::prepare(versions.old, 3, &OPTIONS)?)?;
    let checked = upgraded(release, &mut servers, versions).await;
    server::stop(servers.cluster, checked).await
}

async fn upgraded(release: &Release, servers: &mut Servers, versions: &Versions<'_>) -> Result<String> {
    let Versions { old, new, .. } = *versions;
    let (addresses, gateways) = (servers.addresses.clone(), servers.gateways.clone());
    (0..addresses.len()).try_for_each(|server| servers.start(server))?;
    let writers = [("old", old), ("new", new)].map(|(name, executable)| Writer {
        name,
        client: Client { executable, servers: &addresses, token_file: None },
        acknowledged: RefCell::default(),
    });
    let [old, new] = &writers;
    let token = old.client.lock(LOCK).await?;
    let done = Cell::new(false);
    let mut turns = Turns::new(&release.kinds, &gateways, [&old.client, &new.client]);
    let mut adds_nothing = false;
    let upgrade = async {
        let restarts = async {
            turns.take().await.context("with old servers")?;
            if versions.is_taken_back {
                let was_held = rollback::take_back(release, servers, versions, &writers, &mut turns).await;
                adds_nothing = !was_held.context("rollback")?;
            }
            restart_each(release, servers, &writers, &mut turns).await
        };
        old.client.holding("lock run", &[HELD], restarts).await?;
        done.set(true);
        Ok(())
    };
    let (.., over_http, over_etcd) = tokio::try_join!(
        upgrade,
        old.write(&done),
        new.write(&done),
        http::write(&gateways.http, &done),
        etcd::write(&gateways.etcd, &done),
    )?;
    let acknowledged = [old.acknowledged.take(), new.acknowledged.take()].concat();
    for Writer { name, client, .. } in &writers {
        let listed = client.run("map list", &[MAP]).await?;
        let found: BTreeSet<&str> = listed.lines().collect();
        let lost: Vec<_> = acknowledged.iter().filter(|entry| !found.contains(entry.as_str())).collect();
        ensure!(lost.is_empty(), "the {name} client misses {} acknowledged writes: {lost:?}", lost.len());
        let later = client.lock(LOCK).await?;
        ensure!(later > token, "the lock's token was {token}, and is {later} for the {name} client");
    }
    servers.check_copies_and_logs(versions.new).await?;
    rollback::check_refusals(release, servers, versions).await?;
    if adds_nothing {
        rollback::check_return(servers, versions).await.context("rollback after the finish")?;
    }
    let writes = acknowledged.len() + over_http + over_etcd;
    let kinds = release.kinds.len();
    let how = match (versions.is_taken_back, adds_nothing) {
        (true, true) => "upgraded with nothing to hold, rolled back and upgraded again",
        (true, false) => "upgraded with a hold, rolled back and upgraded again",
        (false, _) => "upgraded",
    };
    let afterwards = if adds_nothing {
        "it still serves".into()
    } else {
        format!("{} released binaries refuse", versions.outdated.len())
    };
    Ok(format!(
        "its cluster was {how} under {writes} acknowledged writes and a held lock, none lost; both clients shared \
         {kinds} kinds; {afterwards} the upgraded data"
    ))
}

/// Starts one server after the other again, with writes in between. While versions differ, first a new server
/// leads, and then an old one.
async fn restart_each(
    release: &Release,
    servers: &mut Servers,
    writers: &[Writer<'_>],
    turns: &mut Turns<'_>,
) -> Result<()> {
    let new = &writers[1].client;
    servers.cluster.set_executable(new.executable);
    servers.is_named = true;
    for (server, leader) in [(0, 0), (1, 2), (2, 1)] {
        progress(writers).await?;
        if !release.knows(Kind::Transaction) {
            refuses_transactions(new).await.context(format!("with {server} new servers"))?;
        }
        servers.restart(server).await?;
        make_leader(&servers.cluster, leader, new).await?;
        turns.take().await.context(format!("with {} new servers", server + 1))?;
    }
    if servers.holds_upgrades {
        rollback::expect_hold(release, new).await?;
        new.run("upgrade finish", &[]).await?;
    }
    rollback::expect_state(new, &["finished"]).await?;
    accepts_transactions(&writers[0].client, new).await?;
    progress(writers).await
}

/// Returns a transaction that writes a key of the map unless it has it, and one that only reads that key.
fn transactions() -> [String; 2] {
    let key = format!(r#""path": "{MAP}", "key": "{TRANSACTED}""#);
    let absent = format!(r#"{{"op": "map absent", {key}}}"#);
    let put = format!(r#"{{"op": "map put", {key}, "value": "v"}}"#);
    [
        format!(r#"{{"if": [{absent}], "then": [{put}]}}"#),
        format!(r#"{{"read": [{{"op": "map get", {key}}}]}}"#),
    ]
}

async fn refuses_transactions(new: &Client<'_>) -> Result<()> {
    for transaction in transactions() {
        let output = new.outcome("txn", &[&transaction]).await?;
        let has_remedy = String::from_utf8_lossy(&output.stderr).contains("upgrade all servers");
        ensure!(output.status.code() == Some(1) && has_remedy, "{transaction} was not refused: {output:?}");
    }
    Ok(())
}

/// The write's condition shows that no refused transaction has taken effect.
async fn accepts_transactions(old: &Client<'_>, new: &Client<'_>) -> Result<()> {
    let [write, read] = transactions();
    // The leader needs a moment to learn that all servers are upgraded.
    until("a transaction's read", WAIT, async || new.run("txn", &[&read]).await.ok()).await?;
    new.run("txn", &[&write]).await?;
    let found = [new.run("txn", &[&read]).await?, old.run("map get", &[MAP, TRANSACTED]).await?];
    ensure!(found[0].starts_with("read[0]\tv\t") && found[1] == "v\n", "a transaction has left {found:?}");
    Ok(())
}

/// Hands the leadership to a server. A transfer can fail on a busy machine, so it is repeated.
async fn make_leader(cluster: &Cluster, server: usize, operator: &Client<'_>) -> Result<()> {
    let leads = async || {
        let status = cluster.status(server).await?;
        if status.role == "leader" {
            return Some(());
        }
        operator.outcome("member transfer", &[&status.server?.0.to_string()]).await.ok();
        None
    };
    Ok(until(&format!("server {} to lead", server + 1), WAIT, leads).await?)
}

/// Waits until each client has written some more.
async fn progress(writers: &[Writer<'_>]) -> Result<()> {
    for Writer { acknowledged, .. } in writers {
        let goal = acknowledged.borrow().len() + WRITES;
        until("writes", WAIT, async || (acknowledged.borrow().len() >= goal).then_some(())).await?;
    }
    Ok(())
}

struct Writer<'a> {
    name: &'static str,
    client: Client<'a>,
    /// Entries as `map list` prints them.
    acknowledged: RefCell<Vec<String>>,
}

impl Writer<'_> {
    /// Writes one key after the other. Ends with the first write that fails.
    async fn write(&self, done: &Cell<bool>) -> Result<()> {
        for number in (0_u64..).take_while(|_| !done.get()) {
            let key = format!("{}-{number}", self.name);
            let value = "v".repeat(300);
            self.client.run("map put", &[MAP, &key, &value]).await?;
            self.acknowledged.borrow_mut().push(format!("{key}\t{value}"));
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }
}
