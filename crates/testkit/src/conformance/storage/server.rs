//! Helpers that use a storage backend as a server would, and that generate entries and snapshots for the
//! tests.

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{
    ClusterTime, Configuration, Entry, EntryId, EntryKind, HardState, Identity, Incarnation, Index, Term,
    WriteBatch,
};
use atomix_storage::{Recovered, SnapshotWriter, Storage, StorageError, StorageReader};

/// A function that opens the same server's data each time it is called, as a restarting server would.
///
/// Before each call, the tests drop the storage from the previous call, along with its readers and writers.
pub type Place = Box<dyn FnMut() -> Box<dyn Storage>>;

/// A storage under test, along with what it recovered the last time it was opened.
pub(super) struct Server {
    pub(super) place: Place,
    pub(super) storage: Option<Box<dyn Storage>>,
    pub(super) recovered: Recovered,
    pub(super) entries: Vec<Entry>,
}

impl Server {
    pub(super) fn start(place: Place) -> Server {
        let mut server =
            Server { place, storage: None, recovered: Recovered::default(), entries: Vec::new() };
        server.restart();
        server
    }

    pub(super) fn stop(&mut self) {
        self.storage = None;
    }

    pub(super) fn restart(&mut self) {
        self.stop();
        let mut storage = (self.place)();
        self.entries.clear();
        let entries = &mut self.entries;
        self.recovered = storage.recover(&mut |entry| entries.push(entry)).expect("recovers");
        assert_eq!(self.recovered.damage, Vec::<String>::new(), "all is well");
        self.storage = Some(storage);
    }

    pub(super) fn storage(&mut self) -> &mut dyn Storage {
        &mut **self.storage.as_mut().expect("started")
    }

    pub(super) fn write(&mut self, batch: WriteBatch) {
        self.storage().write(&batch).expect("writes");
    }

    pub(super) fn append(&mut self, entries: impl IntoIterator<Item = Entry>) {
        self.write(WriteBatch { entries: entries.into_iter().collect(), ..WriteBatch::default() });
    }

    /// Writes the server's identity, which is the first thing that a real server stores.
    pub(super) fn identify(&mut self) {
        self.write(WriteBatch { identity: Some(identity()), ..WriteBatch::default() });
    }

    /// Writes the identity, and then the entries `1..=last` in term 1.
    pub(super) fn begin_log(&mut self, last: u64) {
        self.identify();
        self.append(entries(1, 1..=last));
    }

    /// Replaces all entries after `kept` with `entries`, in a single batch.
    pub(super) fn replace(&mut self, kept: EntryId, entries: impl Into<Vec<Entry>>) {
        let entries = entries.into();
        self.write(WriteBatch { truncate_after: Some(kept), entries, ..WriteBatch::default() });
    }

    pub(super) fn read(&mut self, from: u64, through: u64) -> Result<Option<Vec<Entry>>, StorageError> {
        self.reader().entries(Index(from), Index(through), u64::MAX)
    }

    pub(super) fn compact(&mut self, through: u64) {
        self.storage().compact(Index(through)).expect("compacts");
    }

    /// Asserts that the storage rejects an attempt to publish this snapshot.
    pub(super) fn refuses(&mut self, meta: &SnapshotMeta, why: &str) {
        let refused = self.storage().publish(meta);
        assert!(matches!(refused, Err(StorageError::BadSnapshot(_))), "{why}: {meta:?}: {refused:?}");
    }

    pub(super) fn snapshot(&mut self, last: EntryId, data: &[u8]) -> SnapshotMeta {
        let mut writer = self.writer();
        let meta = finish_snapshot(&mut *writer, last, data);
        self.storage().publish(&meta).expect("publishes");
        meta
    }

    pub(super) fn writer(&mut self) -> Box<dyn SnapshotWriter> {
        self.storage().snapshot_writer().expect("a snapshot writer")
    }

    pub(super) fn reader(&mut self) -> Box<dyn StorageReader> {
        self.storage().reader().expect("a reader")
    }

    /// Asserts that a restart recovers exactly `entries`. Restarts twice, to check that recovery itself
    /// doesn't change the log.
    pub(super) fn finds(&mut self, entries: &[Entry]) {
        for _ in 0..2 {
            self.restart();
            assert_eq!(self.entries, entries);
        }
    }
}

pub(super) fn identity() -> Identity {
    Identity { incarnation: Incarnation(0xA70_0001) }
}

pub(super) fn configuration(index: u64) -> Configuration {
    Configuration { index: Index(index), next_server_id: index + 4, ..Configuration::default() }
}

/// Returns a batch for an empty storage that sets every field except `truncate_after`. The batch contains
/// three entries from the term of `hard_state`.
pub(super) fn whole_batch(hard_state: HardState) -> WriteBatch {
    WriteBatch {
        identity: Some(identity()),
        configuration: Some(configuration(1)),
        abstention: Some(Some(Index(9))),
        hard_state: Some(hard_state),
        entries: entries(hard_state.term.0, 1..=3),
        ..WriteBatch::default()
    }
}

pub(super) fn id(term: u64, index: u64) -> EntryId {
    EntryId::new(Term(term), Index(index))
}

/// Returns an entry whose payload and payload length depend on its term and index.
pub(super) fn entry(term: u64, index: u64) -> Entry {
    let kind = if index % 7 == 1 { EntryKind::NoOp } else { EntryKind::Session };
    let length = if kind == EntryKind::NoOp { 0 } else { (index * 37 + term * 11) % 300 };
    let seed = term * 31 + index;
    let payload = (0..length).map(|at| (seed + at) as u8).collect();
    Entry { id: id(term, index), time: ClusterTime(index * 10), kind, payload }
}

pub(super) fn entries(term: u64, indexes: impl IntoIterator<Item = u64>) -> Vec<Entry> {
    indexes.into_iter().map(|at| entry(term, at)).collect()
}

/// Returns the metadata of a snapshot that ends at `last` and contains `data`.
pub(super) fn describe(last: EntryId, data: &[u8]) -> SnapshotMeta {
    SnapshotMeta {
        last,
        time: ClusterTime(last.index.0 * 10),
        configuration: configuration(1),
        size: data.len() as u64,
        checksum: crc32c::crc32c(data),
    }
}

/// Writes a complete snapshot and returns its metadata, but doesn't publish it.
pub(super) fn finish_snapshot(writer: &mut dyn SnapshotWriter, last: EntryId, data: &[u8]) -> SnapshotMeta {
    writer.begin(last).expect("begins");
    let mut so_far = Vec::new();
    for piece in data.chunks(1_000) {
        writer.write(piece).expect("takes bytes");
        so_far.extend_from_slice(piece);
        assert_eq!(writer.written(), (so_far.len() as u64, crc32c::crc32c(&so_far)));
    }
    let meta = describe(last, data);
    writer.finish(&meta).expect("finishes");
    meta
}

/// Reads a whole snapshot in chunks of at most `most` bytes, and asserts that it equals `data`.
pub(super) fn check_snapshot(reader: &mut dyn StorageReader, last: EntryId, data: &[u8], most: usize) {
    let mut found = Vec::new();
    while found.len() < data.len() {
        let piece = reader.snapshot(last, found.len() as u64, most).expect("reads").expect("is there");
        assert!(!piece.is_empty() && piece.len() <= most);
        found.extend_from_slice(&piece);
    }
    assert!(found == data, "the snapshot of {} bytes has changed", data.len());
}
