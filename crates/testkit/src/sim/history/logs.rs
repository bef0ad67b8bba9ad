//! Records every log entry that was written, what each disk should contain, and which entries are committed.
//!
//! The committed log is called the *ledger*. A *chain* is a hash of an entry and all entries before it.

use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::{Configuration, Entry, EntryId, HardState, Identity, Index, Term, WriteBatch};

use crate::sim::checks::{Failure, log_matching};
use crate::sim::run::coverage::Situation;
use crate::sim::run::random::mix;

/// Hash of an entry and all entries before it.
pub(crate) type Chain = u64;

/// Returns the hash of the log up to `entry`. `before` is the hash of the log before it.
pub(crate) fn chain(before: Chain, entry: &Entry) -> Chain {
    let payload = u64::from(crc32c::crc32c(&entry.payload)) << 8 | entry.kind as u64;
    mix(mix(mix(before, entry.id.term.0), entry.id.index.0), mix(payload, entry.time.0))
}

/// A log with term and hash of each entry, beginning after `base`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogImage {
    /// The entry before the first one.
    pub(crate) base: EntryId,
    base_chain: Chain,
    entries: Vec<(Term, Chain)>,
}

impl LogImage {
    pub(crate) fn behind(base: EntryId, base_chain: Chain) -> Self {
        LogImage { base, base_chain, entries: Vec::new() }
    }

    pub(crate) fn last(&self) -> EntryId {
        let index = self.base.index.plus(self.entries.len() as u64);
        self.entries.last().map_or(self.base, |(term, _)| EntryId::new(*term, index))
    }

    /// Term and hash at an index.
    pub(crate) fn at(&self, index: Index) -> Option<(Term, Chain)> {
        if index == self.base.index {
            return Some((self.base.term, self.base_chain));
        }
        let offset = index.0.checked_sub(self.base.index.0 + 1)?;
        self.entries.get(usize::try_from(offset).ok()?).copied()
    }

    pub(crate) fn last_chain(&self) -> Chain {
        self.entries.last().map_or(self.base_chain, |(_, chain)| *chain)
    }

    pub(crate) fn push(&mut self, term: Term, chain: Chain) {
        self.entries.push((term, chain));
    }

    /// Truncates the log after this entry. Returns the number of removed entries. If the log lacks the entry,
    /// it begins anew after it with `base_chain`.
    pub(crate) fn truncate_after(&mut self, id: EntryId, base_chain: Chain) -> usize {
        let before = self.entries.len();
        if self.at(id.index).is_some_and(|(term, _)| term == id.term) {
            self.entries.truncate(id.index.since(self.base.index) as usize);
        } else {
            *self = LogImage::behind(id, base_chain);
        }
        before.saturating_sub(self.entries.len())
    }
}

/// A write to a disk.
#[derive(Clone, Debug)]
pub(crate) struct RequestedWrite {
    pub(crate) token: u64,
    pub(crate) batch: WriteBatch,
    /// The truncation and the entries of the batch, with their hashes.
    pub(crate) truncate_after: Option<(EntryId, Chain)>,
    pub(crate) entries: Vec<(Term, Chain)>,
}

impl RequestedWrite {
    /// Applies a part of the write: its truncation, and this number of entries.
    pub(crate) fn apply(&self, log: &mut LogImage, entries: usize) {
        if let Some((id, base_chain)) = self.truncate_after {
            log.truncate_after(id, base_chain);
        }
        log.entries.extend(self.entries.iter().take(entries));
    }
}

/// Every entry that any server has written.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownEntries(BTreeMap<EntryId, (Chain, Entry)>);

impl KnownEntries {
    /// Adds an entry. `before` is the hash of the log before it.
    ///
    /// # Errors
    /// If another entry has the same index and term, or the logs before them differ.
    pub(crate) fn add(&mut self, before: Chain, entry: &Entry) -> Result<Chain, Failure> {
        let chain = chain(before, entry);
        let (other, known) = self.0.entry(entry.id).or_insert_with(|| (chain, entry.clone()));
        log_matching::check_same_log((known, *other), (entry, chain))?;
        Ok(chain)
    }

    /// Returns the entry with this id.
    pub(crate) fn find(&self, id: EntryId) -> Option<&(Chain, Entry)> {
        self.0.get(&id)
    }
}

/// The committed log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ledger(Vec<CommittedEntry>);

/// One committed entry.
#[derive(Clone, Debug)]
pub(crate) struct CommittedEntry {
    pub(crate) entry: Entry,
    pub(crate) chain: Chain,
    /// Term of the first leader that knew the entry was committed.
    pub(crate) in_term: Term,
}

impl Ledger {
    pub(crate) fn last(&self) -> Index {
        Index(self.0.len() as u64)
    }

    pub(crate) fn last_chain(&self) -> Chain {
        self.0.last().map_or(0, |committed| committed.chain)
    }

    pub(crate) fn at(&self, index: Index) -> Option<&CommittedEntry> {
        self.0.get(usize::try_from(index.0.checked_sub(1)?).ok()?)
    }

    pub(crate) fn id_at(&self, index: Index) -> Option<EntryId> {
        self.at(index).map(|committed| committed.entry.id)
    }

    pub(crate) fn chain_at(&self, index: Index) -> Option<Chain> {
        if index == Index::ZERO { Some(0) } else { self.at(index).map(|committed| committed.chain) }
    }

    pub(crate) fn push(&mut self, committed: CommittedEntry) {
        self.0.push(committed);
    }

    /// The last entry that was committed in a term before `term`.
    pub(crate) fn last_before(&self, term: Term) -> Option<&CommittedEntry> {
        let count = self.0.partition_point(|committed| committed.in_term < term);
        self.0.get(count.checked_sub(1)?)
    }
}

/// Content of one disk, independent of the server's own records.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskRecord {
    /// The log after all requested writes.
    pub(crate) issued: LogImage,
    /// The durable log.
    pub(crate) durable: LogImage,
    pub(crate) durable_hard_state: HardState,
    /// Requested writes that may not be durable.
    pub(crate) in_flight: Vec<RequestedWrite>,
    /// Writes that the full disk has refused, without their entries. Parts of them may be stored until the
    /// next write completes.
    pub(crate) refused: Vec<RequestedWrite>,
    /// The newest published snapshot.
    pub(crate) snapshot: EntryId,
    pub(crate) durable_identity: Option<Identity>,
    pub(crate) durable_configuration: Option<Configuration>,
    /// The index through which the server must repair its log before it votes.
    pub(crate) repair_until: Option<Index>,
    /// Snapshot and log before each loss of data, while the server is repairing its log. Its copies still
    /// count, because it gives no votes.
    pub(crate) lost: Vec<(EntryId, LogImage)>,
    /// Whether data may be corrupted since the last start.
    pub(crate) harmed: bool,
    /// Whether any write was acknowledged. Before that, a full disk may have only one copy of the manifest.
    pub(crate) acknowledged: bool,
    /// Hash of each log end that this disk has had or may have had.
    pub(crate) ends: BTreeSet<Chain>,
    /// Whether the server got a snapshot from a leader during its repair.
    pub(crate) given_snapshot: bool,
}

impl DiskRecord {
    /// Adds a requested write. Returns the number of truncated entries.
    ///
    /// # Errors
    /// If the logs don't match, or the entries don't follow the log.
    pub(crate) fn issue(
        &mut self,
        token: u64,
        batch: &WriteBatch,
        known: &mut KnownEntries,
        ledger: &Ledger,
    ) -> Result<usize, Failure> {
        let truncate_after = batch.truncate_after.map(|id| (id, ledger.chain_at(id.index).unwrap_or(0)));
        let cut = truncate_after.map_or(0, |(id, base_chain)| self.issued.truncate_after(id, base_chain));
        let mut entries = Vec::with_capacity(batch.entries.len());
        for entry in &batch.entries {
            log_matching::check_follows(entry.id, self.issued.last())?;
            let chain = known.add(self.issued.last_chain(), entry)?;
            self.ends.insert(chain);
            self.issued.push(entry.id.term, chain);
            entries.push((entry.id.term, chain));
        }
        self.in_flight.push(RequestedWrite { token, batch: batch.clone(), truncate_after, entries });
        Ok(cut)
    }

    /// The oldest requested write is durable.
    ///
    /// # Panics
    /// If the write has another token.
    pub(crate) fn done(&mut self, token: u64) {
        let write = self.in_flight.remove(0);
        assert_eq!(write.token, token, "writes are done in the order in which they were asked for");
        write.apply(&mut self.durable, write.entries.len());
        self.durable_hard_state = write.batch.hard_state.unwrap_or(self.durable_hard_state);
        self.durable_identity = write.batch.identity.or(self.durable_identity);
        self.durable_configuration = write.batch.configuration.or(self.durable_configuration.take());
        self.repair_until = write.batch.abstention.unwrap_or(self.repair_until);
        self.refused.clear();
    }

    /// The disk had no room for the only requested write.
    ///
    /// # Panics
    /// If the write has another token.
    pub(crate) fn refused(&mut self, token: u64) {
        let write = self.in_flight.remove(0);
        assert!(write.token == token && self.in_flight.is_empty(), "one write is outstanding");
        self.refused.push(RequestedWrite { truncate_after: None, entries: Vec::new(), ..write });
        self.issued = self.durable.clone();
    }

    /// Values that were requested since the last durable write and may be stored.
    pub(crate) fn asked<T>(&self, what: impl Fn(&RequestedWrite) -> Option<T>) -> impl Iterator<Item = T> {
        self.refused.iter().chain(self.in_flight.first()).filter_map(what)
    }

    /// Whether the disk certainly has this committed entry, in the log or in a snapshot.
    pub(crate) fn holds(&self, index: Index, chain: Chain) -> bool {
        held(self.snapshot, &self.durable, index, chain)
    }

    /// Whether a copy of the entry counts for a quorum. It does even after a loss, while the server withholds
    /// its votes.
    pub(crate) fn answers_for(&self, index: Index, chain: Chain) -> bool {
        self.holds(index, chain) || self.lost.iter().any(|(snapshot, log)| held(*snapshot, log, index, chain))
    }

    /// Whether the disk was corrupted before the first acknowledgement.
    pub(crate) fn is_harmed_at_birth(&self) -> bool {
        self.harmed && !self.acknowledged
    }

    /// The server has recovered all lost data. Returns the situations.
    pub(crate) fn repaired(&mut self) -> [Situation; 2] {
        self.lost.clear();
        let by_snapshot = std::mem::take(&mut self.given_snapshot);
        let way = if by_snapshot { Situation::RepairedBySnapshot } else { Situation::RepairedByEntries };
        [Situation::RepairEnded, way]
    }
}

fn held(snapshot: EntryId, log: &LogImage, index: Index, chain: Chain) -> bool {
    snapshot.index >= index || log.base.index > index || log.at(index).is_some_and(|(_, held)| held == chain)
}
