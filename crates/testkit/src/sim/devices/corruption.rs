//! Disk faults that don't need a crash: corrupt bytes, missing files, lost or misdirected writes, and a lack
//! of free space.
//!
//! The storage backend's `mark` file records how far the log was synced. Whenever this module corrupts a
//! disk, it also makes that file durable, and protects it from power failures until the next restart.
//! Otherwise, the backend couldn't tell the corruption from a torn write.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::sim::devices::disk::{Image, Inode, Operation, PendingOperation};
use crate::sim::devices::file::{ByteDamage, File, SECTOR};
use crate::sim::run::random::Random;

/// Purpose of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FileKind {
    Log,
    Snapshot,
    /// One of two copies of identity, vote and term.
    Manifest,
    /// How far the log was synced.
    Mark,
}

/// When the corruption happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DamageTime {
    /// While the process is down.
    Down,
    /// While the process runs. The next start detects the corruption at the latest.
    Running,
    /// Right before the process reads the data for another server.
    Read,
}

/// Corruption of a file that a running server uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LiveDamage {
    Bytes(ByteDamage),
    /// Reads of a sector fail until the next start, which finds noise there.
    Unreadable,
    Truncated,
    Removed,
}

impl fmt::Display for LiveDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LiveDamage::Bytes(harm) => write!(f, "gets {harm}"),
            LiveDamage::Unreadable => f.write_str("gets an unreadable sector"),
            LiveDamage::Truncated => f.write_str("is cut short"),
            LiveDamage::Removed => f.write_str("is removed"),
        }
    }
}

/// Selects one of several files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FilePosition {
    First,
    Middle,
    Last,
}

/// How a write goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum WriteError {
    /// Stored at another place.
    Elsewhere,
    /// Not stored.
    Nowhere,
    /// Stored without one sector.
    InPart,
}

impl fmt::Display for WriteError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            WriteError::Elsewhere => "stored at another place",
            WriteError::Nowhere => "not stored",
            WriteError::InPart => "stored without one sector",
        })
    }
}

/// The next write to a file of this kind goes wrong.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StrayWrite {
    pub(crate) part: FileKind,
    pub(crate) way: WriteError,
    pub(crate) seed: u64,
}

/// State of a corrupt disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct Corruption {
    pub(crate) stray: Option<StrayWrite>,
    /// Describes the last write that went wrong.
    pub(crate) strayed: Option<String>,
    /// Whether anything was corrupted since the last start.
    harmed: bool,
    /// The copy of the manifest that may be corrupted. The other one must not be.
    pub(crate) manifest: Option<String>,
    /// Whether the mark may be corrupted. Then the end of the log must not be, because only the mark shows
    /// whether it is torn.
    mark: bool,
    /// Whether the log may be corrupted. Then the mark must not be.
    log: bool,
    /// Files and offsets of the sectors that can't be read.
    pub(crate) unreadable: Vec<(Inode, u64)>,
    /// Limit for the size of all files.
    quota: Option<u64>,
    /// Whether the disk tells its free space. Half of the limits make it do so from then on.
    tells_space: bool,
    /// Whether the disk has refused a write.
    refused: bool,
}

impl FileKind {
    /// Returns the purpose of a file by its name.
    pub(crate) fn of(name: &str) -> Option<FileKind> {
        use FileKind::{Log, Manifest, Mark, Snapshot};
        let prefixes = [("log-", Log), ("snapshot", Snapshot), ("manifest", Manifest), ("mark", Mark)];
        prefixes.into_iter().find(|(prefix, _)| name.starts_with(prefix)).map(|(_, part)| part)
    }
}

impl Image {
    /// Corrupts a random file of this kind. Returns a description, or `None` if there is no such file.
    pub(crate) fn rot(&mut self, part: FileKind, harm: ByteDamage, random: &mut Random) -> Option<String> {
        if !self.may_harm(part) {
            return None;
        }
        let name = self.victim(part, random)?;
        self.harm(&name, part);
        Some(format!("{harm} in {name} at byte {}", self.file(&name)?.rot(harm, random)?))
    }

    /// Corrupts a random file of this kind under a running server. Returns a description, or `None` if there is
    /// no such file.
    pub(crate) fn damage_in_use(
        &mut self,
        part: FileKind,
        harm: LiveDamage,
        random: &mut Random,
    ) -> Option<String> {
        // The loss of an unfinished snapshot is a failed write.
        let name = self.victim(part, random).filter(|name| self.may_harm(part) && !name.ends_with(".tmp"))?;
        let inode = *self.names.get(&name)?;
        // A power cut that undid these changes would bring a part of the file back.
        let is_settled = !self
            .pending
            .iter()
            .any(|one| one.changes(inode) && (part != FileKind::Mark || one.job.is_some()));
        if !is_settled && matches!(harm, LiveDamage::Truncated | LiveDamage::Removed) {
            return None;
        }
        self.harm(&name, part);
        let file = self.file(&name)?;
        match harm {
            LiveDamage::Bytes(harm) => drop(file.rot(harm, random)?),
            LiveDamage::Unreadable => {
                let sector = file.rot(ByteDamage::Noise, random)?;
                self.corruption.unreadable.push((inode, sector));
            }
            LiveDamage::Truncated => file.set_length(random.below(file.data.len() as u64 + 1)),
            LiveDamage::Removed => self.unlink(&name),
        }
        Some(format!("{name} {harm}"))
    }

    /// Corrupts all copies of the manifest.
    pub(crate) fn rot_manifest(&mut self, harm: ByteDamage, random: &mut Random) -> Option<String> {
        if self.names_of(FileKind::Manifest).len() < 2 {
            // With only one copy, a storage can't distinguish the corruption from an incomplete first write.
            return None;
        }
        let mut done = String::new();
        for name in self.names_of(FileKind::Manifest) {
            let file = self.file(&name)?;
            // Bytes after the end of the copy don't count, nor do zeros that replace zeros.
            let whole = file.manifest();
            file.data.truncate(whole.len());
            let mut at = file.rot(harm, random)?;
            while file.manifest() == whole && whole.iter().any(|byte| *byte != 0) {
                at = file.rot(harm, random)?;
            }
            done.push_str(&format!("{harm} in {name} at byte {at}; "));
        }
        self.corruption.harmed = true;
        Some(done)
    }

    /// Removes a file of this kind.
    pub(crate) fn lose(
        &mut self,
        part: FileKind,
        which: FilePosition,
        random: &mut Random,
    ) -> Option<String> {
        let all = self.names_of(part);
        let name = match (part, which) {
            // Storages detect a missing segment without the mark.
            (FileKind::Mark, _) if !self.may_harm(part) => return None,
            (FileKind::Manifest, _) => self.victim(part, random)?,
            (_, FilePosition::First) => all.first()?.clone(),
            (_, FilePosition::Middle) => all.get(all.len() / 2)?.clone(),
            (_, FilePosition::Last) => all.last()?.clone(),
        };
        self.harm(&name, part);
        self.unlink(&name);
        Some(format!("{name} is gone"))
    }

    fn unlink(&mut self, name: &str) {
        self.names.remove(name);
        self.durable_names.remove(name);
        self.pending.retain(|one| !matches!(&one.operation, Operation::Link { name: to, .. } if to == name));
        self.drop_unnamed();
    }

    /// A start has checked all files and repaired what it could.
    pub(crate) fn looked_over(&mut self) {
        // If there is no room, a copy of the manifest may still be missing.
        self.corruption.harmed = false;
        if self.has_whole_manifest() {
            // The manifest now contains what the start has found.
            self.corruption.mark = false;
            self.corruption.log = false;
            self.corruption.manifest = None;
        }
    }

    /// Limits the room to this number of further bytes, or removes the limit.
    pub(crate) fn limit(&mut self, more: Option<u64>) {
        self.corruption.quota = more.map(|more| self.used() + more);
        self.corruption.tells_space |= more.is_some_and(|more| more % 2 == 1);
    }

    /// Returns the free bytes and the size of the volume, if the disk tells them.
    pub(crate) fn free_and_total_bytes(&self) -> Option<(u64, u64)> {
        let total = self.corruption.quota.unwrap_or(1 << 40);
        self.corruption.tells_space.then(|| (total.saturating_sub(self.used()), total))
    }

    /// Whether there is a limit.
    pub(crate) fn is_limited(&self) -> bool {
        self.corruption.quota.is_some()
    }

    /// Whether the disk has refused a write since the last call.
    pub(crate) fn take_refused(&mut self) -> bool {
        std::mem::take(&mut self.corruption.refused)
    }

    pub(crate) fn file_names(&self) -> Vec<String> {
        self.names.keys().cloned().collect()
    }

    pub(crate) fn names_of(&self, part: FileKind) -> Vec<String> {
        self.names.keys().filter(|name| FileKind::of(name) == Some(part)).cloned().collect()
    }

    fn file(&mut self, name: &str) -> Option<&mut File> {
        self.files.get_mut(self.names.get(name)?)
    }

    /// Whether both copies of the manifest are there, with the same in them.
    pub(crate) fn has_whole_manifest(&self) -> bool {
        let content = |name: &String| self.files.get(&self.names[name]).map(File::manifest);
        matches!(&self.names_of(FileKind::Manifest)[..], [first, second, ..] if content(first) == content(second))
    }

    /// Selects a file to corrupt. For the manifest, it is the same copy until the next start.
    fn victim(&self, part: FileKind, random: &mut Random) -> Option<String> {
        if part == FileKind::Manifest && self.corruption.manifest.is_none() && !self.has_whole_manifest() {
            // The crash may have torn one copy just now, so the other must stay whole.
            return None;
        }
        let all = self.names_of(part);
        let drawn = all.get(random.below(all.len() as u64) as usize)?;
        let spoilt = self.corruption.manifest.as_ref().filter(|_| part == FileKind::Manifest);
        let named = spoilt.unwrap_or(drawn);
        all.contains(named).then(|| named.clone())
    }

    /// Whether a storage could distinguish further corruption of this kind from the effects of a power cut.
    pub(crate) fn may_harm(&self, part: FileKind) -> bool {
        match part {
            FileKind::Mark => !self.corruption.log,
            FileKind::Log => !self.corruption.mark,
            FileKind::Snapshot | FileKind::Manifest => true,
        }
    }

    pub(crate) fn harm(&mut self, name: &str, part: FileKind) {
        self.corruption.mark |= part == FileKind::Mark;
        self.corruption.log |= part == FileKind::Log;
        if part == FileKind::Manifest {
            self.corruption.manifest = Some(name.to_owned());
        }
        self.let_marks_settle();
    }

    /// Files whose changes a power cut must not undo, because that would be a second loss beside the corruption.
    pub(crate) fn steady_files(&self) -> Vec<Inode> {
        let mark = self.names.get("mark").copied().filter(|_| self.corruption.harmed);
        mark.into_iter().chain(self.other_copy()).collect()
    }

    /// The copy of the manifest that must stay whole.
    pub(crate) fn other_copy(&self) -> Option<Inode> {
        let bad = self.corruption.manifest.as_ref()?;
        self.names_of(FileKind::Manifest).iter().find(|name| *name != bad).map(|name| self.names[name])
    }

    /// Makes the mark durable, also at later power cuts until the next start.
    pub(crate) fn let_marks_settle(&mut self) {
        self.corruption.harmed = true;
        let Some(mark) = self.names.get("mark").copied() else { return };
        let settles = |one: &mut PendingOperation| one.changes(mark) && one.job.is_none() && !one.clean;
        for recorded in self.pending.extract_if(.., settles) {
            recorded.operation.apply_name(&mut self.durable_names);
        }
    }

    fn used(&self) -> u64 {
        let length = |inode: &Inode| self.files.get(inode).map_or(0, |file| file.length);
        self.names.values().map(length).sum()
    }

    pub(crate) fn room(&self) -> u64 {
        self.corruption.quota.map_or(u64::MAX, |quota| quota.saturating_sub(self.used()))
    }

    /// Returns how many of these bytes have room. If some do not, the write is refused.
    pub(crate) fn room_for(&mut self, more: u64) -> u64 {
        self.corruption.refused |= self.room() < more;
        self.room().min(more)
    }

    /// Plans that the next write of a kind goes wrong, or cancels the plan.
    pub(crate) fn stray_next(&mut self, stray: Option<StrayWrite>) {
        // Only one copy of the manifest may be corrupted. A misplaced write may corrupt the log.
        let is_second =
            |stray: &StrayWrite| stray.part == FileKind::Manifest && self.corruption.manifest.is_some();
        self.corruption.stray = stray.filter(|stray| self.may_harm(FileKind::Log) && !is_second(stray));
    }

    /// Takes the description of a write that has gone wrong.
    pub(crate) fn take_strayed(&mut self) -> Option<String> {
        self.corruption.strayed.take()
    }

    /// Lets this write go wrong, if that is planned. `data` then contains what stays at the intended place.
    /// Returns `None` unless the write has landed elsewhere.
    pub(crate) fn astray(&mut self, name: &str, inode: Inode, offset: u64, data: &mut Vec<u8>) -> Option<()> {
        let part = FileKind::of(name);
        let stray = self.corruption.stray.take_if(|stray| part == Some(stray.part) && !data.is_empty())?;
        let random = &mut Random::of(stray.seed);
        let mut old = self.files.get(&inode)?.bytes(offset, data.len());
        old.resize(data.len(), 0);
        self.harm(name, stray.part);
        self.corruption.strayed = Some(format!("a write to {name} at byte {offset} is {}", stray.way));
        if stray.way == WriteError::InPart {
            let sectors = data.len().div_ceil(SECTOR) as u64;
            let from = random.below(sectors) as usize * SECTOR;
            let to = (from + SECTOR).min(data.len());
            data[from..to].copy_from_slice(&old[from..to]);
            return None;
        }
        self.harm("", FileKind::Log);
        let mut meant = std::mem::replace(data, old);
        if stray.way == WriteError::Nowhere {
            return None;
        }
        // Misplaced writes hit neither the manifest nor the mark, because that would be a second fault.
        let names = [self.names_of(FileKind::Log), self.names_of(FileKind::Snapshot)].concat();
        let places: Vec<Inode> = names.iter().map(|name| self.names[name]).collect();
        let place =
            if random.chance(0.5) && places.contains(&inode) { inode } else { random.pick(&places)? };
        let length = self.files.get(&place)?.data.len();
        let at = random.below(length.div_ceil(SECTOR) as u64) * SECTOR as u64;
        meant.truncate(length.saturating_sub(at as usize));
        if (place, at) == (inode, offset) {
            return None;
        }
        self.put(place, at, meant);
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::io;

    use atomix_storage_file::Disk;

    use super::*;
    use crate::sim::devices::disk::SimDisk;
    use crate::sim::devices::file::SECTOR;
    use crate::sim::devices::power_loss::{CrashKind, PowerLossModel};

    /// A disk with two synced files of the log. Each is filled with its own byte.
    fn disk() -> SimDisk {
        let mut disk = SimDisk::default();
        for (name, byte) in [("log-1.seg", 1), ("log-2.seg", 2)] {
            disk.allocate(name, 2_048).unwrap();
            disk.write_at(name, 0, &[&[byte; 2_048]]).unwrap();
            disk.sync(name).unwrap();
        }
        disk.sync_dir().unwrap();
        disk
    }

    fn read(disk: &SimDisk, name: &str) -> Option<Vec<u8>> {
        let mut bytes = vec![0; 4_096];
        let length = disk.clone().read_at(name, 0, &mut bytes).ok()?;
        bytes.truncate(length);
        Some(bytes)
    }

    fn log(disk: &SimDisk) -> Vec<u8> {
        ["log-1.seg", "log-2.seg"].iter().flat_map(|name| read(disk, name).unwrap_or_default()).collect()
    }

    /// Number of bytes in the log that have changed.
    fn changed(disk: &SimDisk) -> usize {
        log(disk).iter().zip(log(&self::disk())).filter(|(now, before)| **now != *before).count()
    }

    #[test]
    fn damage_survives_a_power_cut() {
        for (harm, most) in [(ByteDamage::Bit, 1), (ByteDamage::Zeros, SECTOR), (ByteDamage::Noise, SECTOR)] {
            for seed in 0..20 {
                let disk = disk();
                let random = &mut Random::of(seed);
                assert!(disk.lock().rot(FileKind::Log, harm, random).is_some());
                let harmed = log(&disk);
                assert!((1..=most).contains(&changed(&disk)), "{harm:?}");
                disk.lock().crash(CrashKind::Power, PowerLossModel::default(), random);
                assert_eq!(log(&disk), harmed);
            }
        }
        assert_eq!(
            disk().lock().rot(FileKind::Snapshot, ByteDamage::Bit, &mut Random::of(1)),
            None,
            "there is none"
        );
    }

    #[test]
    fn a_lost_file_is_lost_for_good() {
        for (which, left) in [(FilePosition::First, "log-2.seg"), (FilePosition::Last, "log-1.seg")] {
            let disk = disk();
            assert!(disk.lock().lose(FileKind::Log, which, &mut Random::of(1)).is_some());
            disk.lock().crash(CrashKind::Power, PowerLossModel::default(), &mut Random::of(1));
            let names: Vec<String> = disk.clone().list().unwrap().into_iter().map(|(name, _)| name).collect();
            assert_eq!(names, [left]);
        }
    }

    #[test]
    fn one_copy_of_the_manifest_is_left_alone() {
        let names = ["manifest-0", "manifest-1"];
        for seed in 0..20 {
            let mut disk = SimDisk::default();
            for name in names {
                disk.allocate(name, 64).unwrap();
                disk.write_at(name, 0, &[&[1; 64]]).unwrap();
            }
            assert!(disk.lock().has_whole_manifest());
            for _ in 0..5 {
                disk.lock().rot(FileKind::Manifest, ByteDamage::Bit, &mut Random::of(seed));
            }
            disk.lock().stray_next(Some(StrayWrite {
                part: FileKind::Manifest,
                way: WriteError::Nowhere,
                seed,
            }));
            let whole = || names.iter().filter(|name| read(&disk, name) == Some(vec![1; 64])).count();
            assert_eq!(whole(), 1);
            disk.clone().write_at(names[0], 0, &[&[1; 64]]).unwrap();
            disk.clone().write_at(names[1], 0, &[&[1; 64]]).unwrap();
            assert_eq!(whole(), 2, "no write went astray");
            disk.lock().looked_over();
            disk.lock().rot_manifest(ByteDamage::Bit, &mut Random::of(seed));
            assert_eq!(whole(), 0);
        }
    }

    #[test]
    fn damage_of_the_whole_manifest_spares_no_copy() {
        let names = ["manifest-0", "manifest-1"];
        // The header names a length of 40 bytes, and their end is zeros. After them are the remains of a
        // longer copy.
        let mut copy = vec![1; 2_048];
        copy[24..28].copy_from_slice(&40u32.to_le_bytes());
        copy[80..104].fill(0);
        for (seed, harm) in (0..100)
            .flat_map(|seed| [(seed, ByteDamage::Bit), (seed, ByteDamage::Zeros), (seed, ByteDamage::Noise)])
        {
            let mut disk = SimDisk::default();
            for name in names {
                disk.allocate(name, 4_096).unwrap();
                disk.write_at(name, 0, &[&copy]).unwrap();
            }
            assert!(disk.lock().rot_manifest(harm, &mut Random::of(seed)).is_some());
            for name in names {
                assert_ne!(read(&disk, name).unwrap()[..104], copy[..104], "{harm:?} {seed}");
            }
        }
    }

    #[test]
    fn a_full_disk_refuses_a_write_and_keeps_the_part_that_fits() {
        let mut disk = disk();
        disk.lock().limit(Some(1_000));
        assert!(disk.lock().is_limited() && !disk.lock().take_refused());
        disk.write_at("log-1.seg", 0, &[&[8; 2_048]]).unwrap();
        let error = disk.allocate("log-3.seg", 1_001).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert!(disk.lock().take_refused());
        let error = disk.write_at("log-1.seg", 2_048, &[&[9; 3_000]]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert_eq!(read(&disk, "log-1.seg").unwrap().len(), 3_048);
        assert!(disk.allocate("log-3.seg", 1).is_err(), "what was begun takes room");
        disk.lock().limit(None);
        disk.allocate("log-3.seg", 5_000).unwrap();
        disk.remove("log-3.seg").unwrap();
        disk.lock().limit(Some(0));
        disk.remove("log-2.seg").unwrap();
        disk.allocate("log-3.seg", 2_048).unwrap();
    }

    #[test]
    fn a_mark_outlives_a_power_cut_where_something_was_harmed() {
        let kept = |harmed: bool| {
            let one = |seed| {
                let mut disk = disk();
                let random = &mut Random::of(seed);
                disk.allocate("mark", 8).unwrap();
                if harmed {
                    disk.lock().rot(FileKind::Log, ByteDamage::Bit, random);
                }
                disk.write_at("mark", 0, &[b"far"]).unwrap();
                disk.lock().crash(
                    CrashKind::Power,
                    PowerLossModel { tearing: true, recycling: true },
                    random,
                );
                read(&disk, "mark").is_some_and(|mark| mark.starts_with(b"far"))
            };
            (0..50).map(one).collect::<BTreeSet<bool>>()
        };
        assert_eq!(kept(true), BTreeSet::from([true]));
        assert_eq!(kept(false), BTreeSet::from([false, true]));
    }

    fn content(disk: &SimDisk, name: &str) -> Vec<u8> {
        let mut bytes = vec![0; 2_048];
        disk.clone().read_at(name, 0, &mut bytes).unwrap();
        bytes
    }

    /// Results of a synced write that goes wrong, over many seeds.
    fn written(way: WriteError) -> BTreeSet<(usize, usize, usize)> {
        let one = |seed| {
            let mut disk = disk();
            disk.lock().stray_next(Some(StrayWrite { part: FileKind::Log, way, seed }));
            disk.write_at("log-1.seg", 0, &[&[8; 1_024]]).unwrap();
            disk.sync("log-1.seg").unwrap();
            assert!(disk.lock().take_strayed().is_some());
            let (first, second) = (content(&disk, "log-1.seg"), content(&disk, "log-2.seg"));
            let eights = |bytes: &[u8]| bytes.iter().filter(|byte| **byte == 8).count();
            // The next write works.
            disk.write_at("log-1.seg", 0, &[&[9; 1_024]]).unwrap();
            assert!(content(&disk, "log-1.seg").starts_with(&[9; 1_024]));
            (eights(&first[..1_024]), eights(&first[1_024..]), eights(&second))
        };
        (0..200).map(one).collect()
    }

    #[test]
    fn a_write_lands_nowhere_elsewhere_or_in_part() {
        assert_eq!(written(WriteError::Nowhere), BTreeSet::from([(0, 0, 0)]));
        assert_eq!(written(WriteError::InPart), BTreeSet::from([(512, 0, 0)]));
        let elsewhere = written(WriteError::Elsewhere);
        assert!(elsewhere.contains(&(0, 0, 1_024)) && elsewhere.contains(&(0, 1_024, 0)), "{elsewhere:?}");
        assert!(elsewhere.contains(&(0, 0, 512)), "at the end there is less room");
    }
}
