//! Drives openraft with the settings and the responder of its own `benchmarks/minimal`.
//!
//! Three things differ, to spare openraft work. The log is a ring buffer instead of a tree, snapshots are not
//! encoded, and the feature `runtime-stats` is off.

mod log;
mod machine;
mod network;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};

use openraft::vote::RaftLeaderId;
use openraft::{Config, Entry, EntryPayload, OptionalSend, RaftTypeConfig, impls};

use crate::Result;
use crate::load::{Applied, Cluster, Leader};
use log::Log;
use machine::Machine;
use network::Network;

pub(crate) use network::Appends;

/// The default types of openraft, but with the cheaper responder, which `declare_raft_types!` cannot set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Types;

impl RaftTypeConfig for Types {
    type AsyncRuntime = impls::TokioRuntime;
    type Batch<T: OptionalSend + 'static> = impls::InlineBatch<T>;
    type D = Empty;
    type Entry = Entry<<Self::LeaderId as RaftLeaderId>::Committed, Self::Payload>;
    type ErrorSource = impls::BoxedErrorSource;
    type LeaderId = impls::leader_id_adv::LeaderId<u64, u64>;
    type Node = ();
    type NodeId = u64;
    type Payload = EntryPayload<Empty, u64, ()>;
    type R = ();
    type Responder<T: OptionalSend + 'static> = impls::OneshotResponder<Self, T>;
    type Term = u64;
    type Vote = impls::Vote<Self::LeaderId>;
}

type Raft = openraft::Raft<Types, Machine>;

/// Payload of every write.
#[derive(Clone, Debug)]
pub(crate) struct Empty;

impl fmt::Display for Empty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("empty")
    }
}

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
    let applied: [Applied; 3] = Default::default();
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
