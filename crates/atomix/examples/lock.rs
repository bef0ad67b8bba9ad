//! Uses a distributed lock to make three clients take turns at a job, so that none of their updates is lost.
//!
//! Run it with `cargo run --example lock`.

use atomix::{Atomix, Cluster, DistributedMap};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let cluster = Cluster::dev(3).await?; // three servers in this process
    let (ada, bob, eve) = tokio::try_join!(cluster.client(), cluster.client(), cluster.client())?;
    tokio::try_join!(run_job(&ada, "ada"), run_job(&bob, "bob"), run_job(&eve, "eve"))?;

    let runs: DistributedMap<String, u32> = ada.map("/runs").await?;
    assert_eq!(runs.get("nightly").await?, Some(3));
    Ok(cluster.shutdown().await?)
}

async fn run_job(atomix: &Atomix, name: &str) -> anyhow::Result<()> {
    let runs: DistributedMap<String, u32> = atomix.map("/runs").await?;
    let guard = atomix.lock("/jobs/nightly").await?.lock().await?;
    println!("{name} has the lock, with fencing token {}", guard.token());

    let run = runs.get("nightly").await?.unwrap_or(0) + 1;
    // If this client stalls and another one acquires the lock, the cluster rejects this fenced write.
    runs.fenced(&guard).put("nightly", &run).await?;
    println!("{name} has recorded run {run}, and unlocks");
    Ok(guard.unlock().await?)
}

#[test]
fn runs() -> anyhow::Result<()> {
    main()
}
