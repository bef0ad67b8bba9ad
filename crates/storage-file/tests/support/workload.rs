//! Storage workloads, and a model of the data that the storage must contain after each step.

use std::ops::RangeInclusive;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{
    Address, ClusterTime, Configuration, Entry, EntryId, EntryKind, HardState, Identity, Incarnation, Index,
    Member, MemberKind, ServerId, Term, WriteBatch,
};
use atomix_storage::{Recovered, Storage, StorageError};
use bytes::Bytes;

use super::{CrashDisk, Image, OpenStorage, Operation, open};

/// Default length of a segment. Most workloads need several segments.
pub(crate) const SEGMENT: u64 = 1_024;

/// One call, or a few that belong together.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    Write(WriteBatch),
    /// Writes and publishes a snapshot.
    Publish(EntryId),
    Compact(Index),
    PrepareReclaim,
    Reclaim,
}

pub(crate) fn term(term: u64) -> Term {
    Term(term)
}

pub(crate) fn index(index: u64) -> Index {
    Index(index)
}

pub(crate) fn id(term: Term, index: Index) -> EntryId {
    EntryId::new(term, index)
}

/// Returns an entry whose payload has this length and identifies the entry.
pub(crate) fn entry(term: Term, index: Index, length: usize) -> Entry {
    let payload: Vec<u8> = (0..length).map(|at| (term.0 * 31 + index.0 + at as u64) as u8 | 1).collect();
    let kind = if length == 0 { EntryKind::NoOp } else { EntryKind::Session };
    Entry { id: id(term, index), time: ClusterTime(index.0), kind, payload: Bytes::from(payload) }
}

pub(crate) fn entries(of: u64, indexes: RangeInclusive<u64>, length: usize) -> Vec<Entry> {
    indexes.map(|at| entry(term(of), index(at), length)).collect()
}

pub(crate) fn identify() -> Step {
    let identity = Some(Identity { incarnation: Incarnation(0xBEEF) });
    Step::Write(WriteBatch { identity, ..WriteBatch::default() })
}

pub(crate) fn vote(term: Term) -> Step {
    let hard_state = Some(HardState { term, voted_for: Some(ServerId(1)) });
    Step::Write(WriteBatch { hard_state, ..WriteBatch::default() })
}

pub(crate) fn configure(index: Index) -> Step {
    let configuration = Some(Configuration { index, ..Configuration::default() });
    Step::Write(WriteBatch { configuration, ..WriteBatch::default() })
}

/// Returns a large configuration: each member needs about 200 bytes.
pub(crate) fn populate(index: Index, members: u64) -> Step {
    let member = |id: u64| Member {
        id: ServerId(id),
        incarnation: Incarnation(u128::from(id) << 70 | u128::from(index.0)),
        peer_address: Address::new(format!("{id}.{:p>80}:8700", index.0)),
        client_address: Address::new(format!("{id}.{:c>80}:8700", index.0)),
        kind: MemberKind::Voter,
        priority: 0,
    };
    let configuration = Some(Configuration {
        index,
        members: (1..=members).map(member).collect(),
        next_server_id: members + 1,
        ..Configuration::default()
    });
    Step::Write(WriteBatch { configuration, ..WriteBatch::default() })
}

pub(crate) fn repair_until(until: Option<Index>) -> Step {
    Step::Write(WriteBatch { abstention: Some(until), ..WriteBatch::default() })
}

pub(crate) fn append(entries: Vec<Entry>) -> Step {
    Step::Write(WriteBatch { entries, ..WriteBatch::default() })
}

pub(crate) fn replace(after: EntryId, entries: Vec<Entry>) -> Step {
    Step::Write(WriteBatch { truncate_after: Some(after), entries, ..WriteBatch::default() })
}

/// Entries 1 to 10 in several segments. The fourth entry was replaced.
pub(crate) fn log() -> Vec<Step> {
    vec![
        identify(),
        append(entries(1, 1..=4, 61)),
        configure(index(0)),
        vote(term(1)),
        replace(id(term(1), index(3)), entries(2, 4..=6, 100)),
        append(entries(2, 7..=9, 120)),
        append(entries(2, 10..=10, 0)),
    ]
}

/// The data that must be found.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Model {
    pub(crate) recovered: Recovered,
    pub(crate) base: EntryId,
    pub(crate) log: Vec<Entry>,
}

pub(crate) fn snapshot_data(last: EntryId) -> Vec<u8> {
    (0..700 + last.index.0).map(|at| (at + last.index.0) as u8).collect()
}

pub(crate) fn describe(last: EntryId) -> SnapshotMeta {
    let data = snapshot_data(last);
    SnapshotMeta {
        last,
        time: ClusterTime(last.index.0),
        configuration: Configuration::default(),
        size: data.len() as u64,
        checksum: crc32c::crc32c(&data),
    }
}

impl Model {
    pub(crate) fn last(&self) -> EntryId {
        self.log.last().map_or(self.base, |entry| entry.id)
    }

    pub(crate) fn id_at(&self, index: Index) -> Option<EntryId> {
        let held = self.log.iter().map(|entry| entry.id).find(|id| id.index == index);
        held.or((index == self.base.index).then_some(self.base))
    }

    pub(crate) fn apply(&mut self, step: &Step) {
        match step {
            Step::Write(batch) => self.write(batch),
            Step::Publish(last) => self.recovered.snapshot = Some(describe(*last)),
            Step::Compact(_) | Step::PrepareReclaim | Step::Reclaim => {}
        }
    }

    /// Returns the states that a crash during a step may leave: the state before, prefixes of the step, and
    /// the state after it.
    pub(crate) fn prefixes(&self, step: &Step) -> Vec<Model> {
        let mut prefixes = vec![self.clone()];
        if let Step::Write(batch) = step {
            // The fields outside the log are written first, together. The part in the log is written together
            // too.
            let fields = WriteBatch { truncate_after: None, entries: Vec::new(), ..batch.clone() };
            prefixes.push(self.after(&Step::Write(fields)));
        }
        prefixes.push(self.after(step));
        prefixes.dedup();
        prefixes
    }

    /// Returns the state after a step.
    pub(crate) fn after(&self, step: &Step) -> Model {
        let mut after = self.clone();
        after.apply(step);
        after
    }

    fn write(&mut self, batch: &WriteBatch) {
        self.recovered.identity = batch.identity.or(self.recovered.identity);
        if let Some(configuration) = &batch.configuration {
            self.recovered.configuration = Some(configuration.clone());
        }
        self.recovered.abstention = batch.abstention.unwrap_or(self.recovered.abstention);
        self.recovered.hard_state = batch.hard_state.unwrap_or(self.recovered.hard_state);
        if let Some(id) = batch.truncate_after {
            if self.id_at(id.index) == Some(id) {
                self.log.retain(|entry| entry.id.index <= id.index);
            } else {
                (self.base, self.log) = (id, Vec::new());
            }
        }
        self.log.extend_from_slice(&batch.entries);
    }

    /// Returns the entries that recovery returns.
    pub(crate) fn handed_out(&self) -> Vec<Entry> {
        let start = self.recovered.snapshot.as_ref().map_or(EntryId::ZERO, |meta| meta.last);
        let joined = self.id_at(start.index) == Some(start);
        self.log.iter().filter(|entry| joined && entry.id.index > start.index).cloned().collect()
    }

    /// Applies the effect of recovery: entries that it does not return leave the log.
    pub(crate) fn restart(&mut self) {
        let start = self.recovered.snapshot.as_ref().map_or(EntryId::ZERO, |meta| meta.last);
        if self.id_at(start.index) != Some(start) {
            (self.base, self.log) = (start, Vec::new());
        }
    }

    pub(crate) fn is(&self, found: &OpenStorage) -> bool {
        let found_state = Recovered { damage: Vec::new(), ..found.recovered.clone() };
        self.recovered == found_state && self.handed_out() == found.entries
    }
}

pub(crate) fn run(storage: &mut dyn Storage, step: &Step) -> Result<(), StorageError> {
    match step {
        Step::Write(batch) => storage.write(batch),
        Step::Publish(last) => {
            write_snapshot(storage, *last)?;
            storage.publish(&describe(*last))
        }
        Step::Compact(through) => storage.compact(*through),
        Step::PrepareReclaim => storage.prepare_reclaim(),
        Step::Reclaim => storage.reclaim(),
    }
}

/// Writes a snapshot without publishing it.
pub(crate) fn write_snapshot(storage: &mut dyn Storage, last: EntryId) -> Result<(), StorageError> {
    let mut writer = storage.snapshot_writer()?;
    writer.begin(last)?;
    for piece in snapshot_data(last).chunks(600) {
        writer.write(piece)?;
    }
    writer.finish(&describe(last))
}

/// Returns a disk with an image, after some steps.
pub(crate) fn after(image: Image, steps: &[Step]) -> CrashDisk {
    let disk = CrashDisk::new(image);
    let mut opened = open(&disk, SEGMENT).unwrap();
    steps.iter().for_each(|step| run(&mut opened.storage, step).unwrap());
    disk
}

/// Returns the number of the last write that starts a segment.
pub(crate) fn last_begun(disk: &CrashDisk) -> usize {
    let begins =
        |done: &Operation| matches!(done, Operation::Write { bytes, .. } if bytes.starts_with(b"ATOMIXLG"));
    disk.operations().iter().rposition(begins).unwrap()
}
