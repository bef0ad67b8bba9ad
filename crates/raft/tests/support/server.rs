//! One server of a [`Cluster`](super::Cluster), consisting of a Raft instance, a disk and a state machine.

use std::time::Duration;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Configuration, Entry, EntryId, EntryKind, HardState, Index, LocalTime, WriteBatch};
use atomix_raft::{ChunkOutcome, Input, Output, Raft, Recovered};
use atomix_storage::{MemoryStorage, Received, SnapshotWriter, Storage, receive};

pub(crate) struct Server {
    /// Speed of its clock, in percent of real time. Must be set before time passes.
    pub(crate) rate: u64,
    pub(crate) paused: bool,
    /// Whether the disk completes no write by itself.
    pub(super) hung: bool,
    /// Time of one sync. Term and vote need two.
    pub(crate) sync: Duration,
    /// Real time at which the incomplete write can end.
    pub(super) write_ends: Duration,
    pub(super) raft: Option<Raft>,
    pub(super) disk: MemoryStorage,
    writer: Box<dyn SnapshotWriter>,
    /// Last index of the newest snapshot on the disk.
    published: Index,
    /// The term and vote on the disk.
    pub(super) stored_vote: HardState,
    /// The incomplete write.
    pub(super) write: Option<(u64, WriteBatch)>,
    /// Content of the state machine: one command per line.
    pub(super) state: Vec<u8>,
    /// Indexes of committed configurations that Raft has reported since its start.
    pub(crate) followed: Vec<Index>,
    /// Entries that the disk has lost, while the server is repairing its log.
    pub(super) lost: Vec<EntryId>,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server").field("raft", &self.raft).field("write", &self.write).finish_non_exhaustive()
    }
}

impl Server {
    /// A stopped server whose disk has only this configuration.
    pub(super) fn new(configuration: Configuration) -> Self {
        let mut disk = MemoryStorage::new();
        disk.write(&WriteBatch { configuration: Some(configuration), ..WriteBatch::default() }).unwrap();
        let writer = disk.snapshot_writer().unwrap();
        Server {
            rate: 100,
            paused: false,
            hung: false,
            sync: Duration::ZERO,
            write_ends: Duration::ZERO,
            raft: None,
            disk,
            writer,
            published: Index::ZERO,
            stored_vote: HardState::default(),
            write: None,
            state: Vec::new(),
            followed: Vec::new(),
            lost: Vec::new(),
        }
    }

    pub(super) fn raft_mut(&mut self) -> &mut Raft {
        self.raft.as_mut().expect("the server is up")
    }

    /// Returns what its clock shows at this real time.
    pub(super) fn local(&self, now: Duration) -> LocalTime {
        LocalTime(now.as_micros() as u64 * self.rate / 100)
    }

    /// Returns the real time of its next deadline.
    pub(super) fn deadline(&self) -> Option<Duration> {
        let local = self.raft.as_ref().filter(|_| !self.paused)?.next_deadline()?;
        Some(Duration::from_micros((local.0 * 100).div_ceil(self.rate)))
    }

    /// Whether the disk works on a write.
    pub(crate) fn is_writing(&self) -> bool {
        self.write.is_some() && !self.hung && !self.paused
    }

    /// Returns the number of parts in the incomplete write. A crash can keep any prefix of them.
    pub(crate) fn write_parts(&self) -> usize {
        let Some((_, batch)) = &self.write else { return 0 };
        let fields = [
            batch.configuration.is_some(),
            batch.abstention.is_some(),
            batch.hard_state.is_some(),
            batch.truncate_after.is_some(),
        ];
        fields.into_iter().filter(|is_present| *is_present).count() + batch.entries.len()
    }

    /// Returns the configuration on the disk of a stopped server.
    pub(crate) fn stored_configuration(&mut self) -> Configuration {
        assert!(self.raft.is_none(), "the server is up");
        self.disk.recover(&mut drop).unwrap().configuration.unwrap()
    }

    /// Reads the disk, as a process does that starts.
    pub(super) fn recover(&mut self) -> Recovered {
        let mut entries = Vec::new();
        let found = self.disk.recover(&mut |entry| entries.push(entry)).unwrap();
        let atomix_storage::Recovered { hard_state, configuration, snapshot, abstention, .. } = found;
        self.followed.clear();
        self.state = snapshot.as_ref().map_or(Vec::new(), |meta| read_snapshot(&mut self.disk, meta.last));
        Recovered { hard_state, configuration: configuration.unwrap(), snapshot, entries, abstention }
    }

    /// Corrupts the log of a stopped server after the index `keep`. The storage then reports up to which index
    /// entries may be missing. Returns `false` if the log has no later entries.
    pub(crate) fn damage(&mut self, keep: Index) -> bool {
        assert!(self.raft.is_none(), "the server is up");
        let found = self.recover();
        let base = found.snapshot.map_or(EntryId::ZERO, |meta| meta.last);
        let held = found.entries.iter().map(|entry| entry.id);
        let (kept, lost): (Vec<_>, Vec<_>) = held.partition(|held| held.index <= keep);
        let Some(last) = lost.last() else { return false };
        let abstention = Some(found.abstention.max(Some(last.index)));
        let truncate_after = Some(kept.last().copied().unwrap_or(base));
        self.disk.write(&WriteBatch { abstention, truncate_after, ..WriteBatch::default() }).unwrap();
        self.lost.extend(lost);
        true
    }

    /// Whether the server has lost entries and does not vote until it has them again.
    pub(crate) fn is_damaged(&self) -> bool {
        !self.lost.is_empty()
    }

    pub(super) fn apply(&mut self, entries: &[Entry]) {
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Session) {
            if !self.state.is_empty() {
                self.state.push(b'\n');
            }
            self.state.extend_from_slice(&entry.payload);
        }
        self.raft_mut().applied(entries[entries.len() - 1].id.index);
    }

    /// Publishes a snapshot and compacts the log, if the state is newer than the last snapshot.
    pub(super) fn snapshot(&mut self) -> Option<SnapshotMeta> {
        let raft = self.raft.as_ref().filter(|raft| !raft.is_installing())?;
        let mut meta = Some(raft.snapshot_point()).filter(|meta| meta.last.index > raft.snapshot_index())?;
        self.writer.begin(meta.last).unwrap();
        self.writer.write(&self.state).unwrap();
        (meta.size, meta.checksum) = self.writer.written();
        self.writer.finish(&meta).unwrap();
        self.disk.publish(&meta).unwrap();
        self.published = meta.last.index;
        self.disk.compact(raft.compactable_index()).unwrap();
        Some(meta)
    }

    /// Carries out an output that the storage completes at once.
    pub(super) fn answer(&mut self, output: Output) -> Option<Input> {
        match output {
            Output::Fetch { to, from, through, bytes } => {
                let entries = self.disk.reader().unwrap().entries(from, through, bytes).unwrap();
                Some(Input::Fetched { to, from, entries })
            }
            Output::ReadChunk { to, meta, offset, bytes } => {
                let data = self.disk.reader().unwrap().snapshot(meta.last, offset, bytes).unwrap();
                Some(Input::ChunkRead { to, last: meta.last, offset, data })
            }
            Output::WriteChunk { meta, offset, data, done } => {
                let received = receive(self.writer.as_mut(), &meta, offset, &data, done);
                let outcome = match received.unwrap() {
                    Received::Next(next) => ChunkOutcome::Next(next),
                    Received::Whole => ChunkOutcome::Whole,
                    Received::Bad => ChunkOutcome::Bad,
                };
                Some(Input::ChunkWritten { last: meta.last, outcome })
            }
            Output::Install { meta } => {
                self.disk.publish(&meta).expect("the snapshot is finished");
                self.published = meta.last.index;
                self.state = read_snapshot(&mut self.disk, meta.last);
                Some(Input::Installed { last: meta.last })
            }
            _ => None,
        }
    }

    /// Whether a copy of the entry counts for a quorum. That is so if the disk has the entry. It is also so
    /// if the disk has lost it, while the server is repairing its log.
    pub(super) fn stands_for(&self, id: EntryId) -> bool {
        self.holds(id) || self.lost.contains(&id)
    }

    /// Whether the disk holds an entry, in its log or in a snapshot.
    pub(super) fn holds(&self, id: EntryId) -> bool {
        let entries = self.disk.clone().reader().unwrap().entries(id.index, id.index, 0).unwrap();
        id.index <= self.published || entries.is_some_and(|entries| entries[0].id == id)
    }
}

fn read_snapshot(disk: &mut MemoryStorage, last: EntryId) -> Vec<u8> {
    let data = disk.reader().unwrap().snapshot(last, 0, usize::MAX).unwrap();
    data.expect("the snapshot is published").to_vec()
}

/// Returns the first `kept` parts of a batch, in the order in which storages write them.
pub(super) fn prefix(mut batch: WriteBatch, kept: usize) -> WriteBatch {
    let mut left = kept;
    let mut keep = |present: bool| {
        let kept = left > 0;
        left = left.saturating_sub(usize::from(present));
        kept
    };
    batch.configuration = batch.configuration.take().filter(|_| keep(true));
    batch.abstention = batch.abstention.take().filter(|_| keep(true));
    batch.hard_state = batch.hard_state.take().filter(|_| keep(true));
    batch.truncate_after = batch.truncate_after.take().filter(|_| keep(true));
    batch.entries.truncate(left);
    batch
}
