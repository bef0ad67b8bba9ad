//! A simulated disk, which can lose anything that wasn't synced.
//!
//! Each operation immediately changes the files that the process sees, and is also recorded as *pending*. A
//! pending write remembers the bytes that it replaced, so that a crash can undo it. A sync therefore only has
//! to discard the pending operations that it covers.
//!
//! A *job* consists of the operations from one call to the storage backend. It starts with [`Image::begin`],
//! and its syncs take effect only at [`Image::complete`]. A crash in between interrupts the job after a
//! random operation. If the crash is a power failure, each operation that wasn't synced is then kept, lost or
//! torn.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use atomix_storage_file::Disk;
use parking_lot::{Mutex, MutexGuard};

use self::Operation::{Allocate, Link, Prepare, Sync, SyncDir, Unlink, Write};
use crate::sim::devices::corruption::Corruption;
use crate::sim::devices::file::{File, SECTOR};

/// Limit of pending writes of one file. When it is exceeded, the oldest write becomes durable, as an
/// operating system writes back in time.
const WRITE_BACK: usize = 16;

/// One server's disk. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct SimDisk(Arc<Mutex<Image>>);

/// Number of a job.
pub(crate) type Job = u64;

pub(crate) type Inode = u64;

#[derive(Clone, Debug, Default)]
pub(crate) struct Image {
    pub(crate) names: BTreeMap<String, Inode>,
    pub(crate) durable_names: BTreeMap<String, Inode>,
    pub(crate) files: BTreeMap<Inode, File>,
    pub(crate) next_inode: Inode,
    /// Operations that no completed sync covers, in order.
    pub(crate) pending: Vec<PendingOperation>,
    pub(crate) current: Option<Job>,
    /// Jobs in progress. Their operations up to this number have certainly happened, because a sync of
    /// another job covered them.
    pub(crate) open: BTreeMap<Job, u64>,
    pub(crate) recorded: u64,
    jobs: Job,
    /// The next call of this kind fails.
    pub(crate) failing: Option<DiskCall>,
    /// Whether such a call has failed.
    pub(crate) failed: bool,
    pub(crate) corruption: Corruption,
}

/// A kind of call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskCall {
    Read,
    Write,
    Sync,
}

#[derive(Clone, Debug)]
pub(crate) struct PendingOperation {
    pub(crate) number: u64,
    pub(crate) job: Option<Job>,
    pub(crate) operation: Operation,
    /// A sync of this write has failed. The system considers the write complete, so no later sync stores it.
    pub(crate) clean: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum Operation {
    /// A file of this length was created.
    Allocate { inode: Inode, length: u64 },
    /// `data` has replaced the bytes `before`.
    Write { inode: Inode, offset: u64, data: Vec<u8>, before: Vec<u8>, length_before: u64 },
    /// A file has got a name. If it was renamed, it has lost the name `from`.
    Link { name: String, inode: Inode, from: Option<String> },
    /// A name was removed.
    Unlink { name: String },
    /// A file may be created in the background.
    Prepare { name: String, length: u64 },
    /// The content of a file was synced.
    Sync { inode: Inode },
    /// All names were synced.
    SyncDir,
}

impl SimDisk {
    /// Copies the disk.
    pub(crate) fn copy(&self) -> SimDisk {
        SimDisk(Arc::new(Mutex::new(self.lock().clone())))
    }

    /// The content of the disk. Only one thread uses it, so a second lock is a bug and must not wait.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Image> {
        self.0.try_lock().expect("the disk is locked only once")
    }
}

impl Image {
    /// Begins a job. All operations belong to it for as long as it is the `current` one.
    pub(crate) fn begin(&mut self) -> Job {
        self.jobs += 1;
        self.current = Some(self.jobs);
        self.open.insert(self.jobs, 0);
        self.jobs
    }

    /// Completes the job. Its syncs take effect.
    pub(crate) fn complete(&mut self, job: Job) {
        self.open.remove(&job);
        self.settle(Some(job));
        for recorded in &mut self.pending {
            recorded.job.take_if(|of| *of == job);
        }
    }

    /// Lets the next call of this kind fail, or none.
    pub(crate) fn fail_next(&mut self, call: Option<DiskCall>) {
        self.failing = call;
        self.failed = false;
    }

    /// A job has ended with an error. Its operations so far take effect.
    pub(crate) fn break_off(&mut self) {
        if let Some(job) = self.current.take() {
            self.complete(job);
        }
    }

    /// Whether a job in progress has created a file.
    pub(crate) fn has_allocated(&self, job: Job) -> bool {
        self.of_job(job).any(|recorded| matches!(recorded.operation, Allocate { .. }))
    }

    /// Whether a job in progress has overwritten data with zeros. A recovery does so with a torn end of the
    /// log.
    pub(crate) fn has_zeroed(&self, job: Job) -> bool {
        let zeroes = |done: &_| matches!(done, Write { data, .. } if data.iter().all(|byte| *byte == 0));
        self.of_job(job).any(|recorded| zeroes(&recorded.operation))
    }

    /// Pending operations of a job.
    pub(crate) fn of_job(&self, job: Job) -> impl Iterator<Item = &PendingOperation> {
        self.pending.iter().filter(move |recorded| recorded.job == Some(job))
    }

    fn record(&mut self, operation: Operation) {
        operation.apply_name(&mut self.names);
        self.recorded += 1;
        self.pending.push(PendingOperation {
            number: self.recorded,
            job: self.current,
            operation,
            clean: false,
        });
        if self.current.is_none() {
            self.settle(None);
        }
    }

    /// Lets the syncs of a job take effect, or those without a job.
    pub(crate) fn settle(&mut self, job: Option<Job>) {
        let is_sync =
            |one: &PendingOperation| one.job == job && matches!(one.operation, Sync { .. } | SyncDir);
        while let Some(at) = self.pending.iter().position(is_sync) {
            match self.pending.remove(at).operation {
                Sync { inode } => self.settle_file(at, inode),
                _ => self.settle_names(at),
            }
        }
    }

    /// Makes a file durable, up to this pending operation.
    fn settle_file(&mut self, before: usize, synced: Inode) {
        let settles =
            |one: &mut PendingOperation| (one.allocates(synced) || one.writes(synced)) && !one.clean;
        for over in self.pending.extract_if(..before, settles).collect::<Vec<_>>() {
            // A durable write also covers what a failed sync has left at the same place.
            let left = self.pending.iter_mut().filter(|left| left.clean && left.number < over.number);
            left.filter(|left| left.writes(synced))
                .for_each(|left| left.operation.overwrite(&over.operation));
        }
    }

    /// Fails if the test wants this call to fail.
    fn may_fail(&mut self, call: DiskCall) -> io::Result<()> {
        if self.failing.take_if(|failing| *failing == call).is_none() {
            return Ok(());
        }
        self.failed = true;
        Err(io::Error::other(format!("the device failed: {call:?}")))
    }

    /// Makes the names durable, up to this pending operation.
    fn settle_names(&mut self, before: usize) {
        let is_name = |one: &mut PendingOperation| matches!(one.operation, Link { .. } | Unlink { .. });
        for recorded in self.pending.extract_if(..before, is_name) {
            recorded.operation.apply_name(&mut self.durable_names);
            if let Some(floor) = recorded.job.and_then(|job| self.open.get_mut(&job)) {
                *floor = recorded.number;
            }
        }
        self.drop_unnamed();
    }

    pub(crate) fn drop_unnamed(&mut self) {
        let named: BTreeSet<_> = self.names.values().chain(self.durable_names.values()).collect();
        self.files.retain(|inode, _| {
            named.contains(inode) || self.pending.iter().any(|recorded| recorded.links(*inode))
        });
    }

    pub(crate) fn create(&mut self, length: u64) -> Inode {
        self.next_inode += 1;
        self.files.insert(self.next_inode, File { data: Vec::new(), length });
        self.next_inode
    }

    /// Creates a file and replaces an existing one. The existing one is removed even if there is no room.
    fn make(&mut self, name: &str, length: u64) -> io::Result<()> {
        if self.names.contains_key(name) {
            self.record(Unlink { name: name.to_owned() });
        }
        if self.room_for(length) < length {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let inode = self.create(length);
        self.record(Allocate { inode, length });
        self.record(Link { name: name.to_owned(), inode, from: None });
        Ok(())
    }

    pub(crate) fn put(&mut self, inode: Inode, offset: u64, data: Vec<u8>) {
        let file = self.files.entry(inode).or_default();
        let before = file.bytes(offset, data.len());
        let length_before = file.length;
        file.put(offset, &data);
        self.record(Write { inode, offset, data, before, length_before });
        // If the file is never synced, its oldest write becomes durable.
        let is_complete = |one: &PendingOperation| one.writes(inode) && one.job.is_none() && !one.clean;
        if self.pending.iter().filter(|recorded| recorded.writes(inode)).count() > WRITE_BACK
            && let Some(oldest) = self.pending.iter().position(is_complete)
        {
            self.pending.remove(oldest);
            self.pending.retain(|recorded| !recorded.allocates(inode));
        }
    }

    fn inode(&self, name: &str) -> io::Result<Inode> {
        self.names.get(name).copied().ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, name.to_owned()))
    }
}

impl PendingOperation {
    pub(crate) fn allocates(&self, file: Inode) -> bool {
        matches!(self.operation, Allocate { inode, .. } if inode == file)
    }

    pub(crate) fn writes(&self, file: Inode) -> bool {
        matches!(self.operation, Write { inode, .. } if inode == file)
    }

    pub(crate) fn links(&self, file: Inode) -> bool {
        matches!(self.operation, Link { inode, .. } if inode == file)
    }

    pub(crate) fn changes(&self, file: Inode) -> bool {
        self.allocates(file) || self.writes(file) || self.links(file)
    }
}

impl Operation {
    /// A later write of the same file is durable. An undo of this operation must not change it.
    fn overwrite(&mut self, by: &Operation) {
        let Write { offset, data, before, length_before, .. } = self else { return };
        let Write { offset: from, data: new, .. } = by else { return };
        let end = from + new.len() as u64;
        *length_before = end.max(*length_before);
        before.resize(data.len(), 0);
        for at in *from.max(offset)..end.min(*offset + data.len() as u64) {
            let here = (at - *offset) as usize;
            let byte = new[(at - from) as usize];
            before[here] = byte;
            data[here] = byte;
        }
    }

    pub(crate) fn apply_name(&self, names: &mut BTreeMap<String, Inode>) {
        if let Link { name, inode, from } = self {
            names.retain(|old, named| Some(old) != from.as_ref() || named != inode);
            names.insert(name.clone(), *inode);
        } else if let Unlink { name } = self {
            names.remove(name);
        }
    }
}

impl Disk for SimDisk {
    fn list(&mut self) -> io::Result<Vec<(String, u64)>> {
        let image = self.lock();
        let length = |inode: &Inode| image.files.get(inode).map_or(0, |file| file.length);
        Ok(image.names.iter().map(|(name, inode)| (name.clone(), length(inode))).collect())
    }

    fn free_and_total_bytes(&mut self) -> Option<(u64, u64)> {
        self.lock().free_and_total_bytes()
    }

    fn allocate(&mut self, name: &str, length: u64) -> io::Result<()> {
        let mut image = self.lock();
        image.take_prepared();
        image.make(name, length)
    }

    fn set_aside(&mut self, name: &str, length: u64) -> io::Result<()> {
        self.lock().make(name, length)
    }

    fn prepare(&mut self, name: &str, length: u64) {
        let mut image = self.lock();
        image.take_prepared();
        image.record(Prepare { name: name.to_owned(), length });
    }

    fn read_at(&mut self, name: &str, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut image = self.lock();
        image.may_fail(DiskCall::Read)?;
        let inode = image.inode(name)?;
        let is_read = |sector: u64| sector < offset + buffer.len() as u64 && offset < sector + SECTOR as u64;
        if image.corruption.unreadable.iter().any(|(file, sector)| *file == inode && is_read(*sector)) {
            return Err(io::Error::other("an unreadable sector"));
        }
        let Some(file) = image.files.get(&inode) else { return Ok(0) };
        let length = buffer.len().min(file.length.saturating_sub(offset) as usize);
        file.copy_to(offset, &mut buffer[..length]);
        Ok(length)
    }

    fn write_at(&mut self, name: &str, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        let mut image = self.lock();
        image.may_fail(DiskCall::Write)?;
        let inode = image.inode(name)?;
        let mut data = parts.concat();
        let wanted = data.len();
        let length = image.files.get(&inode).map_or(0, |file| file.length);
        let more = (offset + wanted as u64).saturating_sub(length.max(offset));
        let lacking = more - image.room_for(more);
        data.truncate(wanted - lacking as usize);
        image.astray(name, inode, offset, &mut data);
        image.put(inode, offset, data);
        if lacking > 0 { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn sync(&mut self, name: &str) -> io::Result<()> {
        let mut image = self.lock();
        let inode = image.inode(name)?;
        image.may_fail(DiskCall::Sync).inspect_err(|_| {
            // After a failed sync, the system considers the writes complete.
            image.pending.iter_mut().for_each(|recorded| recorded.clean |= recorded.writes(inode));
        })?;
        image.record(Sync { inode });
        Ok(())
    }

    fn sync_dir(&mut self) -> io::Result<()> {
        let mut image = self.lock();
        image.may_fail(DiskCall::Sync)?;
        image.record(SyncDir);
        Ok(())
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let mut image = self.lock();
        let inode = image.inode(from)?;
        image.record(Link { name: to.to_owned(), inode, from: Some(from.to_owned()) });
        Ok(())
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        let mut image = self.lock();
        image.inode(name)?;
        image.record(Unlink { name: name.to_owned() });
        Ok(())
    }

    fn fork(&self) -> io::Result<Box<dyn Disk>> {
        Ok(Box::new(self.clone()))
    }
}
