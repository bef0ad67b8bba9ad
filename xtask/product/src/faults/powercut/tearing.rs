//! Creates torn writes, in which only part of a batch of log entries reaches the disk before the power fails.
//!
//! A real disk writes one sector at a time, so any subset of a write's sectors may survive a power failure.
//! To imitate this, the task reads each server's last batch just before the cut, when it may not be synced
//! yet. Just after the cut, it writes some of that batch's sectors to the disk.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use atomix_protocol::Index;
use atomix_storage::StorageError;
use atomix_storage_file::inspect::{Inspection, Part, Report};
use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use crate::command::output;
use crate::task::{Context as _, Result};

const SECTOR: u64 = 512;

/// Offset of a sector on the disk, and its contents.
type Sector = (u64, Vec<u8>);

/// Returns some sectors of the last batch of a log, but not all.
pub(super) fn half(directory: &Path, random: &mut Xoshiro256PlusPlus) -> Result<Vec<Sector>> {
    let Some((file, begin, end)) = last_batch(directory)? else { return Ok(Vec::new()) };
    let path = directory.join(file);
    let bytes = fs::read(&path).context(path.display())?;
    let sectors: Vec<u64> = (begin / SECTOR..end.div_ceil(SECTOR)).collect();
    if sectors.len() < 2 {
        return Ok(Vec::new());
    }
    let places = runs(&output(Command::new("filefrag").args(["-e", "-b512"]).arg(&path))?);
    ensure!(!places.is_empty(), "filefrag reports no sectors of {}", path.display());
    let first = random.random_range(1..sectors.len());
    let written: Vec<u64> = match random.random_range(0..4) {
        0 => sectors[..first].to_vec(),
        1 => sectors[first..].to_vec(),
        2 => sectors.iter().copied().filter(|sector| *sector != sectors[first]).collect(),
        _ => sectors.iter().copied().filter(|_| random.random_bool(0.5)).collect(),
    };
    let sector = |sector: u64| {
        let at = usize::try_from(sector * SECTOR).ok()?;
        let bytes = bytes.get(at..at + SECTOR as usize)?;
        let (begin, place) = places.range(..=sector).next_back()?;
        Some(((place + sector - begin) * SECTOR, bytes.to_vec()))
    };
    Ok(written.into_iter().filter_map(sector).collect())
}

/// Returns the segment of a log's last batch, with the begin and the end of the batch.
fn last_batch(directory: &Path) -> Result<Option<(String, u64, u64)>> {
    let Some((report, mut inspection)) = inspect(directory)? else { return Ok(None) };
    let Some(newest) = report.segments.iter().rfind(|file| file.part == Part::Log) else { return Ok(None) };
    let mut last = None;
    inspection.records(Index(0), Index(u64::MAX), &mut |record| {
        let begins_batch = last.is_none_or(|(batch, _)| batch < record.batch);
        if *record.file == *newest.file && begins_batch {
            last = Some((record.batch, record.offset));
        }
    })?;
    Ok(last.map(|(_, begin)| (newest.file.clone(), begin, newest.end)))
}

/// Inspects a data directory. Returns `None` if it is not one yet.
pub(super) fn inspect(directory: &Path) -> Result<Option<(Report, Inspection)>> {
    match Inspection::of_directory(directory).and_then(|mut opened| Ok((opened.report()?, opened))) {
        // The power failed before the server had synced anything.
        Err(StorageError::Foreign(_) | StorageError::Unusable(_)) => Ok(None),
        found => found.map(Some).context(directory.display()),
    }
}

/// Returns where each run of a file's sectors begins: in the file, and on the disk.
///
/// Reads the output of filefrag: ` 0: 0.. 127: 272384.. 272511: 128: last,eof`.
fn runs(output: &str) -> BTreeMap<u64, u64> {
    let runs = output.lines().filter_map(|line| {
        let mut columns = line.split(':');
        columns.next()?.trim().parse::<u64>().ok()?;
        let mut begin = || columns.next()?.split_once("..")?.0.trim().parse().ok();
        Some((begin()?, begin()?))
    });
    runs.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_places_of_a_file_are_read() {
        let said = "\
Filesystem type is: ef53
File size of log is 65536 (128 blocks of 512 bytes)
 ext:     logical_offset:        physical_offset: length:   expected: flags:
   0:        0..      63:     272384..    272447:     64:
   1:       64..     127:     300000..    300063:     64:     272448: last,eof
log: 2 extents found
";
        assert_eq!(runs(said), [(0, 272_384), (64, 300_000)].into());
    }
}
