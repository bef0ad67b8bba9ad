//! The manifest: all durable data of a server except its log and its state, in two copies.
//!
//! A change is written to the first copy and synced, then written to the second and synced. So a crash leaves
//! at least one copy intact. If one copy is corrupt, nothing is lost, because the other one contains every
//! acknowledged change.

use std::sync::Arc;

use atomix_protocol::{Configuration, EntryId, HardState, Identity, Index, WriteBatch, codec};
use atomix_storage::StorageError;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::Disk;
use crate::disk::{failed, failed_or_full, is_missing, replace};
use crate::format::{Decoded, HEADER, ManifestHeader};
use crate::names::{self, Listing};
use crate::window::ReadFile;

/// Initial length of a copy, so that it seldom needs new space.
const COPY_BYTES: u64 = 16 << 10;

/// The content of the manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    /// `None` only before the first write.
    pub(crate) identity: Option<Identity>,
    pub(crate) hard_state: HardState,
    pub(crate) configuration: Option<Configuration>,
    pub(crate) repair_until: Option<Index>,
    /// Newest segment of the log; zero without a log. It is written after the segment itself, so a missing
    /// segment means that it was lost.
    pub(crate) segment: u64,
    /// Last entry of the log when that segment started.
    pub(crate) segment_base: Index,
    /// Newest segment with a truncation, and the lowest index that any truncation in the log keeps. It is
    /// written before the truncation. So recovery can return entries up to this index as soon as it reads
    /// them.
    pub(crate) truncated: Option<(u64, Index)>,
    /// Newest published snapshot. It is written after the snapshot's file.
    pub(crate) snapshot: Option<EntryId>,
}

impl Manifest {
    /// Returns the manifest with the changes of a batch.
    pub(crate) fn with(&self, batch: &WriteBatch) -> Manifest {
        Manifest {
            identity: batch.identity.or(self.identity),
            hard_state: batch.hard_state.unwrap_or(self.hard_state),
            configuration: batch.configuration.clone().or_else(|| self.configuration.clone()),
            repair_until: batch.abstention.unwrap_or(self.repair_until),
            ..*self
        }
    }
}

/// A copy as recovery found it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Copy {
    Missing,
    /// The checksums do not match.
    Corrupt {
        /// Whether a valid header shows that the copy was written more than once. Then a complete copy
        /// existed before.
        again: bool,
    },
    /// The copy has the format of another version.
    Foreign,
    Whole(u64, Box<Manifest>),
}

/// Both copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Copies(pub(crate) [Copy; 2]);

impl Copies {
    /// Reads both copies.
    ///
    /// # Errors
    /// If the device refused.
    pub(crate) fn read(disk: &mut dyn Disk, listing: &Listing) -> Result<Copies, StorageError> {
        let mut copies = [Copy::Missing, Copy::Missing];
        for (copy, (name, length)) in copies.iter_mut().zip(names::MANIFESTS.iter().zip(listing.manifests)) {
            if let Some(length) = length {
                let mut from_file =
                    |at, buffer: &mut [u8]| disk.read_at(name, at, buffer).map_err(failed("read", name));
                *copy = read(&mut from_file, length)?;
            }
        }
        Ok(Copies(copies))
    }

    /// Returns the newer of the valid copies, with its generation.
    pub(crate) fn newest(&self) -> Option<(u64, &Manifest)> {
        let whole = self.0.iter().filter_map(|copy| match copy {
            Copy::Whole(generation, manifest) => Some((*generation, &**manifest)),
            _ => None,
        });
        whole.max_by_key(|(generation, _)| *generation)
    }

    /// Whether both copies are valid and equal.
    pub(crate) fn agree(&self) -> bool {
        matches!(&self.0, [Copy::Whole(one, _), Copy::Whole(other, _)] if one == other)
    }

    pub(crate) fn is_foreign(&self) -> bool {
        self.0.contains(&Copy::Foreign)
    }

    /// Whether the server can't have acknowledged anything yet. The second copy is created only after the
    /// first is complete and durable. On a full disk the first may be the only copy, and still change.
    pub(crate) fn was_never_complete(&self) -> bool {
        self.0[1] == Copy::Missing && matches!(self.0[0], Copy::Missing | Copy::Corrupt { again: false })
    }
}

/// Checks that a copy on the device has this generation.
///
/// # Errors
/// If it has not, or the device refused.
pub(crate) fn verify(read_file: &mut ReadFile<'_>, name: &str, generation: u64) -> Result<(), StorageError> {
    match read(read_file, u64::MAX)? {
        Copy::Whole(found, _) if found == generation => Ok(()),
        _ => Err(StorageError::Corrupt(format!("{name}: does not verify"))),
    }
}

/// Reads a copy that has at most `length` bytes.
fn read(read: &mut ReadFile<'_>, length: u64) -> Result<Copy, StorageError> {
    let mut header = [0; HEADER];
    if read(0, &mut header)? < HEADER {
        return Ok(Copy::Corrupt { again: false });
    }
    let header = match ManifestHeader::decode(&header) {
        Decoded::Valid(header) => header,
        Decoded::Foreign => return Ok(Copy::Foreign),
        Decoded::Invalid => return Ok(Copy::Corrupt { again: false }),
    };
    let corrupt = Copy::Corrupt { again: header.generation > 1 };
    if HEADER as u64 + u64::from(header.length) > length {
        return Ok(corrupt);
    }
    let mut payload = vec![0; header.length as usize];
    let got = read(HEADER as u64, &mut payload)?;
    if got < payload.len() || crc32c::crc32c(&payload) != header.payload_crc {
        return Ok(corrupt);
    }
    // The checksum matches, so another version wrote a payload of another format.
    let Ok(manifest) = codec::from_bytes(&payload) else { return Ok(Copy::Foreign) };
    Ok(Copy::Whole(header.generation, Box::new(manifest)))
}

/// The generation that both copies durably contain. `None` during a change, and while a change waits for
/// space.
pub(crate) type Settled = Arc<Mutex<Option<u64>>>;

/// The writer of the manifest.
#[derive(Debug)]
pub(crate) struct Manifests {
    current: Manifest,
    generation: u64,
    /// Which of the two files exist.
    exist: [bool; 2],
    /// Copy that is written first. Invariant: while it is being written, the other copy is valid.
    first: usize,
    /// Set if both copies durably contain `current`. The scrub reads it on another thread.
    pub(crate) settled: Settled,
    /// The copy that recovery used, its generation and its content. It is set until that copy is certainly on
    /// the disk: the process that wrote it may have ended before its sync.
    maybe_unsynced: Option<(usize, u64, Manifest)>,
}

impl Manifests {
    /// Continues with the copies that recovery found.
    pub(crate) fn resume(copies: &Copies) -> Manifests {
        let exist = [copies.0[0] != Copy::Missing, copies.0[1] != Copy::Missing];
        let Some((generation, manifest)) = copies.newest() else {
            let current = Manifest::default();
            let settled = Settled::default();
            return Manifests { current, generation: 0, exist, first: 0, settled, maybe_unsynced: None };
        };
        let newest = |copy: &Copy| matches!(copy, Copy::Whole(of, _) if *of == generation);
        // The copy that recovery has used is overwritten last.
        let first = usize::from(newest(&copies.0[0]));
        let maybe_unsynced = Some((1 - first, generation, manifest.clone()));
        let settled = Arc::new(Mutex::new(copies.agree().then_some(generation)));
        Manifests { current: manifest.clone(), generation, exist, first, settled, maybe_unsynced }
    }

    pub(crate) fn current(&self) -> &Manifest {
        &self.current
    }

    /// Writes a change to both copies, durably. Also writes unchanged content if it may not be durable yet.
    ///
    /// # Errors
    /// [`StorageError::Full`] if there was no space. Then one copy is valid, and has the old or the new
    /// content. Otherwise the device refused.
    pub(crate) fn store(&mut self, disk: &mut dyn Disk, manifest: Manifest) -> Result<(), StorageError> {
        if manifest == self.current && self.settled.lock().is_some() {
            return self.ensure_durable(disk);
        }
        *self.settled.lock() = None;
        self.write(disk, &manifest)?;
        *self.settled.lock() = Some(self.generation);
        self.current = manifest;
        Ok(())
    }

    /// Replaces each copy that is missing or corrupt.
    ///
    /// # Errors
    /// [`StorageError::Full`] if there was no space. Otherwise the device refused.
    pub(crate) fn repair(&mut self, disk: &mut dyn Disk) -> Result<(), StorageError> {
        self.store(disk, self.current.clone())?;
        for name in names::MANIFESTS {
            let mut from_device =
                |at, buffer: &mut [u8]| disk.read_uncached(name, at, buffer).map_err(failed("read", name));
            if verify(&mut from_device, name, self.generation).is_err() {
                replace(disk, name, COPY_BYTES, &encode(self.generation, &self.current))?;
            }
        }
        Ok(())
    }

    /// Makes two equal copies durable, unless that is certain. One of them may exist only in the system's
    /// cache, if the process that wrote it ended before or during its sync.
    ///
    /// Writes the same bytes again, because different content in both copies could leave only one valid copy
    /// after a crash.
    fn ensure_durable(&mut self, disk: &mut dyn Disk) -> Result<(), StorageError> {
        if let Some((_, generation, found)) = &self.maybe_unsynced {
            for name in names::MANIFESTS {
                put(disk, name, *generation, found)?;
            }
            disk.sync_dir().map_err(failed("sync", "the data directory"))?;
            self.maybe_unsynced = None;
        }
        Ok(())
    }

    /// Makes a manifest current that found no space on the disk. It is written with the next change, before
    /// anything that follows.
    pub(crate) fn defer(&mut self, manifest: Manifest) {
        self.current = manifest;
        *self.settled.lock() = None;
    }

    fn write(&mut self, disk: &mut dyn Disk, manifest: &Manifest) -> Result<(), StorageError> {
        if let Some((copy, generation, found)) = &self.maybe_unsynced {
            // The other copy is about to be overwritten, so this one must be on the disk first. Write the
            // same bytes again: that can't tear anything. A sync alone would not write bytes that a failed
            // sync has left in the system's cache.
            put(disk, names::MANIFESTS[*copy], *generation, found)?;
            disk.sync_dir().map_err(failed("sync", "the data directory"))?;
            self.maybe_unsynced = None;
        }
        // Each content gets a new generation, because recovery may find a partly written copy. The exception
        // is the first generation, which stays until one copy is complete. A later one would mean that there
        // was something to lose (see `Copies::was_never_complete`).
        let generation = self.generation + 1;
        if self.generation > 0 {
            self.generation = generation;
        }
        for copy in [self.first, 1 - self.first] {
            let name = names::MANIFESTS[copy];
            if !self.exist[copy] {
                disk.allocate(name, COPY_BYTES).map_err(failed_or_full("create", name))?;
            }
            put(disk, name, generation, manifest)?;
            self.generation = generation;
            if !self.exist[copy] {
                disk.sync_dir().map_err(failed("sync", "the data directory"))?;
                self.exist[copy] = true;
            }
            // If there is no space for the other copy, it must be written before this one changes again.
            self.first = 1 - copy;
        }
        Ok(())
    }
}

/// Writes one copy, durably. Creates it again if it was removed.
fn put(disk: &mut dyn Disk, name: &str, generation: u64, manifest: &Manifest) -> Result<(), StorageError> {
    let bytes = encode(generation, manifest);
    let written = disk.write_at(name, 0, &[&bytes]);
    match written.map(|()| disk.sync(name)) {
        Ok(Ok(())) => Ok(()),
        Err(error) | Ok(Err(error)) if is_missing(&error) => replace(disk, name, COPY_BYTES, &bytes),
        Err(error) => Err(failed_or_full("write", name)(error)),
        Ok(Err(error)) => Err(failed("sync", name)(error)),
    }
}

fn encode(generation: u64, manifest: &Manifest) -> Vec<u8> {
    let payload = codec::to_bytes(manifest);
    let length = u32::try_from(payload.len()).expect("a configuration is bounded far below 4 GiB");
    let header = ManifestHeader { generation, length, payload_crc: crc32c::crc32c(&payload) };
    [&header.encode()[..], &payload].concat()
}
