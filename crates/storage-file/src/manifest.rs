//! The manifest, which stores the server's identity, term, vote and configuration, and records which segment
//! and snapshot are the newest.
//!
//! There are two copies. A change is written and synced to one copy before the other is touched, so a crash
//! leaves at least one of them intact. If one copy becomes corrupt, nothing is lost, because the other
//! contains every acknowledged change.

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

/// The space to preallocate for each copy, so that an update rarely needs more.
const COPY_BYTES: u64 = 16 << 10;

/// The content of the manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    /// `None` only before the first write.
    pub(crate) identity: Option<Identity>,
    pub(crate) hard_state: HardState,
    /// Shared, because each write copies the manifest and compares it with the stored one.
    pub(crate) configuration: Option<Arc<Configuration>>,
    pub(crate) repair_until: Option<Index>,
    /// The number of the log's newest segment, or zero if there is no log. It is recorded only after the
    /// segment is durable, so if that segment is missing, it was lost.
    pub(crate) segment: u64,
    /// The index of the log's last entry at the time `segment` was started.
    pub(crate) segment_base: Index,
    /// A summary of the log's truncation records, as `(segment, index)`. All truncations are in `segment` or
    /// an earlier segment, and they only remove entries after `index`.
    ///
    /// This is recorded before the truncation is written. Recovery can therefore deliver entries up to the
    /// index as soon as it reads them.
    pub(crate) truncated: Option<(u64, Index)>,
    /// The last entry of the newest published snapshot. It is recorded only after the snapshot's file is
    /// durable.
    pub(crate) snapshot: Option<EntryId>,
}

impl Manifest {
    /// Returns a copy of this manifest with a batch's changes applied.
    pub(crate) fn with(&self, batch: &WriteBatch) -> Manifest {
        Manifest {
            identity: batch.identity.or(self.identity),
            hard_state: batch.hard_state.unwrap_or(self.hard_state),
            configuration: batch.configuration.clone().map(Arc::new).or_else(|| self.configuration.clone()),
            repair_until: batch.abstention.unwrap_or(self.repair_until),
            ..*self
        }
    }
}

/// The state in which recovery found one copy of the manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Copy {
    Missing,
    /// The file is too short, or its checksums don't match.
    Corrupt {
        /// Whether this file proves that a complete manifest was written earlier. That is the case if its
        /// header is valid and has a generation above 1.
        again: bool,
    },
    /// The copy was written in another version's format.
    Foreign,
    Whole(u64, Box<Manifest>),
}

/// The state in which recovery found the two copies of the manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Copies(pub(crate) [Copy; 2]);

impl Copies {
    /// Reads and verifies both copies.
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

    /// Returns whether both copies are valid and have the same generation.
    pub(crate) fn agree(&self) -> bool {
        matches!(&self.0, [Copy::Whole(one, _), Copy::Whole(other, _)] if one == other)
    }

    pub(crate) fn is_foreign(&self) -> bool {
        self.0.contains(&Copy::Foreign)
    }

    /// Returns whether there is no sign that a complete manifest ever existed, which means that the server
    /// can't have acknowledged anything.
    ///
    /// The second copy is created only after the first is durable, so its existence is one such sign. The
    /// other is a first copy that was updated, because on a full disk the first copy may be the only one.
    pub(crate) fn was_never_complete(&self) -> bool {
        self.0[1] == Copy::Missing && matches!(self.0[0], Copy::Missing | Copy::Corrupt { again: false })
    }
}

/// Checks that a copy is valid and has the given generation.
///
/// # Errors
/// Returns an error if the check fails or the file can't be read.
pub(crate) fn verify(read_file: &mut ReadFile<'_>, name: &str, generation: u64) -> Result<(), StorageError> {
    match read(read_file, u64::MAX)? {
        Copy::Whole(found, _) if found == generation => Ok(()),
        _ => Err(StorageError::Corrupt(format!("{name}: is corrupt"))),
    }
}

/// Reads and verifies a copy whose file is at most `length` bytes long.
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
    // If the checksum matches but the payload can't be decoded, another version must have written it.
    let Ok(manifest) = codec::from_bytes(&payload) else { return Ok(Copy::Foreign) };
    Ok(Copy::Whole(header.generation, Box::new(manifest)))
}

/// The generation that is durable in both copies. `None` while a change is being written or is waiting for
/// disk space.
pub(crate) type Settled = Arc<Mutex<Option<u64>>>;

/// Writes changes to the two copies of the manifest.
#[derive(Debug)]
pub(crate) struct Manifests {
    current: Manifest,
    generation: u64,
    /// Which of the two files exist.
    exist: [bool; 2],
    /// The copy to write first. Invariant: the other copy is valid while this one is being written.
    first: usize,
    /// The generation of `current` once both copies of it are durable, and `None` otherwise. The background
    /// check for corruption reads this on another thread.
    pub(crate) settled: Settled,
    /// The copy that recovery used, as its number, generation and contents. The previous process may have
    /// exited before syncing that copy, so we keep it here until we know that it is durable.
    maybe_unsynced: Option<(usize, u64, Manifest)>,
}

impl Manifests {
    /// Creates a writer that continues from the copies that recovery found.
    pub(crate) fn resume(copies: &Copies) -> Manifests {
        let exist = [copies.0[0] != Copy::Missing, copies.0[1] != Copy::Missing];
        let Some((generation, manifest)) = copies.newest() else {
            let current = Manifest::default();
            let settled = Settled::default();
            return Manifests { current, generation: 0, exist, first: 0, settled, maybe_unsynced: None };
        };
        let newest = |copy: &Copy| matches!(copy, Copy::Whole(of, _) if *of == generation);
        // Recovery used the newest copy, so write the other one first.
        let first = usize::from(newest(&copies.0[0]));
        let maybe_unsynced = Some((1 - first, generation, manifest.clone()));
        let settled = Arc::new(Mutex::new(copies.agree().then_some(generation)));
        Manifests { current: manifest.clone(), generation, exist, first, settled, maybe_unsynced }
    }

    pub(crate) fn current(&self) -> &Manifest {
        &self.current
    }

    /// Durably writes `manifest` to both copies. An unchanged manifest is written only if it may not be
    /// durable yet.
    ///
    /// # Errors
    /// Returns [`StorageError::Full`] if there is no space. The manifest on disk then has either the old or
    /// the new contents.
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
    /// Returns [`StorageError::Full`] if there is no space.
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

    /// Makes sure that the two matching copies that recovery found are durable. One of them may exist only in
    /// the page cache if the previous process exited before its sync completed.
    ///
    /// This rewrites the same bytes instead of a new generation, so that a crash can't tear either copy.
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

    /// Makes `manifest` current in memory only, because there was no space to write it. The next call to
    /// `store` writes it, before anything else is added to the log.
    pub(crate) fn defer(&mut self, manifest: Manifest) {
        self.current = manifest;
        *self.settled.lock() = None;
    }

    fn write(&mut self, disk: &mut dyn Disk, manifest: &Manifest) -> Result<(), StorageError> {
        if let Some((copy, generation, found)) = &self.maybe_unsynced {
            // We are about to overwrite the other copy, so this one must be durable first. A sync alone
            // wouldn't write bytes that a failed sync left in the page cache. Write the same bytes again,
            // which can't tear anything.
            put(disk, names::MANIFESTS[*copy], *generation, found)?;
            disk.sync_dir().map_err(failed("sync", "the data directory"))?;
            self.maybe_unsynced = None;
        }
        // Even a failed attempt uses up a generation, because recovery may find what that attempt wrote. The
        // exception is generation 1, which is reused until one copy is complete. Recovery takes any higher
        // generation as proof that a complete manifest existed (see `Copies::was_never_complete`).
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
            // This copy is now valid. If writing the other copy fails for lack of space, the next attempt
            // must write the other copy first.
            self.first = 1 - copy;
        }
        Ok(())
    }
}

/// Durably writes one copy, and recreates its file if it was deleted.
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
