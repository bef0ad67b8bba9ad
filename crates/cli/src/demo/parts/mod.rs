//! The parts of the demo, which run in sequence on the same cluster.

mod deployment;
mod group;
mod holders;
mod messages;
mod watch;
mod writes;

use super::stage::{Stage, WAIT};
use crate::exit::{Result, say};

/// Runs all parts.
pub(super) async fn run(stage: &mut Stage) -> Result {
    say!("three servers: {}", stage.cluster.addresses().join(", "));
    let leader = stage.cluster.leader(WAIT).await?;
    stage.step(&format!("the cluster has formed; server {} is the leader", leader + 1));
    writes::run(stage).await?;
    holders::fenced(stage).await?;
    holders::elected(stage).await?;
    watch::run(stage).await?;
    group::run(stage).await?;
    messages::run(stage).await?;
    deployment::run(stage).await
}
