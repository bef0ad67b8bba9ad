//! Drives openraft with the settings and the responder of its own `benchmarks/minimal`.
//!
//! Three things differ, to spare openraft work. The log is a ring buffer instead of a tree, snapshots are not
//! encoded, and the feature `runtime-stats` is off.

mod log;
mod machine;
mod network;
mod types;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use harness::task::Result;
use openraft::Config;

use crate::consensus::load::{AppliedCounter, Cluster, Leader};
use log::Log;
use machine::Machine;
use network::Network;
use types::{Empty, Types};

pub(crate) use network::Appends;

type Raft = openraft::Raft<Types, Machine>;

impl Leader for Raft {
    async fn write(&self) -> Result<()> {
        self.client_write(Empty).await?;
        Ok(())
    }
}

/// Starts three members, and waits until the first one leads.
pub(crate) async fn start(appends: Appends) -> Result<Cluster<Raft>> {
    let config = Config {
        max_payload_entries: 1_024,
        purge_batch_size: 1_024,
        election_timeout_min: 200,
        election_timeout_max: 2_000,
        ..Config::default()
    };
    let config = Arc::new(config.validate()?);
    let network = Network { members: Arc::new(OnceLock::new()), appends };
    let applied: [AppliedCounter; 3] = Default::default();
    let mut members = Vec::new();
    for (id, applied) in (0..).zip(applied.clone()) {
        members.push(
            Raft::new(id, config.clone(), network.clone(), Log::default(), Machine::new(applied)).await?,
        );
    }
    let leader = network.members.get_or_init(|| members)[0].clone();
    leader.initialize(BTreeSet::from([0u64, 1, 2])).await?;
    leader.wait(None).applied_index_at_least(Some(1), "the leader's no-op").await?;
    Ok(Cluster { leader, applied })
}
