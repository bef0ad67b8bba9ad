//! `cargo xtask bench`: measurements of the release build on this machine, most of them with real server
//! processes.

mod bus;
mod catch_up;
mod crowd;
mod failover;
mod keys;
mod lock;
mod log;
mod members;
mod memory;
mod programs;
mod proxy;
mod recovery;
mod table;
mod tls;
mod write;

use std::ffi::OsString;
use std::path::Path;

use atomix_cli::cluster::Cluster;

use crate::command::{cargo, pass};
use crate::load::WAIT;
use crate::server;
use crate::task::{End, Result, usage};

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Bench {
    /// Atomix beside etcd, ZooKeeper, and three durable copies without consensus
    Peers,
    /// Cost per write against members, sessions, keys, watchers and value size
    Scaling,
    /// Consensus alone, in memory, beside openraft
    Consensus,
    /// Pause of writes when the leader dies or freezes
    Failover,
    /// Durable writes, beside the disk alone
    Write,
    /// One lock, handed from one client to the next
    Lock,
    /// Requests over a message bus, beside bare requests
    Bus,
    /// A map with a million keys
    Keys,
    /// Writes while members are added and removed
    Members,
    /// Servers that join a cluster with much state
    CatchUp,
    /// Appends to the log, beside a raw loop of writes
    Log,
    /// Recovery of a log, beside `cat`
    Recovery,
    /// Memory of a server during ten million writes
    Memory,
    /// Writes while the leader has idle connections and slow writers
    Crowd,
    /// Durable writes with TLS, beside those without
    Tls,
    /// The process that the recovery benchmark starts
    #[value(hide = true)]
    Recover,
    /// The same, which keeps all entries in memory
    #[value(hide = true)]
    RecoverAndKeep,
}

pub(crate) fn run(bench: Bench, arguments: &[OsString]) -> Result<End> {
    match (bench, arguments) {
        (Bench::Peers, _) => programs::peers("peers", arguments),
        (Bench::Scaling, _) => programs::peers("scaling", arguments),
        (Bench::Consensus, _) => programs::consensus(arguments),
        (Bench::Recover | Bench::RecoverAndKeep, [data]) => {
            recovery::child(Path::new(data), bench == Bench::RecoverAndKeep)
        }
        (_, []) => built_in(bench),
        _ => Err(usage("only peers, scaling and consensus take arguments")),
    }
}

fn built_in(bench: Bench) -> Result<End> {
    // The client is measured too. So it must be of the same build as the servers.
    if cfg!(debug_assertions) {
        let task = std::env::args().skip(1);
        pass(cargo(&["run", "--quiet", "--release", "--locked", "--package", "xtask", "--"]).args(task))?;
        return Ok(End::Passed);
    }
    match bench {
        Bench::Log => Ok(log::run()?.into()),
        Bench::Recovery => Ok(recovery::run()?.into()),
        _ => server::run(with_servers(bench)),
    }
}

async fn with_servers(bench: Bench) -> Result<End> {
    let executable = server::build()?;
    if bench == Bench::Crowd {
        measure::machine::allow_connections()?;
    }
    let servers = if bench == Bench::Memory { 1 } else { 3 };
    let mut cluster = Cluster::start(&executable, servers, &[])?;
    let measured = measure_on(&mut cluster, bench, &executable).await;
    Ok(server::stop(cluster, measured).await?.into())
}

/// Waits for a leader, and runs a benchmark. Returns whether its checks held.
async fn measure_on(cluster: &mut Cluster, bench: Bench, executable: &Path) -> Result<bool> {
    cluster.leader(WAIT).await?;
    match bench {
        Bench::Failover => failover::run(cluster).await,
        Bench::Lock => lock::run(cluster).await,
        Bench::Bus => bus::run(cluster).await,
        Bench::Keys => keys::run(cluster).await,
        Bench::Members => members::run(cluster, executable).await,
        Bench::Memory => memory::run(cluster).await,
        Bench::Crowd => crowd::run(cluster).await,
        Bench::Tls => tls::run(cluster, executable).await,
        Bench::CatchUp => catch_up::run(cluster, executable).await,
        _ => write::run(cluster).await,
    }
}
