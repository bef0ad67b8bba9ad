//! `cargo xtask etcd faults`: runs writers, readers, watchers, lease holders and compaction concurrently
//! while servers are killed, frozen and partitioned.
//!
//! Every response must agree with one history that applies each write once, and with the real-time order of
//! the requests. Every watch must get exactly its events. With `--mutant`, the task must fail for each
//! planted bug named `etcd_*`.

mod actors;
mod history;
mod holders;
mod network;

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus as Random;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::Signal;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use self::actors::World;
use self::history::KEYS;
use self::network::Network;
use super::servers::{Servers, wait_for};
use crate::task::{Context as _, End, Result};
use crate::{mutants, server};

const WORKERS: usize = 6;
const HOLDERS: usize = 4;
/// Longest time in which auditor and watchers must reach the final revision.
const CATCH_UP: Duration = Duration::from_secs(60);
/// Time after which no abandoned write takes effect any more.
const SETTLE: Duration = Duration::from_secs(2);
/// Small snapshots, so that a server that returns often gets one.
const OPTIONS: [&str; 2] = ["--snapshot-log-bytes", "1MiB"];

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Length of the faults
    #[arg(long, default_value_t = 1_200)]
    seconds: u64,
    /// Run with this deliberate bug, which the checks must find
    #[arg(long, value_name = "NAME")]
    mutant: Option<String>,
    #[command(flatten)]
    options: server::Options,
}

pub(super) async fn run(arguments: &Arguments) -> Result<End> {
    let seed = arguments.options.seed;
    let executable = match &arguments.mutant {
        Some(mutant) if let Some(ended) = mutants::elsewhere(mutant)? => return Ok(ended),
        Some(_) => std::env::current_exe()?,
        None => arguments.options.executable()?,
    };
    let mut servers = Servers::new(&executable, 3, &OPTIONS)?;
    let ran = run_on(&mut servers, Random::seed_from_u64(seed), Duration::from_secs(arguments.seconds)).await;
    let world = server::stop(servers.cluster, ran).await.context(format!("seed {seed}"))?;
    let history = world.history.lock();
    history.check().context(format!("seed {seed}"))?;
    let events: usize = history.claims.iter().map(|claim| claim.events.len()).sum();
    ensure!(
        events > 0 && history.counts.contains_key("reports of progress"),
        "the watchers got nothing to check"
    );
    ensure!(history.counts.contains_key("locks"), "no holder got the lock");
    println!(
        "etcd faults: {} s, seed {seed}: {} answers are linearizable, and {events} events equal the history of {} revisions",
        arguments.seconds,
        history.answers.len(),
        history.states.len()
    );
    history.counts.iter().for_each(|(what, count)| println!("  {count:>8} {what}"));
    Ok(End::Passed)
}

async fn run_on(servers: &mut Servers, mut random: Random, length: Duration) -> Result<Arc<World>> {
    let network = Network::between(&mut servers.cluster).await?;
    servers.start_all().await?;
    let clients = (0..3).map(|server| servers.client(server)).collect::<Result<_>>()?;
    let world = Arc::new(World {
        clients,
        history: <_>::default(),
        leases: <_>::default(),
        answered: 1.into(),
        is_over: false.into(),
        last: 0.into(),
    });
    let mut cast = || (world.clone(), Random::seed_from_u64(random.random()));
    let (mut workers, mut followers) = (JoinSet::new(), JoinSet::new());
    for (world, random) in (0..WORKERS).map(|_| cast()) {
        workers.spawn(async move { world.work(random).await });
    }
    for (world, random) in (0..HOLDERS).map(|_| cast()) {
        workers.spawn(async move { world.hold(random).await });
    }
    for keys in [0..KEYS, 0..KEYS, 0..3, 2..6, 1..2, 5..6] {
        let (world, random) = cast();
        followers.spawn(async move { world.watch(keys, random).await });
    }
    let (auditor, its_random) = cast();
    followers.spawn(async move { auditor.audit(its_random).await });

    let end = Instant::now() + length;
    while Instant::now() < end {
        let fault = disturb(servers, &network, &mut random).await?;
        world.history.lock().count(fault);
        if let Some(ended) = followers.try_join_next().or_else(|| workers.try_join_next()) {
            ended??;
        }
    }
    world.is_over.store(true, SeqCst);
    workers.join_all().await.into_iter().collect::<Result<()>>()?;
    servers.start_all().await?;
    timeout(CATCH_UP, world.await_expiry(random))
        .await
        .context("the lease of a silent holder does not end")?;
    finish(&world, followers).await?;
    Ok(world)
}

/// Lets auditor and watchers reach the final revision.
async fn finish(world: &World, followers: JoinSet<Result<()>>) -> Result<()> {
    sleep(SETTLE).await;
    world.last.store(wait_for(&world.clients[0]).await?, SeqCst);
    let finished = timeout(CATCH_UP, followers.join_all()).await;
    finished
        .context("a watcher or the auditor has not reached the final revision")?
        .into_iter()
        .collect::<Result<()>>()?;
    // A watcher may have seen an abandoned write that was slower still.
    let revision = wait_for(&world.clients[0]).await?;
    ensure!(revision == world.last.load(SeqCst), "a write took effect {SETTLE:?} after its client had left");
    Ok(())
}

/// Causes one fault, and ends it. Returns its name.
async fn disturb(servers: &mut Servers, network: &Network, random: &mut Random) -> Result<&'static str> {
    let mut pause = |most| sleep(Duration::from_millis(random.random_range(100..most)));
    let (before, during) = (pause(2_000), pause(1_500).deadline() - Instant::now());
    before.await;
    for server in 0..3 {
        if let Some(status) = servers.cluster.has_ended(server) {
            bail!("server {} has ended by itself: {status}", server + 1);
        }
    }
    let leader = servers.leader().await?;
    let follower = (leader + random.random_range(1..3)) % 3;
    // A long fault outlasts the session of a gateway.
    let during = if random.random_bool(0.05) { Duration::from_secs(7) } else { during };
    if random.random_bool(0.3) {
        let third = 3 - leader - follower;
        let (name, server, others): (_, _, &[usize]) = match random.random_range(0..4) {
            0..2 => ("partitions of the leader", leader, &[follower, third]),
            2 => ("partitions of a follower", follower, &[leader, third]),
            _ => ("cuts between the leader and a follower", leader, &[follower]),
        };
        network.cut(&servers.cluster, server, others);
        sleep(2 * during).await;
        // This shows that the proxies have found the servers' connections.
        let has_ended_term = others.len() == 2 && server == leader && servers.leader().await? != leader;
        network.heal();
        return Ok(if has_ended_term { "partitions that deposed the leader" } else { name });
    }
    let (name, victims, kills): (_, &[usize], _) = match random.random_range(0..11) {
        0..3 => ("kills of the leader", &[leader], true),
        3..6 => ("freezes of the leader", &[leader], false),
        6..8 => ("kills of a follower", &[follower], true),
        8..10 => ("freezes of a follower", &[follower], false),
        _ => ("kills of all servers", &[0, 1, 2], true),
    };
    for victim in victims {
        if kills {
            servers.cluster.kill(*victim).await?
        } else {
            servers.cluster.signal(*victim, Signal::STOP)?
        }
    }
    sleep(during).await;
    for victim in victims {
        if kills { servers.start(*victim)? } else { servers.cluster.signal(*victim, Signal::CONT)? }
    }
    Ok(name)
}
