//! Upgrades a cluster from the latest release, one server at a time, while old and new clients write to it
//! directly and through the gateways.
//!
//! The upgrade is first [rolled back](rollback) and then repeated. Before and after each step, the two
//! clients also share every resource type that both support, and throughout, they compete for the permits of
//! a [rate limiter](limiter).

mod etcd;
mod http;
mod limiter;
mod rollback;
mod turns;
mod work;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use atomix_cli::cluster::{Cluster, until};

use self::limiter::Load;
use self::turns::Turns;
use super::client::Client;
use super::release::{Release, WAIT};
use super::servers::Servers;
use crate::server;
use crate::task::{Context as _, Result};

/// Snapshots are taken while versions differ.
const OPTIONS: [&str; 2] = ["--snapshot-log-bytes", "16384"];
const MAP: &str = "/map";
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
}

pub(super) async fn check(release: &Release, versions: &Versions<'_>) -> Result<String> {
    let mut servers = Servers::new(release, Cluster::prepare(versions.old, 3, &OPTIONS)?)?;
    let checked = upgraded(release, &mut servers, versions).await;
    server::stop(servers.cluster, checked).await
}

async fn upgraded(release: &Release, servers: &mut Servers, versions: &Versions<'_>) -> Result<String> {
    let Versions { old, new } = *versions;
    let (addresses, gateways) = (servers.addresses.clone(), servers.gateways.clone());
    (0..addresses.len()).try_for_each(|server| servers.start(server))?;
    let writers = [("old", old), ("new", new)].map(|(name, executable)| Writer {
        name,
        client: Client { executable, servers: &addresses, token_file: None },
        acknowledged: RefCell::default(),
    });
    let [old, new] = &writers;
    let token = old.client.lock(LOCK).await?;
    let (done, load) = (Cell::new(false), Load::default());
    let mut turns = Turns::new(&release.kinds, &gateways, [&old.client, &new.client]);
    let mut adds_nothing = false;
    let upgrade = async {
        let restarts = async {
            turns.take().await.context("with old servers")?;
            let was_held = rollback::take_back(release, servers, versions, &writers, &mut turns).await;
            adds_nothing = !was_held.context("rollback")?;
            restart_each(release, servers, &writers, &mut turns).await
        };
        old.client.holding("lock run", &[HELD], restarts).await?;
        load.progress().await?;
        done.set(true);
        Ok(())
    };
    let (.., over_http, over_etcd) = tokio::try_join!(
        upgrade,
        old.write(&done),
        new.write(&done),
        Box::pin(load.run(&old.client, &done)),
        Box::pin(load.run(&new.client, &done)),
        http::write(&gateways.http, &done),
        etcd::write(&gateways.etcd, &done),
    )?;
    let permitted = load.check()?;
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
    if release.lacks_a_feature() {
        rollback::check_refusal(servers, versions).await?;
    }
    if adds_nothing {
        rollback::check_return(servers, versions).await.context("rollback after the finish")?;
    }
    let writes = acknowledged.len() + over_http + over_etcd;
    let kinds = release.kinds.len();
    let (how, afterwards) = match (adds_nothing, release.lacks_a_feature()) {
        (true, _) => ("with nothing to hold", "; it still serves the upgraded data"),
        (false, true) => ("with a hold", "; it refuses the upgraded data"),
        (false, false) => ("with a hold", ""),
    };
    Ok(format!(
        "its cluster was upgraded {how}, rolled back and upgraded again under {writes} acknowledged writes and a \
         held lock, none lost; a limiter permitted {permitted} calls within its bound; both clients shared \
         {kinds} kinds{afterwards}"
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
        servers.restart(server).await?;
        make_leader(&servers.cluster, leader, new).await?;
        turns.take().await.context(format!("with {} new servers", server + 1))?;
    }
    new.finish_held_upgrade(release).await?;
    progress(writers).await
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
        progress_of("writes", acknowledged, WRITES).await?;
    }
    Ok(())
}

/// Waits until a list has `more` items than it has now.
async fn progress_of<T>(what: &str, list: &RefCell<Vec<T>>, more: usize) -> Result<()> {
    let goal = list.borrow().len() + more;
    Ok(until(what, WAIT, async || (list.borrow().len() >= goal).then_some(())).await?)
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
