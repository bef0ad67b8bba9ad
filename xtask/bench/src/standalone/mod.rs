//! Benchmarks that measure Atomix on its own, most of them with real server processes. Each one also checks
//! its results.

mod crowd;
mod expensive;
mod failover;
mod keys;
mod lock;
mod log;
mod memory;
pub(crate) mod quota;
pub(crate) mod table;

use atomix_cli::cluster::Cluster;
use harness::load::WAIT;
use harness::server;
use harness::task::{End, Result};

use crate::benchmark::Benchmark;

pub(crate) fn run(benchmark: Benchmark) -> Result<End> {
    match benchmark {
        Benchmark::Log => log::run().map(|()| End::Passed),
        Benchmark::Operations => Ok(crate::operations::run()?.into()),
        Benchmark::Groups => Ok(crate::operations::groups::run().into()),
        Benchmark::Width => Err("this benchmark needs a build with `--features others`".into()),
        _ => server::run(with_servers(benchmark)),
    }
}

async fn with_servers(benchmark: Benchmark) -> Result<End> {
    let executable = crate::server_binary()?;
    if benchmark == Benchmark::Crowd {
        crate::measure::machine::allow_connections()?;
    }
    let servers = if benchmark == Benchmark::Memory { 1 } else { 3 };
    let mut cluster = Cluster::prepare(&executable, servers, &[])?;
    let measured = match benchmark {
        Benchmark::Expensive => expensive::run(&mut cluster).await,
        _ => measure_on(&mut cluster, benchmark).await,
    };
    Ok(server::stop(cluster, measured).await?.into())
}

/// Starts the servers, waits for a leader, and runs a benchmark. Returns whether its checks held.
async fn measure_on(cluster: &mut Cluster, benchmark: Benchmark) -> Result<bool> {
    (0..cluster.size()).try_for_each(|server| cluster.start_server(server))?;
    cluster.leader(WAIT).await?;
    match benchmark {
        Benchmark::Failover => failover::run(cluster).await,
        Benchmark::Lock => lock::run(cluster).await,
        Benchmark::Keys => keys::run(cluster).await,
        Benchmark::Memory => memory::run(cluster).await,
        Benchmark::Crowd => crowd::run(cluster).await,
        other => unreachable!("{other:?} does not run on this cluster"),
    }
}

/// Returns the leader and its term.
async fn leadership(cluster: &Cluster) -> Result<(usize, u64)> {
    let leader = cluster.leader(WAIT).await?;
    Ok((leader, cluster.status(leader).await.ok_or("the leader does not answer")?.term.0))
}
