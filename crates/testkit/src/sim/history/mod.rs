//! The record of what actually happened in a run, which the checks compare with what servers and clients
//! report.
//!
//! The simulator keeps this record separately from the servers, so it isn't affected by their crashes.

pub(crate) mod inspection;
pub(crate) mod logs;
pub(crate) mod membership;
pub(crate) mod reference_copy;
pub(crate) mod server_view;
pub(crate) mod session_model;

use atomix_protocol::{Configuration, Entry, EntryId, HardState, Incarnation, Index, Member, WriteBatch};
use atomix_raft::Raft;

use crate::sim::checks::Check;
use crate::sim::history::logs::{Chain, DiskRecord, KnownEntries, Ledger};
use crate::sim::history::membership::Membership;
use crate::sim::history::server_view::ServerView;
use crate::sim::run::coverage::Situation;
use crate::succession::has_quorum;

/// Everything known about consensus and disks.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    pub(crate) known: KnownEntries,
    pub(crate) ledger: Ledger,
    pub(crate) membership: Membership,
    /// By data directory. Emptied directories stay in the list, because their acknowledgements counted.
    disks: Vec<DiskRecord>,
    /// The directory of each server.
    directories: Vec<usize>,
    /// Each server after its last step.
    pub(crate) views: Vec<ServerView>,
    /// Situations that have occurred. They are counted at the end of the run.
    pub(crate) situations: Vec<Situation>,
}

impl History {
    pub(crate) fn new(servers: usize) -> Self {
        History {
            disks: vec![DiskRecord::default(); servers],
            directories: (0..servers).collect(),
            views: vec![ServerView::default(); servers],
            ..History::default()
        }
    }

    /// The record of a server's present data directory.
    pub(crate) fn disk(&self, server: usize) -> &DiskRecord {
        &self.disks[self.directories[server]]
    }

    pub(crate) fn disk_mut(&mut self, server: usize) -> &mut DiskRecord {
        &mut self.disks[self.directories[server]]
    }

    pub(crate) fn disk_of(&self, member: &Member) -> Option<&DiskRecord> {
        self.membership.directory(member.incarnation).map(|directory| &self.disks[directory])
    }

    pub(crate) fn directory_of(&self, server: usize) -> Option<usize> {
        self.directories.get(server).copied()
    }

    /// Links the incarnation to the server's data directory.
    pub(crate) fn inhabits(&mut self, server: usize, incarnation: Incarnation) {
        self.membership.directories.insert(incarnation, self.directories[server]);
    }

    pub(crate) fn id_at(&self, server: usize, raft: &Raft, index: Index) -> Option<EntryId> {
        let issued = || self.disk(server).issued.at(index).map(|(term, _)| EntryId::new(term, index));
        raft.entry(index).map(|entry| entry.id).or_else(issued)
    }

    /// Returns the entry that a server has written at this index.
    pub(crate) fn logged(&self, server: usize, index: Index) -> Option<&Entry> {
        let (term, _) = self.disk(server).issued.at(index)?;
        self.known.find(EntryId::new(term, index)).map(|(_, entry)| entry)
    }

    /// Whether a quorum has stored the entry. Learners don't count.
    pub(crate) fn is_durable(&self, configuration: &Configuration, index: Index, chain: Chain) -> bool {
        let has_it = |disk: &DiskRecord| disk.answers_for(index, chain);
        has_quorum(configuration, |member| self.disk_of(member).is_some_and(has_it))
    }

    /// Whether a server has all data that it has acknowledged, as far as known, and may vote.
    pub(crate) fn is_sound(&self, server: usize) -> bool {
        let disk = self.disk(server);
        !disk.harmed && disk.repair_until.is_none()
    }

    /// Whether no data on a server's disk was ever acknowledged.
    pub(crate) fn owes_nothing(&self, server: usize) -> bool {
        let disk = self.disk(server);
        let log = disk.durable.last().max(disk.snapshot);
        log == EntryId::ZERO && disk.durable_hard_state == HardState::default()
    }

    /// Whether a server is repairing its log because it has lost data.
    pub(crate) fn is_repairing(&self, server: usize) -> bool {
        self.disk(server).repair_until.is_some()
    }

    /// Data on a server's disk is corrupt.
    pub(crate) fn harmed(&mut self, server: usize) {
        self.disks[self.directories[server]].harmed = true;
    }

    /// A server's directory was emptied. From now on it is a new server.
    pub(crate) fn wiped(&mut self, server: usize) {
        self.membership.wiped(self.directories[server]);
        self.directories[server] = self.disks.len();
        self.disks.push(DiskRecord::default());
    }

    /// Adds a requested write to the record of a server's disk.
    pub(crate) fn add_write(&mut self, server: usize, token: u64, batch: &WriteBatch) -> Check {
        let disk = &mut self.disks[self.directories[server]];
        let truncated = disk.issue(token, batch, &mut self.known, &self.ledger)?;
        if truncated > 0 {
            self.situations.push(Situation::SuffixTruncated);
        }
        Ok(())
    }

    /// A server was elected. Counts it if its first uncommitted entry is of an earlier term, and on a quorum.
    pub(crate) fn count_old_entry(&mut self, server: usize, raft: &Raft) {
        let next = self.ledger.last().next();
        if let Some((term, chain)) = self.disk(server).issued.at(next)
            && term < raft.term()
            && self.is_durable(raft.configuration(), next, chain)
        {
            self.situations.push(Situation::OldTermOnMajority);
        }
    }
}
