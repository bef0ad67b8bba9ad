//! The scrub, which looks for corruption in a running server's files by reading them from the device in small
//! steps. A *pass* is one round through all of the files.
//!
//! The storage thread changes and deletes files concurrently. The scrub therefore verifies only durable data,
//! and ignores an error if the file was replaced or removed from the storage in the meantime.

use std::collections::VecDeque;
use std::sync::Arc;

use atomix_protocol::peer::SnapshotMeta;
use atomix_storage::StorageError;
use parking_lot::Mutex;

use crate::disk::{failed, is_missing};
use crate::format::{Decoded, HEADER, MARK_BYTES, SegmentHeader};
use crate::log::{Extent, Segments};
use crate::manifest::{self, Settled};
use crate::snapshot::{self, Published, SnapshotList, data_at};
use crate::window::{ReadFile, Window};
use crate::{Disk, names};

/// The maximum number of bytes to verify in one call to `Scrub::advance`. A call can exceed this limit to
/// finish a large record.
const READ_BYTES: u64 = 1 << 20;
/// The minimum number of bytes to read at a time from a log segment. Otherwise, verifying a large record
/// could take a very large number of small reads.
const MIN_WINDOW: u64 = 64 << 10;

/// Tracks the storage's files and the progress of the current pass (D11).
pub(crate) struct Scrub {
    settled: Settled,
    segments: Segments,
    snapshots: Arc<Mutex<SnapshotList>>,
    /// The files that the current pass still has to verify, as listed when it started. `None` between passes.
    pass: Option<VecDeque<Target>>,
}

/// A file to verify, and the scrub's position in it.
enum Target {
    Manifest(&'static str),
    Mark,
    /// A published snapshot. The position is `None` until its header and metadata are verified.
    Snapshot(Published, Option<SnapshotPosition>),
    /// A log segment. The position is `None` until its header is verified.
    Segment(u64, Option<SegmentPosition>),
}

struct SnapshotPosition {
    meta: SnapshotMeta,
    offset: u64,
    /// CRC of the data before `offset`.
    crc: u32,
}

struct SegmentPosition {
    seed: u32,
    /// Offset of the next record.
    offset: u64,
    /// The value of `chain` that the next record must have.
    chain: u32,
    /// The file offset up to which the scrub has read the unused space after the last record. Zero until the
    /// scrub reaches that space.
    unused: u64,
}

impl Target {
    fn name(&self) -> String {
        match self {
            Target::Manifest(name) => (*name).into(),
            Target::Mark => names::MARK.into(),
            Target::Snapshot((last, _), _) => names::snapshot(*last),
            Target::Segment(number, _) => names::segment(*number),
        }
    }
}

impl Scrub {
    pub(crate) fn new(settled: Settled, segments: Segments, snapshots: Arc<Mutex<SnapshotList>>) -> Scrub {
        Scrub { settled, segments, snapshots, pass: None }
    }

    /// See [`StorageReader::scrub`](atomix_storage::StorageReader::scrub).
    pub(crate) fn step(&mut self, disk: &mut dyn Disk, bytes: u64) -> Result<u64, StorageError> {
        let mut pass = self.pass.take().unwrap_or_else(|| self.all_files());
        let mut total = 0;
        while total < bytes.max(1)
            && let Some(target) = pass.front_mut()
        {
            let wanted = bytes.saturating_sub(total).clamp(1, READ_BYTES);
            let name = target.name();
            let mut read = |offset, buffer: &mut [u8]| match disk.read_uncached(&name, offset, buffer) {
                Err(error) if is_missing(&error) => Err(StorageError::Corrupt(format!("{name}: is missing"))),
                result => result.inspect(|read| total += *read as u64).map_err(failed("read", &name)),
            };
            if self.advance(target, &mut read, wanted)? {
                pass.pop_front();
            }
        }
        self.pass = (total > 0).then_some(pass);
        Ok(total)
    }

    fn all_files(&self) -> VecDeque<Target> {
        let mut files = VecDeque::from(names::MANIFESTS.map(Target::Manifest));
        let snapshots = self.snapshots.lock().published().to_vec();
        files.extend(snapshots.into_iter().rev().map(|snapshot| Target::Snapshot(snapshot, None)));
        files.extend(self.segments.lock().iter().map(|segment| Target::Segment(segment.number, None)));
        files.push_back(Target::Mark);
        files
    }

    /// Verifies roughly the next `bytes` bytes of a file, and returns whether the scrub is done with that
    /// file.
    fn advance(
        &self,
        target: &mut Target,
        read: &mut ReadFile<'_>,
        bytes: u64,
    ) -> Result<bool, StorageError> {
        match target {
            Target::Manifest(name) => {
                let Some(generation) = *self.settled.lock() else { return Ok(true) };
                let verified = manifest::verify(read, name, generation).map(|()| true);
                unless_gone(verified, || *self.settled.lock() != Some(generation))
            }
            // The sync mark only needs to be readable, because every batch overwrites it and recovery ignores
            // an invalid one. Reporting a missing file is left to `Storage::find_damage`, which knows whether
            // the file should exist.
            Target::Mark => match read(0, &mut [0; MARK_BYTES as usize]) {
                Ok(_) | Err(StorageError::Corrupt(_)) => Ok(true),
                Err(error) => Err(error),
            },
            Target::Snapshot(snapshot, position) => {
                let verified = verify_snapshot(read, snapshot, position, bytes);
                unless_gone(verified, || !self.snapshots.lock().has(snapshot))
            }
            Target::Segment(number, position) => {
                let Some(extent) = self.extent(*number) else { return Ok(true) };
                let verified = verify_segment(read, extent, position, bytes);
                unless_gone(verified, || self.extent(*number).is_none())
            }
        }
    }

    fn extent(&self, number: u64) -> Option<Extent> {
        self.segments.lock().iter().find(|segment| segment.number == number).copied()
    }
}

fn unless_gone(
    verified: Result<bool, StorageError>,
    is_gone: impl FnOnce() -> bool,
) -> Result<bool, StorageError> {
    verified.or_else(|error| if is_gone() { Ok(true) } else { Err(error) })
}

fn verify_snapshot(
    read: &mut ReadFile<'_>,
    (last, _): &Published,
    position: &mut Option<SnapshotPosition>,
    bytes: u64,
) -> Result<bool, StorageError> {
    let corrupt = || StorageError::Corrupt(format!("{}: is corrupt", names::snapshot(*last)));
    let Some(SnapshotPosition { meta, offset, crc }) = position else {
        match snapshot::describe(read, *last, None)? {
            Decoded::Valid(meta) => *position = Some(SnapshotPosition { meta, offset: 0, crc: 0 }),
            Decoded::Foreign => return Ok(true),
            Decoded::Invalid => return Err(corrupt()),
        }
        return Ok(false);
    };
    let mut data = vec![0; bytes.min(meta.size - *offset) as usize];
    let is_complete = read(data_at(*offset), &mut data)? == data.len();
    *offset += data.len() as u64;
    *crc = crc32c::crc32c_append(*crc, &data);
    let is_done = *offset == meta.size;
    if !is_complete || (is_done && *crc != meta.checksum) {
        return Err(corrupt());
    }
    Ok(is_done)
}

fn verify_segment(
    read: &mut ReadFile<'_>,
    extent: Extent,
    position: &mut Option<SegmentPosition>,
    bytes: u64,
) -> Result<bool, StorageError> {
    let corrupt = |at: u64, what: &str| {
        StorageError::Corrupt(format!("{} at {at}: {what}", names::segment(extent.number)))
    };
    let Some(SegmentPosition { seed, offset, chain, unused }) = position else {
        let mut header = [0; HEADER];
        read(0, &mut header)?;
        let seed = match SegmentHeader::decode(&header) {
            Decoded::Valid(header) if header.segment == extent.number => header.seed,
            _ => return Err(corrupt(0, "the header is corrupt")),
        };
        *position = Some(SegmentPosition { seed, offset: HEADER as u64, chain: seed, unused: 0 });
        return Ok(false);
    };
    if *offset < extent.end && *unused == 0 {
        let until = extent.end.min(*offset + bytes);
        let mut read = |_, offset, buffer: &mut [u8]| read(offset, buffer);
        let mut window =
            Window::new(&mut read, extent.number, (extent.end - *offset).min(bytes.max(MIN_WINDOW)));
        loop {
            let record = window.record(*offset, *seed)?.filter(|record| record.header.chain == *chain);
            let record = record.ok_or_else(|| corrupt(*offset, "a record is corrupt"))?;
            *offset = record.end;
            *chain = record.chain;
            if *offset >= until {
                return Ok(false);
            }
        }
    }
    // Recovery searches the unused end of a segment for records, so that part must be readable too.
    let from = (*unused).max(*offset);
    let mut data = vec![0; bytes.min(extent.length.saturating_sub(from)) as usize];
    if read(from, &mut data)? < data.len() {
        return Err(corrupt(from, "the file is too short"));
    }
    *unused = from + data.len() as u64;
    Ok(*unused >= extent.length)
}
