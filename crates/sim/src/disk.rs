//! A simulated in-memory disk that can lose or tear unsynced writes when the power fails.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use atomix_storage_file::Disk;
use parking_lot::Mutex;
use rand::RngExt;

use crate::shared::Random;

const SECTOR: usize = 512;
/// The maximum number of unsynced writes per file. Beyond this limit, the oldest writes become durable even
/// without a sync, which mimics the operating system's background write-back.
const WRITE_BACK: usize = 16;

/// A change that the disk is about to make.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Write,
    Sync,
}

type Observer = Box<dyn FnMut(Change)>;

thread_local! {
    static OBSERVER: Cell<Option<Observer>> = const { Cell::new(None) };
}

/// Runs `job`, calling `observer` before each change that the job makes to a disk. This lets the scheduler
/// inject a crash between two changes.
pub(crate) fn observed<T>(observer: impl FnMut(Change) + 'static, job: impl FnOnce() -> T) -> T {
    OBSERVER.set(Some(Box::new(observer)));
    let result = job();
    OBSERVER.take();
    result
}

fn before(change: Change) {
    if let Some(mut observer) = OBSERVER.take() {
        observer(change);
        OBSERVER.set(Some(observer));
    }
}

/// One machine's disk. Clones refer to the same disk.
#[derive(Clone, Default)]
pub(crate) struct SimDisk(Arc<Mutex<Image>>);

/// The contents of the directory, which map each file name to a key in `Image::files`.
type Names = BTreeMap<String, u64>;

#[derive(Clone, Default)]
struct Image {
    names: Names,
    /// The states that the directory has passed through since it was last synced. A power cut can revert the
    /// directory to any of them.
    earlier_names: Vec<Names>,
    files: BTreeMap<u64, File>,
    last_file: u64,
    /// Limits on the total size of all files, one for each active `FullDisk` fault.
    quotas: Vec<usize>,
}

#[derive(Clone, Default)]
struct File {
    data: Vec<u8>,
    durable: Vec<u8>,
    /// The offset and data of each write that hasn't been applied to `durable` yet, oldest first.
    unsynced: VecDeque<(usize, Vec<u8>)>,
}

fn put(file: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    let end = offset + bytes.len();
    file.resize(file.len().max(end), 0);
    file[offset..end].copy_from_slice(bytes);
}

impl File {
    fn write(&mut self, offset: usize, bytes: Vec<u8>) {
        put(&mut self.data, offset, &bytes);
        self.unsynced.push_back((offset, bytes));
        self.write_back(WRITE_BACK);
    }

    /// Makes all writes durable except for the newest `kept`.
    fn write_back(&mut self, kept: usize) {
        for (offset, bytes) in self.unsynced.drain(..self.unsynced.len().saturating_sub(kept)) {
            put(&mut self.durable, offset, &bytes);
        }
    }

    /// Simulates a power cut, in which each unsynced write survives intact with probability `keep`. Any other
    /// write has a 50% chance of being torn, meaning that a random subset of its sectors survives.
    fn lose_power(&mut self, keep: f64, random: &mut Random) {
        for (offset, bytes) in self.unsynced.drain(..) {
            if random.random_bool(keep) {
                put(&mut self.durable, offset, &bytes);
            } else if random.random() {
                let (head, rest) = bytes.split_at(bytes.len().min(SECTOR - offset % SECTOR));
                let rest = rest.chunks(SECTOR).zip((offset + head.len()..).step_by(SECTOR));
                for (sector, at) in [(head, offset)].into_iter().chain(rest).filter(|_| random.random()) {
                    put(&mut self.durable, at, sector);
                }
            }
        }
        self.data.clone_from(&self.durable);
    }
}

impl SimDisk {
    /// Returns an independent copy of this disk.
    pub(crate) fn copy(&self) -> SimDisk {
        SimDisk(Arc::new(Mutex::new(self.0.lock().clone())))
    }

    pub(crate) fn lose_power(&self, random: &mut Random) {
        let image = &mut *self.0.lock();
        // Vary how much survives, so that some power cuts lose all unsynced writes and others lose none.
        let keep = [0.0, 0.0, 0.5, 1.0][random.random_range(0..4)];
        for file in image.files.values_mut() {
            file.lose_power(keep, random);
        }
        if let Some(names) = image.earlier_names.get(random.random_range(0..=image.earlier_names.len())) {
            image.names.clone_from(names);
        }
        image.settle_names();
    }

    /// Limits the disk so that only `room` more bytes fit. Returns the quota to pass to
    /// [`SimDisk::remove_quota`].
    pub(crate) fn fill(&self, room: usize) -> usize {
        let mut image = self.0.lock();
        let quota = image.used() + room;
        image.quotas.push(quota);
        quota
    }

    pub(crate) fn remove_quota(&self, quota: usize) {
        let quotas = &mut self.0.lock().quotas;
        quotas.iter().position(|other| *other == quota).map(|at| quotas.swap_remove(at));
    }
}

impl Image {
    fn used(&self) -> usize {
        self.names.values().map(|file| self.files[file].data.len()).sum()
    }

    fn check_space(&self, more: usize) -> io::Result<()> {
        if more > 0 && self.quotas.iter().any(|quota| self.used() + more > *quota) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    fn number(&self, name: &str) -> io::Result<u64> {
        self.names.get(name).copied().ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, name.to_owned()))
    }

    fn file(&mut self, name: &str) -> io::Result<&mut File> {
        let number = self.number(name)?;
        Ok(self.files.entry(number).or_default())
    }

    fn change_names(&mut self) -> &mut Names {
        self.earlier_names.push(self.names.clone());
        &mut self.names
    }

    fn settle_names(&mut self) {
        self.earlier_names.clear();
        self.files.retain(|file, _| self.names.values().any(|named| named == file));
    }
}

impl Disk for SimDisk {
    fn list(&mut self) -> io::Result<Vec<(String, u64)>> {
        let image = self.0.lock();
        Ok(image
            .names
            .iter()
            .map(|(name, file)| (name.clone(), image.files[file].data.len() as u64))
            .collect())
    }

    fn allocate(&mut self, name: &str, length: u64) -> io::Result<()> {
        before(Change::Write);
        let image = &mut *self.0.lock();
        if image.names.contains_key(name) {
            image.change_names().remove(name);
        }
        image.check_space(length as usize)?;
        image.last_file += 1;
        let number = image.last_file;
        image.change_names().insert(name.into(), number);
        image.file(name)?.write(0, vec![0; length as usize]);
        Ok(())
    }

    fn read_at(&mut self, name: &str, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut image = self.0.lock();
        let rest = image.file(name)?.data.get(offset as usize..).unwrap_or_default();
        let length = rest.len().min(buffer.len());
        buffer[..length].copy_from_slice(&rest[..length]);
        Ok(length)
    }

    fn write_at(&mut self, name: &str, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        before(Change::Write);
        let mut image = self.0.lock();
        let bytes = parts.concat();
        let more = (offset as usize + bytes.len()).saturating_sub(image.file(name)?.data.len());
        image.check_space(more)?;
        image.file(name)?.write(offset as usize, bytes);
        Ok(())
    }

    fn sync(&mut self, name: &str) -> io::Result<()> {
        before(Change::Sync);
        self.0.lock().file(name)?.write_back(0);
        Ok(())
    }

    fn sync_dir(&mut self) -> io::Result<()> {
        before(Change::Sync);
        self.0.lock().settle_names();
        Ok(())
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        before(Change::Write);
        let mut image = self.0.lock();
        let file = image.number(from)?;
        let names = image.change_names();
        names.remove(from);
        names.insert(to.into(), file);
        Ok(())
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        before(Change::Write);
        let mut image = self.0.lock();
        image.number(name)?;
        image.change_names().remove(name);
        Ok(())
    }

    fn fork(&self) -> io::Result<Box<dyn Disk>> {
        Ok(Box::new(self.clone()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::shared::stream;

    /// Returns the possible contents of the file `a` after a power cut: the first byte of each of its two
    /// sectors.
    fn outcomes(prepare: impl Fn(&mut SimDisk) -> io::Result<()>) -> BTreeSet<Option<[u8; 2]>> {
        let one = |seed| {
            let mut disk = SimDisk::default();
            disk.allocate("a", 2 * SECTOR as u64).and_then(|()| disk.sync("a")).unwrap();
            prepare(&mut disk).unwrap();
            disk.lose_power(&mut stream(seed, ""));
            let mut bytes = [0; 2 * SECTOR];
            disk.read_at("a", 0, &mut bytes).ok().map(|_| [bytes[0], bytes[SECTOR]])
        };
        (0..200).map(one).collect()
    }

    #[test]
    fn a_power_cut_keeps_drops_or_tears_only_what_was_not_synced() {
        let write = |disk: &mut SimDisk| disk.sync_dir().and(disk.write_at("a", 0, &[&[1; 2 * SECTOR]]));
        assert_eq!(outcomes(write), [[0, 0], [0, 1], [1, 0], [1, 1]].map(Some).into());
        assert_eq!(outcomes(|disk| write(disk).and(disk.sync("a"))), [Some([1, 1])].into());
    }

    #[test]
    fn a_name_needs_a_sync_of_the_directory() {
        assert_eq!(outcomes(|_| Ok(())), [None, Some([0, 0])].into());
        assert_eq!(outcomes(|disk| disk.sync_dir().and(disk.remove("a"))), [None, Some([0, 0])].into());
    }

    #[test]
    fn a_full_disk_refuses_only_growth() {
        let mut disk = SimDisk::default();
        disk.allocate("a", 4).unwrap();
        let quota = disk.fill(1);
        disk.write_at("a", 0, &[b"12345"]).unwrap();
        assert_eq!(disk.allocate("b", 1).unwrap_err().kind(), io::ErrorKind::StorageFull);
        disk.remove_quota(quota);
        disk.allocate("b", 1).unwrap();
    }
}
