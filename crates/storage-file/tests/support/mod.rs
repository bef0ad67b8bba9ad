//! An in-memory disk that records every operation. A test can simulate a crash after any operation, and
//! choose what happens to each one that wasn't synced.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use atomix_storage::{Recovered, Storage, StorageError};
use atomix_storage_file::{Disk, FileOptions, FileStorage};

use atomix_protocol::Entry;

pub(crate) mod workload;

/// Disks write a sector completely or not at all.
pub(crate) const SECTOR: usize = 512;

/// The files of a directory, all of them durable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Image {
    names: BTreeMap<String, usize>,
    /// Contents, which images share until one of them writes.
    files: Vec<Arc<Vec<u8>>>,
}

/// An operation that changes the disk.
#[derive(Clone, Debug)]
pub(crate) enum Operation {
    /// With `background`, the caller does not wait.
    Allocate {
        name: String,
        file: usize,
        length: usize,
        background: bool,
    },
    Write {
        file: usize,
        offset: usize,
        bytes: Vec<u8>,
    },
    Shorten {
        file: usize,
        length: usize,
    },
    Rename {
        from: String,
        to: String,
    },
    Remove {
        name: String,
    },
    Sync {
        file: usize,
    },
    SyncDir,
}

/// What a crash does to an unsynced operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Kept,
    Dropped,
    /// Keeps the sectors before this number. An operation on names is lost.
    FirstSectors(usize),
    /// Keeps the sectors from this number on. An operation on names is lost.
    LastSectors(usize),
    /// Keeps this many bytes, also of a new file. Other operations on names are lost.
    FirstBytes(usize),
    /// Keeps the touched sectors whose bit is set. An operation on names is lost.
    Sectors(u64),
}

impl Image {
    pub(crate) fn file(&self, name: &str) -> &[u8] {
        &self.files[self.names[name]]
    }

    pub(crate) fn file_mut(&mut self, name: &str) -> &mut Vec<u8> {
        Arc::make_mut(&mut self.files[self.names[name]])
    }

    /// Returns the same pointer for two images that share the content of this file.
    pub(crate) fn share(&self, name: &str) -> *const Vec<u8> {
        Arc::as_ptr(&self.files[self.names[name]])
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.names.keys().cloned().collect()
    }

    /// Returns all names with this prefix, in order.
    pub(crate) fn named(&self, begin: &str) -> Vec<String> {
        self.names.keys().filter(|name| name.starts_with(begin)).cloned().collect()
    }

    /// Returns the length of a file without the zeros at its end.
    pub(crate) fn used(&self, name: &str) -> usize {
        self.file(name).iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.names.remove(name).unwrap();
    }

    pub(crate) fn add(&mut self, name: &str, bytes: Vec<u8>) {
        self.names.insert(name.to_owned(), self.files.len());
        self.files.push(Arc::new(bytes));
    }

    fn apply(&mut self, operation: &Operation) {
        match operation {
            Operation::Allocate { name, file, length, .. } => {
                assert_eq!(*file, self.files.len());
                self.files.push(Arc::new(vec![0; *length]));
                self.names.insert(name.clone(), *file);
            }
            Operation::Write { file, offset, bytes } => write(&mut self.files[*file], *offset, bytes),
            Operation::Shorten { file, length } => Arc::make_mut(&mut self.files[*file]).truncate(*length),
            Operation::Rename { from, to } => {
                if let Some(file) = self.names.remove(from) {
                    self.names.insert(to.clone(), file);
                }
            }
            Operation::Remove { name } => {
                self.names.remove(name);
            }
            Operation::Sync { .. } | Operation::SyncDir => {}
        }
    }

    fn apply_with(&mut self, operation: &Operation, fate: Fate) {
        match (operation, fate) {
            (operation, Fate::Kept) => self.apply(operation),
            (Operation::Allocate { name, length, .. }, Fate::FirstBytes(made)) => {
                self.names.insert(name.clone(), self.files.len());
                self.files.push(Arc::new(vec![0; made.min(*length)]));
            }
            (Operation::Allocate { .. }, _) => self.files.push(Arc::default()),
            (Operation::Write { file, offset, bytes }, Fate::Sectors(mask)) => {
                let mut at = 0;
                for sector in 0.. {
                    let end = ((offset / SECTOR + sector + 1) * SECTOR - offset).min(bytes.len());
                    if mask >> sector.min(63) & 1 == 1 {
                        write(&mut self.files[*file], offset + at, &bytes[at..end]);
                    }
                    at = end;
                    if at == bytes.len() {
                        break;
                    }
                }
            }
            (Operation::Write { file, offset, bytes }, fate) => {
                // These are sectors of the file, not of the write.
                let sector = |count: usize| {
                    ((offset / SECTOR + count) * SECTOR).saturating_sub(*offset).min(bytes.len())
                };
                let kept = match fate {
                    Fate::Kept | Fate::Dropped | Fate::Sectors(_) => 0..0,
                    Fate::FirstSectors(count) => 0..sector(count),
                    Fate::LastSectors(from) => sector(from)..bytes.len(),
                    Fate::FirstBytes(count) => 0..count.min(bytes.len()),
                };
                write(&mut self.files[*file], offset + kept.start, &bytes[kept]);
            }
            _ => {}
        }
    }
}

fn write(file: &mut Arc<Vec<u8>>, offset: usize, bytes: &[u8]) {
    if !bytes.is_empty() {
        let file = Arc::make_mut(file);
        let end = offset + bytes.len();
        if end > file.len() {
            // Without optimisation, `resize` writes byte by byte.
            file.append(&mut vec![0; end - file.len()]);
        }
        file[offset..end].copy_from_slice(bytes);
    }
}

/// Clones and forks are handles to the same disk.
#[derive(Clone, Debug)]
pub(crate) struct CrashDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    begin: Image,
    now: Image,
    operations: Vec<Operation>,
    /// The operation that fails: its number, its error, and how many of its bytes are written all the same.
    fail: Option<(usize, io::ErrorKind, usize)>,
    attempts: usize,
    /// Whether there is no room for new files and for longer ones.
    full: bool,
    /// The size of the volume that the disk reports. It refuses nothing for that.
    total: Option<u64>,
    /// Whether files are created in the background on request, and the one in progress.
    prepares: bool,
    prepared: Option<(String, u64)>,
    /// Writes before a failed sync. Operating systems then treat these pages as written: reads return them,
    /// but no later sync writes them.
    given_up: Vec<usize>,
    /// The file and the offset of a byte that the device can't read.
    unreadable: Option<(String, usize)>,
    /// The parts of files that were read from the device, and not from the cache.
    uncached_reads: Vec<(String, Range<usize>)>,
}

impl CrashDisk {
    pub(crate) fn new(image: Image) -> CrashDisk {
        let now = image.clone();
        let state = State {
            begin: image,
            now,
            operations: Vec::new(),
            fail: None,
            attempts: 0,
            full: false,
            total: None,
            prepares: false,
            prepared: None,
            given_up: Vec::new(),
            unreadable: None,
            uncached_reads: Vec::new(),
        };
        CrashDisk { state: Arc::new(Mutex::new(state)) }
    }

    /// Makes the operation with this number fail.
    pub(crate) fn fail(&self, number: usize, kind: io::ErrorKind) {
        self.fail_after(number, kind, 0);
    }

    /// Like [`CrashDisk::fail`]. If the operation is a write, this many of its bytes are written first.
    pub(crate) fn fail_after(&self, number: usize, kind: io::ErrorKind, bytes: usize) {
        self.state.lock().unwrap().fail = Some((number, kind, bytes));
    }

    /// Makes one byte unreadable on the device, instead of any earlier one. The cache still has the byte.
    pub(crate) fn make_unreadable(&self, name: &str, at: usize) {
        self.state.lock().unwrap().unreadable = Some((name.to_owned(), at));
    }

    /// Returns the parts of files that were read from the device since the last call.
    pub(crate) fn take_uncached_reads(&self) -> Vec<(String, Range<usize>)> {
        std::mem::take(&mut self.state.lock().unwrap().uncached_reads)
    }

    /// Lets all operations succeed again.
    pub(crate) fn heal(&self) {
        self.state.lock().unwrap().fail = None;
    }

    /// Makes the disk report a volume of this size, and the free space in it.
    pub(crate) fn tell_total(&self, total: u64) {
        self.state.lock().unwrap().total = Some(total);
    }

    /// Sets whether the disk is full. A full disk has no room for new files and for longer ones.
    pub(crate) fn fill(&self, full: bool) {
        self.state.lock().unwrap().full = full;
    }

    /// From now on, files are created in the background on request.
    pub(crate) fn prepares(&self) {
        self.state.lock().unwrap().prepares = true;
    }

    /// Returns the number of requested operations, including failed ones.
    pub(crate) fn attempts(&self) -> usize {
        self.state.lock().unwrap().attempts
    }

    pub(crate) fn operations(&self) -> Vec<Operation> {
        self.state.lock().unwrap().operations.clone()
    }

    /// Returns the files after the death of the process, without a crash of the machine.
    pub(crate) fn image(&self) -> Image {
        self.state.lock().unwrap().now.clone()
    }

    /// Returns the numbers of the operations that are not durable after the first `prefix`.
    pub(crate) fn pending(&self, prefix: usize) -> Vec<usize> {
        self.state.lock().unwrap().pending(prefix)
    }

    /// Returns the files after a crash of the machine behind the first `prefix` operations.
    pub(crate) fn crash(&self, prefix: usize, fate: impl Fn(usize) -> Fate) -> Image {
        let point = self.crash_point(prefix);
        point.image(|place| fate(point.pending[place]))
    }

    /// Returns the moment after the first `prefix` operations.
    pub(crate) fn crash_point(&self, prefix: usize) -> CrashPoint {
        let pending = self.pending(prefix);
        let state = self.state.lock().unwrap();
        let first = pending.first().copied().unwrap_or(prefix);
        let mut durable = state.begin.clone();
        state.operations[..first].iter().for_each(|operation| durable.apply(operation));
        let behind = state.operations[first..prefix].to_vec();
        CrashPoint { durable, first, behind, pending }
    }

    /// Returns the same disk as if the process had ended after `prefix` operations.
    pub(crate) fn killed_after(&self, prefix: usize) -> CrashDisk {
        let state = self.state.lock().unwrap();
        let disk = CrashDisk::new(state.begin.clone());
        let mut past = disk.state.lock().unwrap();
        past.operations = state.operations[..prefix].to_vec();
        let operations = past.operations.clone();
        operations.iter().for_each(|operation| past.now.apply(operation));
        drop(past);
        disk
    }
}

/// A moment at which the machine may crash.
#[derive(Clone, Debug)]
pub(crate) struct CrashPoint {
    /// Files that are durable before the first operation that is not.
    pub(crate) durable: Image,
    first: usize,
    /// All operations from that one on.
    behind: Vec<Operation>,
    /// Numbers of the operations that are not durable.
    pub(crate) pending: Vec<usize>,
}

impl CrashPoint {
    /// Returns an operation that is not durable, by its position among them.
    pub(crate) fn operation(&self, place: usize) -> &Operation {
        &self.behind[self.pending[place] - self.first]
    }

    /// Whether a file may be too short, because it was still being created at the crash.
    pub(crate) fn is_unfinished(&self, place: usize) -> bool {
        let Operation::Allocate { file, background, .. } = self.operation(place) else { return false };
        let last = self.pending[place] + 1 == self.first + self.behind.len();
        let written = |later: &Operation| matches!(later, Operation::Write { file: to, .. } if to == file);
        (*background || last) && !self.behind.iter().any(written)
    }

    /// Returns the files after the crash. `fate` receives the position of each operation among those that are
    /// not durable.
    pub(crate) fn image(&self, fate: impl Fn(usize) -> Fate) -> Image {
        let mut image = self.durable.clone();
        let mut place = 0;
        for (at, operation) in self.behind.iter().enumerate() {
            if self.pending.get(place) == Some(&(self.first + at)) {
                image.apply_with(operation, fate(place));
                place += 1;
            } else {
                image.apply(operation);
            }
        }
        image
    }
}

impl State {
    /// Returns the numbers of the operations that are not durable after the first `prefix`.
    fn pending(&self, prefix: usize) -> Vec<usize> {
        let operations = &self.operations[..prefix];
        let synced = |number: usize| {
            let after = &operations[number + 1..];
            match &operations[number] {
                Operation::Write { file, .. } | Operation::Shorten { file, .. } => after
                    .iter()
                    .any(|later| matches!(later, Operation::Sync { file: synced } if synced == file)),
                Operation::Sync { .. } | Operation::SyncDir => true,
                _ => after.iter().any(|later| matches!(later, Operation::SyncDir)),
            }
        };
        (0..prefix).filter(|number| self.given_up.contains(number) || !synced(*number)).collect()
    }

    fn run(&mut self, operation: impl FnOnce(&Image) -> io::Result<Operation>) -> io::Result<()> {
        let number = self.attempts;
        self.attempts += 1;
        if let Some((_, kind, bytes)) = self.fail.filter(|(failing, ..)| *failing == number) {
            if bytes > 0
                && let Operation::Write { file, offset, bytes: mut whole } = operation(&self.now)?
            {
                whole.truncate(bytes);
                let operation = Operation::Write { file, offset, bytes: whole };
                self.now.apply(&operation);
                self.operations.push(operation);
            }
            return Err(kind.into());
        }
        let operation = operation(&self.now)?;
        self.now.apply(&operation);
        self.operations.push(operation);
        Ok(())
    }
}

fn find(image: &Image, name: &str) -> io::Result<usize> {
    image.names.get(name).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
}

impl Disk for CrashDisk {
    fn list(&mut self) -> io::Result<Vec<(String, u64)>> {
        let state = self.state.lock().unwrap();
        Ok(state
            .now
            .names
            .iter()
            .map(|(name, file)| (name.clone(), state.now.files[*file].len() as u64))
            .collect())
    }

    fn free_and_total_bytes(&mut self) -> Option<(u64, u64)> {
        let total = self.state.lock().unwrap().total?;
        let used: u64 = self.list().unwrap().iter().map(|(_, length)| length).sum();
        Some((total.saturating_sub(used), total))
    }

    fn allocate(&mut self, name: &str, length: u64) -> io::Result<()> {
        let name = name.to_owned();
        let length = length as usize;
        let mut state = self.state.lock().unwrap();
        if state.prepared.take() == Some((name.clone(), length as u64)) && state.now.names.contains_key(&name)
        {
            return Ok(());
        }
        if state.full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        state.run(|now| Ok(Operation::Allocate { name, file: now.files.len(), length, background: false }))
    }

    fn shorten(&mut self, name: &str, length: u64) -> io::Result<()> {
        let length = length as usize;
        self.state.lock().unwrap().run(|now| Ok(Operation::Shorten { file: find(now, name)?, length }))
    }

    fn prepare(&mut self, name: &str, length: u64) {
        let mut state = self.state.lock().unwrap();
        if !state.prepares || state.full || state.prepared.is_some() {
            return;
        }
        state.prepared = Some((name.to_owned(), length));
        let name = name.to_owned();
        let length = length as usize;
        drop(
            state
                .run(|now| Ok(Operation::Allocate { name, file: now.files.len(), length, background: true })),
        );
    }

    fn read_at(&mut self, name: &str, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let state = self.state.lock().unwrap();
        let file = &state.now.files[find(&state.now, name)?];
        let from = file.len().min(offset as usize);
        let length = buffer.len().min(file.len() - from);
        buffer[..length].copy_from_slice(&file[from..from + length]);
        Ok(length)
    }

    fn read_uncached(&mut self, name: &str, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.read_at(name, offset, buffer)?;
        let part = offset as usize..offset as usize + length;
        let mut state = self.state.lock().unwrap();
        if state.unreadable.as_ref().is_some_and(|(file, at)| file == name && part.contains(at)) {
            return Err(io::Error::other("bad sector"));
        }
        state.uncached_reads.push((name.to_owned(), part));
        Ok(length)
    }

    fn write_at(&mut self, name: &str, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        let offset = offset as usize;
        let bytes = parts.concat();
        let mut state = self.state.lock().unwrap();
        let file = find(&state.now, name)?;
        if state.full && offset + bytes.len() > state.now.files[file].len() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        state.run(|_| Ok(Operation::Write { file, offset, bytes }))
    }

    fn sync(&mut self, name: &str) -> io::Result<()> {
        let mut state = self.state.lock().unwrap();
        let synced = find(&state.now, name)?;
        let result = state.run(|_| Ok(Operation::Sync { file: synced }));
        if result.is_err() {
            let written = |number: &usize| matches!(state.operations[*number], Operation::Write { file, .. } if file == synced);
            let given_up: Vec<usize> =
                state.pending(state.operations.len()).into_iter().filter(written).collect();
            state.given_up.extend(given_up);
        }
        result
    }

    fn sync_dir(&mut self) -> io::Result<()> {
        self.state.lock().unwrap().run(|_| Ok(Operation::SyncDir))
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let operation = Operation::Rename { from: from.to_owned(), to: to.to_owned() };
        self.state.lock().unwrap().run(|now| find(now, from).map(|_| operation))
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        let operation = Operation::Remove { name: name.to_owned() };
        self.state.lock().unwrap().run(|now| find(now, name).map(|_| operation))
    }

    fn fork(&self) -> io::Result<Box<dyn Disk>> {
        Ok(Box::new(self.clone()))
    }
}

/// A storage on the disk, and the data that it found.
pub(crate) struct OpenStorage {
    pub(crate) storage: FileStorage,
    pub(crate) recovered: Recovered,
    pub(crate) entries: Vec<Entry>,
}

pub(crate) fn open(disk: &CrashDisk, segment_bytes: u64) -> Result<OpenStorage, StorageError> {
    let mut storage = FileStorage::open(Box::new(disk.clone()), FileOptions { segment_bytes })?;
    let mut entries = Vec::new();
    let recovered = storage.recover(&mut |entry| entries.push(entry))?;
    Ok(OpenStorage { storage, recovered, entries })
}
