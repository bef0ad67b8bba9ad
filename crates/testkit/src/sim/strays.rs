//! Lost, misplaced and incomplete writes that the disk reports as complete.

use super::decay::{Part, Stray, Way};
use super::disk::{Image, Inode};
use super::file::SECTOR;
use super::random::Random;

impl Image {
    /// Plans that the next write of a kind goes wrong, or cancels the plan.
    pub(super) fn stray_next(&mut self, stray: Option<Stray>) {
        // Only one copy of the manifest may be damaged. A misplaced write may damage the log.
        let is_second = |stray: &Stray| stray.part == Part::Manifest && self.decay.manifest.is_some();
        self.decay.stray = stray.filter(|stray| self.may_harm(Part::Log) && !is_second(stray));
    }

    /// Takes the description of a write that has gone wrong.
    pub(super) fn take_strayed(&mut self) -> Option<String> {
        self.decay.strayed.take()
    }

    /// Lets this write go wrong, if that is planned. `data` then contains what stays at the intended place. Returns
    /// `None` unless the write has landed elsewhere.
    pub(super) fn astray(&mut self, name: &str, inode: Inode, offset: u64, data: &mut Vec<u8>) -> Option<()> {
        let part = Part::of(name);
        let stray = self.decay.stray.take_if(|stray| part == Some(stray.part) && !data.is_empty())?;
        let random = &mut Random::of(stray.seed);
        let mut old = self.files.get(&inode)?.bytes(offset, data.len());
        old.resize(data.len(), 0);
        self.harm(name, stray.part);
        self.decay.strayed = Some(format!("{:?} instead of {name} at {offset}", stray.way));
        if stray.way == Way::InPart {
            let sectors = data.len().div_ceil(SECTOR) as u64;
            let from = random.below(sectors) as usize * SECTOR;
            let to = (from + SECTOR).min(data.len());
            data[from..to].copy_from_slice(&old[from..to]);
            return None;
        }
        self.harm("", Part::Log);
        let mut meant = std::mem::replace(data, old);
        if stray.way == Way::Nowhere {
            return None;
        }
        // Misplaced writes hit neither the manifest nor the mark, because that would be a second fault.
        let names = [self.names_of(Part::Log), self.names_of(Part::Snapshot)].concat();
        let places: Vec<Inode> = names.iter().map(|name| self.names[name]).collect();
        let place =
            if random.chance(0.5) && places.contains(&inode) { inode } else { random.pick(&places)? };
        let length = self.files.get(&place)?.data.len();
        let at = random.below(length.div_ceil(SECTOR) as u64) * SECTOR as u64;
        meant.truncate(length.saturating_sub(at as usize));
        ((place, at) != (inode, offset)).then(|| self.put(place, at, meant))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use atomix_storage_file::Disk;

    use super::*;
    use crate::sim::disk::SimDisk;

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

    fn read(disk: &SimDisk, name: &str) -> Vec<u8> {
        let mut bytes = vec![0; 2_048];
        disk.clone().read_at(name, 0, &mut bytes).unwrap();
        bytes
    }

    /// Results of a synced write that goes wrong, over many seeds.
    fn written(way: Way) -> BTreeSet<(usize, usize, usize)> {
        let one = |seed| {
            let mut disk = disk();
            disk.lock().stray_next(Some(Stray { part: Part::Log, way, seed }));
            disk.write_at("log-1.seg", 0, &[&[8; 1_024]]).unwrap();
            disk.sync("log-1.seg").unwrap();
            assert!(disk.lock().take_strayed().is_some());
            let (first, second) = (read(&disk, "log-1.seg"), read(&disk, "log-2.seg"));
            let eights = |bytes: &[u8]| bytes.iter().filter(|byte| **byte == 8).count();
            // The next write works.
            disk.write_at("log-1.seg", 0, &[&[9; 1_024]]).unwrap();
            assert!(read(&disk, "log-1.seg").starts_with(&[9; 1_024]));
            (eights(&first[..1_024]), eights(&first[1_024..]), eights(&second))
        };
        (0..200).map(one).collect()
    }

    #[test]
    fn a_write_lands_nowhere_elsewhere_or_in_part() {
        assert_eq!(written(Way::Nowhere), BTreeSet::from([(0, 0, 0)]));
        assert_eq!(written(Way::InPart), BTreeSet::from([(512, 0, 0)]));
        let elsewhere = written(Way::Elsewhere);
        assert!(elsewhere.contains(&(0, 0, 1_024)) && elsewhere.contains(&(0, 1_024, 0)), "{elsewhere:?}");
        assert!(elsewhere.contains(&(0, 0, 512)), "at the end there is less room");
    }
}
