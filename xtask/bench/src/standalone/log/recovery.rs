//! Compares the time to recover a log that has no snapshot with the time to simply read the same bytes.
//!
//! The two measurements alternate. Both run with the files in the page cache (warm) and evicted from it
//! (cold).

use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::path::Path;
use std::time::Instant;

use atomix_storage::Storage as _;
use atomix_storage_file::{FileOptions, FileStorage, FolderDisk};
use harness::task::Result;
use rustix::fs::{Advice, fadvise};

use super::{LogFile, ROUNDS, Segment, segments};
use crate::measure::machine::counter;
use crate::measure::rounds::{ratios, spread};

const BATCHES: usize = 16_000;
const ENTRIES_PER_BATCH: usize = 64;

pub(super) fn run() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("log");
    LogFile::create(&data, FileOptions::default().segment_bytes)?.append(ENTRIES_PER_BATCH, BATCHES)?;
    let segments = segments(&data)?;
    for (cache, is_cold) in [("warm", false), ("cold", true)] {
        let prepare = || if is_cold { evict(&segments) } else { Ok(()) };
        let mut recoveries = Vec::new();
        let mut reads = Vec::new();
        let from_disk = || counter("/proc/self/io", "read_bytes");
        let before = from_disk()?;
        for _ in 0..ROUNDS {
            prepare()?;
            recoveries.push(milliseconds(|| recover(&data))?);
            prepare()?;
            reads.push(milliseconds(|| read(&segments))?);
        }
        ensure!(
            !is_cold || from_disk()? > before,
            "the files are in memory; set TMPDIR to a folder on a disk"
        );
        let ratios = ratios(&recoveries, &reads);
        println!("recovery, {cache}: {} ms, plain read {} ms", spread(&recoveries, 0), spread(&reads, 0));
        println!("ratio: {}", spread(&ratios, 2));
    }
    Ok(())
}

fn milliseconds(work: impl FnOnce() -> Result<()>) -> Result<f64> {
    let begin = Instant::now();
    work()?;
    Ok(begin.elapsed().as_secs_f64() * 1e3)
}

fn recover(data: &Path) -> Result<()> {
    let mut storage = FileStorage::open(Box::new(FolderDisk::open(data)?), FileOptions::default())?;
    let mut entries = 0;
    let found = storage.recover(&mut |_| entries += 1)?;
    ensure!(found.damage.is_empty(), "the log is corrupt: {:?}", found.damage);
    // A new log begins with one entry.
    ensure!(entries == 1 + BATCHES * ENTRIES_PER_BATCH, "the recovery has found {entries} entries");
    Ok(())
}

fn read(segments: &[Segment]) -> Result<()> {
    for (path, length) in segments {
        let contents = File::open(path)?.take(*length);
        io::copy(&mut BufReader::with_capacity(128 << 10, contents), &mut io::sink())?;
    }
    Ok(())
}

fn evict(segments: &[Segment]) -> Result<()> {
    for (path, _) in segments {
        let file = File::open(path)?;
        // The page cache drops only what is on the disk.
        file.sync_all()?;
        fadvise(&file, 0, None, Advice::DontNeed)?;
    }
    Ok(())
}
