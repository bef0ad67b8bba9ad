//! Works out what each byte in a data directory means, and what effect flipping one of its bits must have.
//!
//! This parser shares no code with the storage that wrote the files. It accepts a directory only if every
//! meaningful byte is correct, so parsing a directory also checks the server that wrote it.

use std::ops::Range;

use super::log::{self, Contents, LogFile};
use super::snapshots::{self, SnapshotFile};
use crate::copy::Files;

/// Length of every header.
pub(super) const HEADER: usize = 64;
/// Length of each of the two slots in the file `mark`.
const SLOT: usize = 512;

/// The meaning of a byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    ManifestHeader,
    ManifestPayload,
    SegmentHeader,
    RecordHeader,
    Payload,
    TrailerHeader,
    TrailerCount,
    SnapshotHeader,
    SnapshotData,
    SnapshotDescription,
    /// A byte of a snapshot that is older than the newest one.
    OlderSnapshot,
    /// The newer of the two marks. It records how far the log was synced, which a start does not need if the
    /// log is intact.
    NewerMark,
    OlderMark,
    /// Zeros between a payload and the next record.
    Alignment,
    /// A byte behind the contents of a file.
    Unused,
    /// A byte of a segment that is prepared, spare or in reserve.
    UnusedSegment,
}

impl Class {
    /// Whether the byte has a meaning. A flip of any other byte can't be detected.
    pub(super) fn means_something(self) -> bool {
        !matches!(self, Class::Alignment | Class::Unused | Class::UnusedSegment)
    }
}

/// The effect that a flipped bit must have on the start of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    /// None: the byte has no meaning, or a start does not need it.
    None,
    /// The server reports the corruption, and has the data elsewhere: in another copy, in an older snapshot and
    /// the log, or in a newer snapshot.
    Mended,
    /// The server reports the corruption, and does not vote until the leader has replaced the data.
    NeedsRepair,
}

/// Position of a log record, compared with the snapshot from which a start begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    Before,
    Behind,
    /// In the last batch of the log.
    Last,
    /// Not in the log.
    Neither,
}

/// Adjacent bytes with the same meaning.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) file: String,
    pub(super) bytes: Range<usize>,
    pub(super) class: Class,
    pub(super) side: Side,
    /// Index of the log record to which the bytes belong.
    pub(super) index: Option<u64>,
    pub(super) effect: Effect,
}

/// The contents of a data directory.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) parts: Vec<Part>,
    pub(super) log: Vec<LogFile>,
    /// Entries of the log after all truncations.
    pub(super) contents: Contents,
    /// In ascending order.
    pub(super) snapshots: Vec<SnapshotFile>,
    /// Files that the next start must report: a corrupt newest snapshot stays until a newer one replaces it.
    pub(super) known_damage: Vec<String>,
    /// Files with an earlier flip that a start does not need. They are not flipped again, since that could
    /// undo the corruption.
    pub(super) quiet_damage: Vec<String>,
}

impl Layout {
    /// Reads the directory of a stopped server.
    ///
    /// # Errors
    /// If the directory is corrupt.
    pub(super) fn of(image: &Files) -> Result<Layout, String> {
        let snapshots = snapshots::read(image)?;
        let log = log::read(image)?;
        let contents = log::contents(&log)?;
        let usable = snapshots.iter().rposition(|snapshot| snapshot.whole);
        let from = usable.map_or(0, |usable| usable + 1);
        let known_damage = snapshots[from..].iter().map(|snapshot| snapshot.name.clone()).collect();
        let older = snapshots[..usable.unwrap_or(0)].iter().filter(|snapshot| !snapshot.whole);
        let quiet_damage = older.map(|snapshot| snapshot.name.clone()).collect();
        let mut layout = Layout { parts: Vec::new(), log, contents, snapshots, known_damage, quiet_damage };
        ensure!(!layout.gap(0, usable), "the log does not reach back to a whole snapshot");
        let mut parts = Vec::new();
        layout.manifests(image, &mut parts)?;
        layout.mark(image, &mut parts);
        layout.of_snapshots(usable, &mut parts);
        layout.of_log(usable, &mut parts);
        for (name, bytes) in image.iter().filter(|(name, _)| name.ends_with(".seg")) {
            if layout.log.iter().all(|file| file.name != *name) {
                parts.push(part(name, 0..bytes.len(), Class::UnusedSegment, Effect::None));
            }
        }
        parts.retain(|part| !part.bytes.is_empty());
        Ok(Layout { parts, ..layout })
    }

    /// Returns the highest index in the log and the snapshots.
    pub(super) fn last(&self) -> u64 {
        self.contents.last().0.max(self.snapshots.last().map_or(0, |snapshot| snapshot.id.0))
    }

    /// Returns the number of intact records and snapshots.
    pub(super) fn held(&self) -> usize {
        let records: usize = self.log.iter().map(|file| file.records.len()).sum();
        records + self.snapshots.iter().filter(|snapshot| snapshot.whole).count()
    }

    /// Whether a start from the snapshot `usable` and from the log's files from `from` on would miss entries.
    /// The entries up to a newer, corrupt snapshot count too.
    fn gap(&self, from: usize, usable: Option<usize>) -> bool {
        // The whole log is valid, so a part of it is valid too.
        let Ok(contents) = log::contents(&self.log[from..]) else { return true };
        let start = usable.map_or((0, 0), |usable| self.snapshots[usable].id);
        let newest = self.snapshots.last().map_or((0, 0), |snapshot| snapshot.id);
        if newest.0 > start.0 {
            !(contents.holds(start) && contents.holds(newest))
        } else {
            !contents.holds(start) && contents.base.0 > start.0
        }
    }

    fn manifests(&self, image: &Files, parts: &mut Vec<Part>) -> Result<(), String> {
        let mut generations = Vec::new();
        for name in ["manifest-0", "manifest-1"] {
            let bytes = image.get(name).ok_or(format!("{name} is missing"))?;
            let header = header(bytes, 0, *b"ATOMIXMF").ok_or(format!("{name}: its header fails"))?;
            let end = HEADER + u32_at(header, 24) as usize;
            let payload = bytes.get(HEADER..end).ok_or(format!("{name} is too short"))?;
            ensure!(crc32c::crc32c(payload) == u32_at(header, 28), "{name}: its payload fails");
            generations.push(u64_at(header, 16));
            parts.push(part(name, 0..HEADER, Class::ManifestHeader, Effect::Mended));
            parts.push(part(name, HEADER..end, Class::ManifestPayload, Effect::Mended));
            parts.push(part(name, end..bytes.len(), Class::Unused, Effect::None));
        }
        ensure!(generations[0] == generations[1], "the manifests are of generations {generations:?}");
        Ok(())
    }

    fn mark(&mut self, image: &Files, parts: &mut Vec<Part>) {
        let Some(bytes) = image.get("mark") else { return };
        let batch = |at| header(bytes, at, *b"ATOMIXMK").map(|header| u64_at(header, 32));
        let newer = usize::from(batch(SLOT) > batch(0));
        for slot in [0, 1] {
            let class = if slot == newer { Class::NewerMark } else { Class::OlderMark };
            let at = slot * SLOT;
            let written = bytes.iter().skip(at).take(HEADER).any(|byte| *byte != 0);
            if written && batch(at).is_none() {
                self.quiet_damage.push("mark".into());
            } else {
                parts.push(part("mark", at..at + HEADER, class, Effect::None));
            }
            parts.push(part("mark", at + HEADER..at + SLOT, Class::Unused, Effect::None));
        }
    }

    fn of_snapshots(&self, usable: Option<usize>, parts: &mut Vec<Part>) {
        let Some(usable) = usable else { return };
        let SnapshotFile { name, length, size, .. } = &self.snapshots[usable];
        let older = &self.snapshots[..usable];
        for older in older.iter().filter(|older| older.whole) {
            parts.push(part(&older.name, 0..older.length, Class::OlderSnapshot, Effect::None));
        }
        let fallback = older.iter().rposition(|older| older.whole);
        let effect = if self.gap(0, fallback) { Effect::NeedsRepair } else { Effect::Mended };
        parts.push(part(name, 0..HEADER, Class::SnapshotHeader, effect));
        parts.push(part(name, HEADER..HEADER + size, Class::SnapshotData, effect));
        parts.push(part(name, HEADER + size..*length, Class::SnapshotDescription, effect));
    }

    fn of_log(&self, usable: Option<usize>, parts: &mut Vec<Part>) {
        let snapshot = usable.map_or(0, |usable| self.snapshots[usable].id.0);
        let side = |index| if index <= snapshot { Side::Before } else { Side::Behind };
        for (place, file) in self.log.iter().enumerate() {
            // A start drops the log up to the corruption if the snapshot covers that part.
            let covered = self.log.get(place + 1).is_some_and(|next| next.base.0 <= snapshot);
            let effect =
                if covered && !self.gap(place + 1, usable) { Effect::Mended } else { Effect::NeedsRepair };
            let batch = file.records.last().map(|record| record.batch);
            let part = |bytes, class, effect| part(&file.name, bytes, class, effect);
            parts.push(Part { side: side(file.base.0), ..part(0..HEADER, Class::SegmentHeader, effect) });
            for record in &file.records {
                let last = place + 1 == self.log.len() && Some(record.batch) == batch;
                let side = if last { Side::Last } else { side(record.id.0) };
                let index = Some(record.id.0);
                let (header, payload) = if record.is_trailer() {
                    (Class::TrailerHeader, Class::TrailerCount)
                } else {
                    (Class::RecordHeader, Class::Payload)
                };
                let begin = record.at + HEADER;
                let end = record.at + HEADER + record.length;
                parts.push(Part { side, index, ..part(record.at..begin, header, effect) });
                parts.push(Part { side, index, ..part(begin..end, payload, effect) });
                parts.push(Part { side, index, ..part(end..record.end(), Class::Alignment, Effect::None) });
            }
            parts.push(part(file.end()..file.length, Class::Unused, Effect::None));
        }
    }
}

pub(super) fn part(file: &str, bytes: Range<usize>, class: Class, effect: Effect) -> Part {
    Part { file: file.into(), bytes, class, side: Side::Neither, index: None, effect }
}

/// Returns the 64 bytes at an offset if they are a valid header with that magic.
pub(super) fn header(bytes: &[u8], at: usize, magic: [u8; 8]) -> Option<&[u8]> {
    let header = bytes.get(at..at + HEADER)?;
    let ours = header[..8] == magic && header[8..16] == [2, 0, 1, 0, 0, 0, 0, 0];
    (ours && u32_at(header, 60) == crc32c::crc32c(&header[..60])).then_some(header)
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    bytes[at..].first_chunk().map_or(0, |field| u32::from_le_bytes(*field))
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    bytes[at..].first_chunk().map_or(0, |field| u64::from_le_bytes(*field))
}

#[cfg(test)]
pub(super) mod tests {
    use atomix_protocol::peer::SnapshotMeta;
    use atomix_protocol::{
        ClusterTime, Configuration, Entry, EntryId, EntryKind, Identity, Incarnation, Index, Term, WriteBatch,
    };
    use atomix_storage::Storage as _;
    use atomix_storage_file::{FileOptions, FileStorage, FolderDisk};

    use super::*;

    fn id(term: u64, index: u64) -> EntryId {
        EntryId::new(Term(term), Index(index))
    }

    fn entry(term: u64, index: u64) -> Entry {
        let payload = vec![index as u8; 30 + index as usize].into();
        Entry { id: id(term, index), time: ClusterTime(index), kind: EntryKind::NoOp, payload }
    }

    fn batch(truncate_after: Option<EntryId>, entries: Vec<Entry>) -> WriteBatch {
        WriteBatch { truncate_after, entries, ..WriteBatch::default() }
    }

    fn publish(storage: &mut FileStorage, last: EntryId) {
        let mut writer = storage.snapshot_writer().expect("a writer");
        writer.begin(last).and_then(|()| writer.write(b"the state")).expect("written");
        let (size, checksum) = writer.written();
        let time = ClusterTime(7);
        let configuration = Configuration::default();
        let meta = SnapshotMeta { last, time, configuration, size, checksum };
        writer.finish(&meta).and_then(|()| storage.publish(&meta)).expect("published");
    }

    /// Several segments, a truncation, two snapshots.
    pub(in crate::faults::flips) fn written() -> Files {
        let folder = tempfile::tempdir().expect("a directory");
        let disk = FolderDisk::open(folder.path()).expect("opened");
        let mut storage =
            FileStorage::open(Box::new(disk), FileOptions { segment_bytes: 1 << 10 }).expect("opened");
        storage.recover(&mut |_| {}).expect("empty");
        let identity = Some(Identity { incarnation: Incarnation(9) });
        storage.write(&WriteBatch { identity, ..WriteBatch::default() }).expect("written");
        for index in 1..=12 {
            storage.write(&batch(None, vec![entry(1, index)])).expect("written");
        }
        storage.write(&batch(Some(id(1, 10)), vec![entry(2, 11), entry(2, 12)])).expect("written");
        publish(&mut storage, id(1, 4));
        publish(&mut storage, id(1, 9));
        storage.write(&batch(None, vec![entry(2, 13)])).expect("written");
        drop(storage);
        crate::copy::read(folder.path()).expect("read")
    }

    #[test]
    fn a_directory_is_understood_to_its_last_byte() {
        let image = written();
        let layout = Layout::of(&image).expect("whole");
        let entries: Vec<_> = layout.contents.entries.iter().map(|entry| entry.id).collect();
        let wanted: Vec<_> = (1..=13).map(|index| (index, if index > 10 { 2 } else { 1 })).collect();
        assert_eq!((entries, layout.last()), (wanted, 13));
        assert!(layout.log.len() > 2 && layout.snapshots.len() == 2, "{layout:?}");
        for (name, bytes) in image.iter().filter(|(name, _)| *name != "lock") {
            for at in 0..bytes.len() {
                let parts = layout.parts.iter().filter(|part| part.file == *name && part.bytes.contains(&at));
                assert_eq!(parts.count(), 1, "{name} at {at}");
            }
        }
        let sides = [Side::Before, Side::Behind, Side::Last];
        assert!(sides.iter().all(|side| layout.parts.iter().any(|part| part.side == *side)));
    }

    /// What is looked at decides something: a flip in it is seen here as well.
    #[test]
    fn no_flip_of_what_matters_is_overlooked() {
        let image = written();
        let layout = Layout::of(&image).expect("whole");
        for part in layout.parts.iter().filter(|part| part.effect != Effect::None) {
            for at in [part.bytes.start, part.bytes.end - 1] {
                let mut flipped = image.clone();
                let byte = flipped.get_mut(&part.file).and_then(|bytes| bytes.get_mut(at));
                *byte.expect("there") ^= 0x10;
                let found = Layout::of(&flipped);
                let seen = found.is_err_and(|words| !words.is_empty());
                let newest = part.file.ends_with(".snap");
                // A lost head or end of the newest segment looks like a shorter log.
                let newest_segment = layout.log.last().is_some_and(|file| file.name == part.file);
                assert!(seen || newest || newest_segment, "{part:?} at {at}");
            }
        }
    }
}
