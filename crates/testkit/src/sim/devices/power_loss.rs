//! Decides what remains on a simulated disk after its process is killed or its machine loses power.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::sim::devices::disk::{Image, Inode, Job, Operation, PendingOperation};
use crate::sim::devices::file::SECTOR;
use crate::sim::run::random::Random;

/// Kind of a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CrashKind {
    /// The process was killed. The operating system keeps all its writes.
    Process,
    /// The power failed. Unsynced writes may be lost.
    Power,
}

/// Additional effects of a power cut on unsynced data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PowerLossModel {
    /// Writes can be torn.
    pub(crate) tearing: bool,
    /// New files can contain old data.
    pub(crate) recycling: bool,
}

/// Effects of a crash on the files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CrashEffects {
    /// Number of lost operations.
    pub(crate) dropped: u64,
    /// Number of torn writes.
    pub(crate) torn: u64,
    /// Number of files with old data.
    pub(crate) recycled: u64,
    /// Number of interrupted jobs.
    pub(crate) cut: u64,
}

impl fmt::Display for CrashEffects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == CrashEffects::default() {
            return f.write_str("no loss");
        }
        let CrashEffects { dropped, torn, recycled, cut } = self;
        write!(f, "{cut} tasks interrupted, {dropped} unsynced operations lost, {torn} of them torn, ")?;
        write!(f, "{recycled} new files with old data")
    }
}

impl Image {
    /// Simulates a crash. The next start finds the result.
    pub(crate) fn crash(
        &mut self,
        loss: CrashKind,
        wear: PowerLossModel,
        random: &mut Random,
    ) -> CrashEffects {
        let mut damage = CrashEffects::default();
        for (job, floor) in std::mem::take(&mut self.open) {
            damage.cut += u64::from(self.cut(job, floor, random));
        }
        self.pending.iter_mut().for_each(|recorded| recorded.job = None);
        self.settle(None);
        let prepared = self.take_prepared();
        if loss == CrashKind::Power {
            self.lose_power(wear, random, &mut damage);
        }
        if let Some((name, length)) = prepared {
            self.leave_prepared(name, length, random);
        }
        self.current = None;
        self.failing = None;
        self.corruption.stray = None;
        // Writes of a failed sync exist only in the memory of the operating system.
        self.pending.retain(|recorded| recorded.clean);
        self.durable_names = self.names.clone();
        self.drop_unnamed();
        damage
    }

    /// A crash interrupts a job after a random operation, but not before number `floor`. Returns whether any
    /// is missing.
    fn cut(&mut self, job: Job, floor: u64, random: &mut Random) -> bool {
        // If one copy of the manifest is corrupt, the other one is written nevertheless.
        let copy = self.other_copy();
        let spared = self.of_job(job).filter(|recorded| copy.is_some_and(|copy| recorded.changes(copy)));
        let floor = spared.map(|recorded| recorded.number).fold(floor, u64::max);
        let may_miss = |at: &usize| self.pending[*at].job == Some(job) && self.pending[*at].number > floor;
        let places: Vec<usize> = (0..self.pending.len()).filter(may_miss).collect();
        let missing = &places[random.below(places.len() as u64 + 1) as usize..];
        for at in missing.iter().rev() {
            self.undo(*at);
            self.pending.remove(*at);
        }
        self.names = self.durable_names.clone();
        self.pending.iter().for_each(|recorded| recorded.operation.apply_name(&mut self.names));
        !missing.is_empty()
    }

    fn undo(&mut self, at: usize) {
        let operation = &self.pending[at].operation;
        let (Operation::Write { inode, .. } | Operation::Allocate { inode, .. }) = operation else { return };
        let Some(file) = self.files.get_mut(inode) else { return };
        let Operation::Write { offset, before, length_before, .. } = operation else {
            return file.set_length(0);
        };
        file.put(*offset, before);
        file.set_length(*length_before);
    }

    /// The power fails. Each pending operation survives with a random probability.
    fn lose_power(&mut self, wear: PowerLossModel, random: &mut Random, damage: &mut CrashEffects) {
        // Some power cuts come before all write-backs, and some after them.
        let keep = random.pick(&[0.0, 0.5, 0.5, 0.9, 1.0]).unwrap_or(0.5);
        let steady = self.steady_files();
        (0..self.pending.len()).rev().for_each(|at| self.undo(at));
        self.names = self.durable_names.clone();
        if wear.recycling && random.chance(0.5) {
            damage.recycled += self.recycle(random);
        }
        for recorded in std::mem::take(&mut self.pending) {
            if random.chance(keep) || steady.iter().any(|file| recorded.changes(*file)) {
                self.redo(&recorded.operation);
                continue;
            }
            damage.dropped += 1;
            // Half of the lost operations are torn instead.
            if wear.tearing && !random.chance(0.5) {
                self.tear(&recorded.operation, random, damage);
            }
        }
    }

    /// Unsynced new files get the data of other files.
    fn recycle(&mut self, random: &mut Random) -> u64 {
        let new = |recorded: &PendingOperation| match &recorded.operation {
            Operation::Allocate { inode, length } => Some((*inode, *length)),
            _ => None,
        };
        let new: Vec<(Inode, u64)> = self.pending.iter().filter_map(new).collect();
        let old: Vec<Inode> =
            self.files.keys().copied().filter(|at| new.iter().all(|(new, _)| new != at)).collect();
        let mut count = 0;
        for (inode, length) in new {
            let Some(donor) = random.pick(&old).and_then(|donor| self.files.get(&donor)) else { continue };
            let mut data = donor.data[..donor.data.len().min(length as usize)].to_vec();
            // The first block is written last. Another file's header there would look like a misplaced write.
            let first = data.len().min(SECTOR);
            data[..first].fill(0);
            if let Some(file) = self.files.get_mut(&inode).filter(|_| !data.is_empty()) {
                file.data = data;
                file.length = length;
                count += 1;
            }
        }
        count
    }

    fn redo(&mut self, operation: &Operation) {
        match operation {
            Operation::Allocate { inode, length } => {
                let file = self.files.entry(*inode).or_default();
                file.length = file.length.max(*length);
            }
            Operation::Write { inode, offset, data, .. } => {
                self.files.entry(*inode).or_default().put(*offset, data)
            }
            other => other.apply_name(&mut self.names),
        }
    }

    /// Carries out a part of an operation.
    fn tear(&mut self, operation: &Operation, random: &mut Random, damage: &mut CrashEffects) {
        if let Operation::Allocate { inode, length } = *operation {
            self.redo(&Operation::Allocate { inode, length: random.below(length + 1) });
        }
        let Operation::Write { inode, offset, data, .. } = operation else { return };
        damage.torn += 1;
        let file = self.files.entry(*inode).or_default();
        if random.chance(0.5) {
            return file.put(*offset, &data[..random.below(data.len() as u64 + 1) as usize]);
        }
        for (start, sector) in sectors(*offset, data).filter(|_| random.chance(0.5)) {
            file.put(start, sector);
        }
    }

    pub(crate) fn take_prepared(&mut self) -> Option<(String, u64)> {
        let prepared = self.pending.extract_if(.., |one| matches!(one.operation, Operation::Prepare { .. }));
        let Operation::Prepare { name, length } = prepared.last()?.operation else { return None };
        Some((name, length))
    }

    /// A file that was created in the background may exist, completely or in part.
    fn leave_prepared(&mut self, name: String, length: u64, random: &mut Random) {
        if !self.names.contains_key(&name) && random.chance(0.5) && self.room() >= length {
            let inode = self.create(if random.chance(0.5) { length } else { random.below(length + 1) });
            self.names.insert(name, inode);
        }
    }
}

/// The sectors of a write, each with its position.
fn sectors(offset: u64, data: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    let head = (SECTOR - (offset % SECTOR as u64) as usize).min(data.len());
    let (first, rest) = data.split_at(head);
    let rest = rest.chunks(SECTOR).enumerate();
    std::iter::once((offset, first)).chain(rest.map(move |(n, s)| (offset + (head + n * SECTOR) as u64, s)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use atomix_storage_file::Disk;

    use super::*;
    use crate::sim::devices::disk::DiskCall;
    use crate::sim::devices::disk::SimDisk;

    fn read(disk: &mut SimDisk, name: &str) -> Option<Vec<u8>> {
        let mut bytes = vec![0; 8];
        let length = disk.read_at(name, 0, &mut bytes).ok()?;
        bytes.truncate(length);
        Some(bytes)
    }

    /// Possible contents of a file after a power cut.
    fn outcomes(tearing: bool, prepare: impl Fn(&mut SimDisk)) -> BTreeSet<Option<Vec<u8>>> {
        let one = |seed| {
            let mut disk = SimDisk::default();
            prepare(&mut disk);
            let wear = PowerLossModel { tearing, recycling: false };
            disk.lock().crash(CrashKind::Power, wear, &mut Random::of(seed));
            read(&mut disk, "a")
        };
        (0..200).map(one).collect()
    }

    fn make(disk: &mut SimDisk) {
        disk.allocate("a", 4).unwrap();
        disk.write_at("a", 0, &[b"old!"]).unwrap();
        disk.sync("a").unwrap();
        disk.sync_dir().unwrap();
    }

    #[test]
    fn synced_data_survives() {
        assert_eq!(outcomes(true, make), BTreeSet::from([Some(b"old!".to_vec())]));
    }

    #[test]
    fn a_name_needs_a_sync_of_its_own() {
        let found = outcomes(false, |disk| {
            disk.allocate("a", 4).unwrap();
            disk.sync("a").unwrap();
        });
        assert_eq!(found, BTreeSet::from([None, Some(vec![0; 4])]));
    }

    #[test]
    fn a_write_that_was_not_synced_is_kept_dropped_or_torn() {
        let write = |disk: &mut SimDisk| {
            make(disk);
            disk.write_at("a", 0, &[b"new?"]).unwrap();
        };
        let whole = [Some(b"old!".to_vec()), Some(b"new?".to_vec())];
        assert_eq!(outcomes(false, write), BTreeSet::from(whole.clone()));
        let torn = outcomes(true, write);
        assert!(
            torn.is_superset(&BTreeSet::from(whole)) && torn.contains(&Some(b"ned!".to_vec())),
            "{torn:?}"
        );
    }

    #[test]
    fn a_job_under_way_is_cut_between_two_operations() {
        // The second write comes after the sync of the first, so it can't exist alone.
        let found = outcomes(false, |disk| {
            make(disk);
            disk.lock().begin();
            disk.write_at("a", 0, &[b"1"]).unwrap();
            disk.sync("a").unwrap();
            disk.write_at("a", 1, &[b"2"]).unwrap();
            disk.lock().current = None;
        });
        let expected = [b"old!", b"1ld!", b"12d!"].map(|bytes| Some(bytes.to_vec()));
        assert_eq!(found, BTreeSet::from(expected));
    }

    #[test]
    fn a_job_that_is_done_is_synced() {
        let found = outcomes(true, |disk| {
            make(disk);
            disk.lock().begin();
            disk.write_at("a", 0, &[b"new?"]).unwrap();
            disk.sync("a").unwrap();
            disk.lock().current = None;
            disk.lock().complete(1);
        });
        assert_eq!(found, BTreeSet::from([Some(b"new?".to_vec())]));
    }

    #[test]
    fn a_killed_process_loses_nothing_that_the_system_had() {
        let mut disk = SimDisk::default();
        make(&mut disk);
        disk.rename("a", "b").unwrap();
        disk.write_at("b", 0, &[b"new?"]).unwrap();
        disk.lock().crash(CrashKind::Process, PowerLossModel::default(), &mut Random::of(1));
        assert_eq!((read(&mut disk, "a"), read(&mut disk, "b")), (None, Some(b"new?".to_vec())));
    }

    #[test]
    fn the_data_of_a_failed_sync_is_read_but_never_synced() {
        let found: BTreeSet<Option<Vec<u8>>> = (0..200)
            .map(|seed| {
                let mut disk = SimDisk::default();
                make(&mut disk);
                disk.write_at("a", 0, &[b"new?"]).unwrap();
                disk.lock().fail_next(Some(DiskCall::Sync));
                disk.sync("a").unwrap_err();
                assert!(disk.lock().failed);
                let random = &mut Random::of(seed);
                disk.lock().crash(CrashKind::Process, PowerLossModel::default(), random);
                assert_eq!(read(&mut disk, "a"), Some(b"new?".to_vec()), "from the system's memory");
                // A later sync stores only what was written after the failed one.
                disk.write_at("a", 2, &[b"X"]).unwrap();
                disk.sync("a").unwrap();
                disk.lock().crash(CrashKind::Power, PowerLossModel::default(), random);
                read(&mut disk, "a")
            })
            .collect();
        assert_eq!(found, BTreeSet::from([Some(b"olX!".to_vec()), Some(b"neX?".to_vec())]));
    }

    #[test]
    fn a_new_file_may_show_what_its_blocks_held() {
        let found: BTreeSet<Option<Vec<u8>>> = (0..200)
            .map(|seed| {
                let mut disk = SimDisk::default();
                disk.allocate("b", 1_024).unwrap();
                disk.write_at("b", 600, &[b"old!"]).unwrap();
                disk.sync("b").unwrap();
                disk.sync_dir().unwrap();
                disk.allocate("a", 1_024).unwrap();
                disk.write_at("a", 600, &[b"X"]).unwrap();
                let wear = PowerLossModel { tearing: false, recycling: true };
                disk.lock().crash(CrashKind::Power, wear, &mut Random::of(seed));
                let mut bytes = [0; 4];
                disk.read_at("a", 600, &mut bytes).ok().map(|length| bytes[..length].to_vec())
            })
            .collect();
        assert!(found.contains(&Some(b"Xld!".to_vec())), "{found:?}");
    }
}
