//! The workload of the `core` profile, which submits proposals and reads directly to Raft and checks their
//! results.

use std::collections::BTreeMap;

use atomix_protocol::{EntryId, Index, LocalTime};

use crate::sim::checks::{Check, Failure, Invariant};
use crate::sim::history::logs::Ledger;
use crate::sim::nodes::raft_only::RaftOnly;
use crate::sim::run::random::{Component, Random};
use crate::sim::run::settings::Settings;

/// Backlog of a leader at which the workload waits. On slow disks, the backlog would otherwise multiply with each
/// commit that a check waits for.
const MAX_UNCOMMITTED: u64 = 1_000;

/// Proposals and reads of a run.
#[derive(Debug)]
pub(crate) struct Proposals {
    pub(crate) random: Random,
    /// Ids of acknowledged proposals.
    acknowledged: BTreeMap<u64, EntryId>,
    /// Reads in progress, with the index that each must see.
    reads: BTreeMap<u64, Index>,
    last: u64,
    completed: Index,
}

impl Proposals {
    pub(crate) fn new(seed: u64) -> Self {
        let random = Random::stream(seed, Component::Workload, 0);
        let completed = Index::ZERO;
        Proposals { random, acknowledged: BTreeMap::new(), reads: BTreeMap::new(), last: 0, completed }
    }

    /// Begins a proposal or a read with a new number.
    pub(crate) fn begin(&mut self, now: LocalTime, host: &mut RaftOnly, settings: &Settings) {
        self.last += 1;
        let bytes = self.random.below(settings.value_bytes) as usize;
        if !self.random.chance(0.3) {
            if host.raft.last().index.since(host.raft.commit_index()) < MAX_UNCOMMITTED {
                host.propose(now, self.last, bytes);
            }
        } else if host.raft.read(now, self.last).is_ok() {
            self.reads.insert(self.last, self.completed);
        }
    }

    pub(crate) fn acknowledged(&mut self, proposal: u64, id: EntryId, ledger: &Ledger) -> Check {
        let committed = ledger.id_at(id.index);
        check!(
            Invariant::LeaderCompleteness,
            committed == Some(id),
            "{id} was acknowledged, committed there is {committed:?}"
        )?;
        self.acknowledged.insert(proposal, id);
        self.completed = self.completed.max(id.index);
        Ok(())
    }

    /// A read sees everything that was acknowledged before it began. Returns `false` if the read is unknown.
    pub(crate) fn ready(&mut self, read: u64, index: Index) -> Result<bool, Failure> {
        let Some(floor) = self.reads.remove(&read) else { return Ok(false) };
        check!(
            Invariant::Linearizability,
            index >= floor,
            "a read saw {index}, acknowledged before it was {floor}"
        )?;
        self.completed = self.completed.max(index);
        Ok(true)
    }

    pub(crate) fn count(&self) -> u64 {
        self.acknowledged.len() as u64
    }

    /// Each acknowledged proposal is in the committed log.
    pub(crate) fn scan(&self, ledger: &Ledger) -> Check {
        for (proposal, id) in &self.acknowledged {
            let entry = ledger.at(id.index).map(|committed| &committed.entry).filter(|entry| entry.id == *id);
            let held = entry.is_some_and(|entry| entry.payload.starts_with(&proposal.to_le_bytes()));
            check!(Invariant::LeaderCompleteness, held, "the acknowledged {id} is not in the committed log")?;
        }
        Ok(())
    }
}
