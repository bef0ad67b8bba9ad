//! A simulated disk that carries out the engine's storage requests and provides the data that a server
//! recovers after a restart.

use std::collections::BTreeMap;

use atomix_engine::{Input, Output, Reading, Recovered, RecoveredLog, SpaceTask};
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Configuration, Entry, EntryId, HardState, Identity, Index, WriteBatch};
use atomix_raft::ChunkOutcome;
use bytes::Bytes;

/// A description of corruption, as a storage writes it.
pub(crate) const DAMAGE: &str = "log segment 3 at 4096: a payload that does not verify";

#[derive(Clone, Default)]
pub(crate) struct Disk {
    pub(crate) identity: Option<Identity>,
    pub(crate) hard_state: HardState,
    pub(crate) configuration: Option<Configuration>,
    pub(crate) entries: Vec<Entry>,
    pub(crate) snapshot: Option<(SnapshotMeta, Bytes)>,
    pub(crate) repair_until: Option<Index>,
    /// Corruption that the next start finds.
    pub(crate) damage: Vec<String>,
    /// Largest own snapshot that has room.
    pub(crate) snapshot_room: Option<usize>,
    pub(crate) space_tasks: Vec<SpaceTask>,
    /// How often the server has returned its free memory.
    pub(crate) memory_releases: u32,
    /// An entry that can't be read.
    pub(crate) bad_entry: Option<Index>,
    /// Whether the published snapshot can't be read.
    pub(crate) has_bad_snapshot: bool,
    /// How many further snapshots are corrupt as soon as they are published.
    pub(crate) spoils: u32,
    /// Whether the disk reports a copy, which it does until the server acknowledges that.
    pub(crate) is_copy: bool,
    receiving: Vec<u8>,
    finished: BTreeMap<EntryId, (SnapshotMeta, Bytes)>,
}

impl Disk {
    pub(crate) fn recover(&self) -> Recovered {
        let after = self.snapshot.as_ref().map_or(EntryId::ZERO, |(meta, _)| meta.last);
        // All entries but the last stay on the disk, as those of a long log do.
        let mut log = RecoveredLog::new(0);
        self.entries
            .iter()
            .filter(|entry| entry.id.index > after.index)
            .for_each(|entry| log.push(entry.clone()));
        let (older, entries) = log.finish();
        Recovered {
            identity: self.identity,
            hard_state: self.hard_state,
            configuration: self.configuration.clone(),
            repair_until: self.repair_until,
            damage: self.damage.clone(),
            snapshot: self.snapshot.as_ref().map(|(meta, _)| meta.clone()),
            older,
            entries,
            may_be_a_copy: self.is_copy,
        }
    }

    /// Corrupts the log after its first `keep` entries.
    pub(crate) fn lose(&mut self, keep: usize) {
        self.repair_until = self.repair_until.max(self.entries.last().map(|entry| entry.id.index));
        self.entries.truncate(keep);
        self.damage = vec![DAMAGE.into()];
    }

    fn write(&mut self, batch: WriteBatch) {
        self.identity = batch.identity.or(self.identity);
        self.configuration = batch.configuration.or(self.configuration.take());
        self.repair_until = batch.abstention.unwrap_or(self.repair_until);
        self.hard_state = batch.hard_state.unwrap_or(self.hard_state);
        if let Some(after) = batch.truncate_after {
            let holds = after == EntryId::ZERO || self.entries.iter().any(|entry| entry.id == after);
            self.entries.retain(|entry| holds && entry.id.index <= after.index);
        }
        if let (Some(last), Some(first)) = (self.entries.last(), batch.entries.first()) {
            assert_eq!(last.id.index.next(), first.id.index, "entries follow each other");
        }
        self.entries.extend(batch.entries);
    }

    fn is_damaged(&self, reading: Reading) -> bool {
        let bad_entry = self.bad_entry.filter(|bad| self.entries.iter().any(|entry| entry.id.index == *bad));
        match reading {
            Reading::Entries { from, .. } => Some(from) <= bad_entry,
            Reading::Scrub => bad_entry.is_some() || self.has_bad_snapshot,
            _ => self.has_bad_snapshot,
        }
    }

    /// Does what the engine has asked, and returns the answers.
    pub(crate) fn carry_out(&mut self, output: Output) -> Vec<Input> {
        match output.reading().filter(|reading| self.is_damaged(*reading)) {
            Some(reading) => vec![Input::Corrupt(reading, DAMAGE.into())],
            None => self.answer(output),
        }
    }

    fn read(&self, last: EntryId, offset: u64, bytes: usize) -> Option<Bytes> {
        let (_, whole) = self.snapshot.as_ref().filter(|(here, _)| here.last == last)?;
        let start = usize::try_from(offset).expect("small").min(whole.len());
        Some(whole.slice(start..whole.len().min(start + bytes)))
    }

    fn answer(&mut self, output: Output) -> Vec<Input> {
        match output {
            Output::Write(token, batch) => {
                self.write(batch);
                vec![Input::Written(token)]
            }
            Output::Fetch { to, from, through, .. } => {
                let wanted = self.entries.iter().filter(|e| e.id.index >= from && e.id.index <= through);
                let entries: Vec<Entry> = wanted.cloned().collect();
                let found = entries.first().is_some_and(|entry| entry.id.index == from);
                vec![Input::Fetched { to, from, entries: found.then_some(entries) }]
            }
            Output::TakeSnapshot(meta, source) => {
                let (meta, bytes) = encode(meta, source);
                if self.snapshot_room.is_some_and(|room| bytes.len() > room) {
                    return vec![Input::SnapshotDiskFull(meta.last)];
                }
                self.finished.insert(meta.last, (meta.clone(), bytes));
                vec![Input::SnapshotTaken(meta)]
            }
            Output::Publish(meta) => {
                self.snapshot = Some(self.finished.remove(&meta.last).expect("a finished snapshot"));
                self.has_bad_snapshot = self.spoils > 0;
                self.spoils = self.spoils.saturating_sub(1);
                vec![Input::Published(meta.last)]
            }
            Output::Checksums(work) => vec![Input::Checksums(work())],
            Output::Compact(through) => {
                self.entries.retain(|entry| entry.id.index > through);
                Vec::new()
            }
            Output::ReadChunk { to, meta, offset, bytes } => {
                let last = meta.last;
                vec![Input::ChunkRead { to, last, offset, data: self.read(last, offset, bytes) }]
            }
            Output::WriteChunk { meta, offset, data, done } => {
                let outcome = self.receive(&meta, offset, &data, done);
                vec![Input::ChunkWritten { last: meta.last, outcome }]
            }
            Output::LoadSnapshot(meta) => {
                let (_, bytes) = self.snapshot.as_ref().expect("published");
                vec![Input::SnapshotLoaded(meta.last, bytes.clone())]
            }
            Output::Restore(meta, restoring) => {
                let (_, bytes) = self.snapshot.as_ref().expect("published");
                vec![Input::Restored(meta.last, restoring.read(&mut &bytes[..], meta.size))]
            }
            Output::ReadBackup { link, last, offset, bytes } => {
                vec![Input::BackupRead { link, offset, data: self.read(last, offset, bytes) }]
            }
            Output::Scrub(_) => vec![Input::Scrubbed(0)],
            Output::FinishRepair => vec![Input::RepairFinished(true)],
            Output::Probe => vec![Input::Probed(true)],
            Output::Measure(measurement) => vec![Input::Measured(measurement.run())],
            Output::EncodeBackup(meta, source) => vec![Input::BackupEncoded(Some(encode(meta, source)))],
            Output::Space(task) => {
                self.space_tasks.push(task);
                Vec::new()
            }
            Output::ReleaseMemory => {
                self.memory_releases += 1;
                Vec::new()
            }
            Output::AcknowledgeCopy => {
                self.is_copy = false;
                Vec::new()
            }
            Output::BeginRepair | Output::Retire(_) => Vec::new(),
            other => panic!("not for the disk: {other:?}"),
        }
    }

    fn receive(&mut self, meta: &SnapshotMeta, offset: u64, data: &[u8], done: bool) -> ChunkOutcome {
        if offset == 0 {
            self.receiving.clear();
        }
        assert_eq!(offset, self.receiving.len() as u64, "chunks follow each other");
        self.receiving.extend_from_slice(data);
        if !done {
            return ChunkOutcome::Next(self.receiving.len() as u64);
        }
        let bytes = std::mem::take(&mut self.receiving);
        if meta.size != bytes.len() as u64 || meta.checksum != checksum(&bytes) {
            return ChunkOutcome::Bad;
        }
        self.finished.insert(meta.last, (meta.clone(), bytes.into()));
        ChunkOutcome::Whole
    }
}

pub(crate) fn checksum(bytes: &[u8]) -> u32 {
    bytes.iter().fold(1, |sum: u32, byte| sum.wrapping_mul(31).wrapping_add(u32::from(*byte)))
}

fn encode(meta: SnapshotMeta, mut source: Box<dyn atomix_session::SnapshotSource>) -> (SnapshotMeta, Bytes) {
    let mut bytes = Vec::new();
    source.write_to(&mut bytes).expect("memory");
    (SnapshotMeta { size: bytes.len() as u64, checksum: checksum(&bytes), ..meta }, bytes.into())
}
