//! Benchmarks of the HTTP API: its throughput compared with etcd's JSON gateway, and the cost of stalled
//! readers.

mod connection;
pub(crate) mod rates;
pub(crate) mod readers;

use std::time::{Duration, Instant};

use harness::task::Result;
use tokio::time::sleep;

use crate::peers::cluster::Cluster;
pub(crate) use connection::Connection;

const MEMBERS: usize = 3;
/// Longest wait for the first leader.
const START: Duration = Duration::from_secs(60);

/// Waits until `leads` holds for a member. Returns that member's number.
async fn leader(cluster: &mut Cluster<'_>, leads: impl AsyncFn(&str) -> Result<bool>) -> Result<usize> {
    let begin = Instant::now();
    loop {
        for (member, address) in cluster.http_addresses().iter().enumerate() {
            if leads(address).await.unwrap_or(false) {
                return Ok(member);
            }
        }
        cluster.check()?;
        ensure!(begin.elapsed() < START, "no member leads after {START:?}");
        sleep(Duration::from_millis(50)).await;
    }
}

async fn atomix_leads(address: &str) -> Result<bool> {
    Ok(metric(address, "atomix_is_leader{").await? == 1.0 && metric(address, "atomix_ready{").await? == 1.0)
}

/// Returns the value of the first series of an Atomix server that begins with `prefix`.
async fn metric(address: &str, prefix: &str) -> Result<f64> {
    let mut connection = Connection::open(address).await?;
    let text = connection.call("GET", "/metrics", "").await?;
    let line = text.lines().find(|line| line.starts_with(prefix)).ok_or(format!("no metric {prefix}"))?;
    Ok(line.rsplit(' ').next().unwrap_or_default().parse()?)
}
