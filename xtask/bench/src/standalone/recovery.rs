//! `cargo xtask bench recovery`: recovery of a log without a snapshot, beside `cat` of the same bytes.
//!
//! Each time, a new process recovers the log and counts the entries. `cat` reads the same part of the
//! segments. The two take turns, with the files in the system's page cache (warm) and without (cold).
//!
//! Two more rows show a process that keeps all entries in memory, as a server does until they are applied.
//! Most of the additional time goes into the allocation of memory. No ratio is required of them.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use atomix_storage::Storage;
use atomix_storage_file::{FileOptions, FileStorage, FolderDisk};
use harness::command::{output, pass};
use harness::server::{files, used};
use harness::task::{End, Result};
use rustix::fs::{Advice, fadvise};

use super::log::{ENTRY_BYTES, LogFile};
use super::table::print_table;
use crate::measure::machine::{counter, mib};
use crate::measure::rounds::{median, ratios, spread};

/// Entries of the log.
const ENTRIES: usize = 1_000_000;
/// Entries in a batch.
const BATCH: usize = 64;
/// Rounds of each row.
const ROUNDS: usize = 9;
/// Greatest ratio of the time for recovery to that of `cat`.
const MAX_RATIO: f64 = 3.0;

/// Measures. Returns whether recovery is fast enough.
pub(super) fn run() -> Result<bool> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data");
    println!("recovery: {ENTRIES} entries of {ENTRY_BYTES} B in batches of {BATCH}, no snapshot");
    let mut log = LogFile::create(&data, FileOptions::default().segment_bytes)?;
    let took = log.append(BATCH, ENTRIES.div_ceil(BATCH))?;
    drop(log);
    let (whole, last) = segments(&data)?;
    let bytes = whole.iter().flat_map(|path| path.metadata()).map(|file| file.len()).sum::<u64>() + last.1;
    println!("written in {:.1} s: {} segments, {:.0} MiB", took.as_secs_f64(), whole.len() + 1, mib(bytes));
    let mut rows = Vec::new();
    let mut enough = true;
    for (cold, keeps) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut recoveries = Vec::new();
        let mut cats = Vec::new();
        let mut read = 0;
        for _ in 0..ROUNDS {
            prepare(&data, cold)?;
            let (time, from_disk) = recover_in_a_process(&data, keeps)?;
            recoveries.push(time);
            read = from_disk;
            prepare(&data, cold)?;
            cats.push(cat(&whole, &last)?);
        }
        enough &= keeps || median(&ratios(&recoveries, &cats)) <= MAX_RATIO;
        rows.push(vec![
            ("entries", if keeps { "kept" } else { "handed out" }.into()),
            ("system's memory", if cold { "cold" } else { "warm" }.into()),
            ("recovery, ms", spread(&recoveries, 0)),
            ("cat, ms", spread(&cats, 0)),
            ("ratio", spread(&ratios(&recoveries, &cats), 2)),
            ("MiB from the disk", format!("{:.0}", mib(read))),
        ]);
    }
    print_table(&rows);
    println!("medians of {ROUNDS} rounds [least-most]; the first two ratios must be at most {MAX_RATIO}");
    Ok(enough)
}

/// Recovers a log in a process of its own. Prints the time in milliseconds, and the bytes that came from the
/// disk.
pub(crate) fn child(data: &Path, keeps: bool) -> Result<End> {
    let begin = Instant::now();
    let mut storage = FileStorage::open(Box::new(FolderDisk::open(data)?), FileOptions::default())?;
    let mut entries = 0_usize;
    let mut bytes = 0;
    let mut kept = Vec::new();
    let found = storage.recover(&mut |entry| {
        entries += 1;
        bytes += entry.payload.len();
        if keeps {
            kept.push(entry);
        }
    })?;
    let time = begin.elapsed();
    ensure!(!keeps || kept.len() == entries, "of {entries} entries {} were kept", kept.len());
    ensure!(found.damage.is_empty(), "the log is corrupt: {:?}", found.damage);
    // The log begins with one more entry.
    ensure!(entries > ENTRIES && bytes == entries * ENTRY_BYTES, "found {entries} entries, {bytes} bytes");
    println!("{} {}", time.as_secs_f64() * 1e3, counter("/proc/self/io", "read_bytes")?);
    Ok(End::Passed)
}

/// Returns the time in milliseconds, and the bytes that came from the disk.
fn recover_in_a_process(data: &Path, keeps: bool) -> Result<(f64, u64)> {
    let mut child = Command::new(std::env::current_exe()?);
    child.arg("recover").arg(data);
    if keeps {
        child.arg("--keep");
    }
    let text = output(&mut child)?;
    let (time, read) = text.trim().split_once(' ').ok_or("the recovery has printed no figures")?;
    Ok((time.parse()?, read.parse()?))
}

/// Reads the segments with `cat`, and returns the time in milliseconds.
fn cat(whole: &[PathBuf], (last, written): &(PathBuf, u64)) -> Result<f64> {
    let begin = Instant::now();
    pass(Command::new("cat").args(whole).stdout(Stdio::null()))?;
    pass(Command::new("head").args(["-c", &written.to_string()]).arg(last).stdout(Stdio::null()))?;
    Ok(begin.elapsed().as_secs_f64() * 1e3)
}

/// Brings all files into the page cache, or removes them from it.
fn prepare(data: &Path, cold: bool) -> Result<()> {
    for name in files(data)?.keys() {
        let file = File::open(data.join(name))?;
        // The system can only drop what is on the disk.
        file.sync_all()?;
        if cold {
            fadvise(&file, 0, None, Advice::DontNeed)?;
        } else {
            std::io::copy(&mut &file, &mut std::io::sink())?;
        }
    }
    // The programs themselves should be in the page cache.
    ["cat", "head"].into_iter().try_for_each(|program| pass(Command::new(program).arg("/dev/null")))
}

/// Returns the full segments, and the last one with the length of its contents.
fn segments(data: &Path) -> Result<(Vec<PathBuf>, (PathBuf, u64))> {
    let names = files(data)?.into_keys().filter(|name| name.starts_with("log-"));
    let mut paths: Vec<PathBuf> = names.map(|name| data.join(name)).collect();
    // The log may have prepared a next segment, which is still empty.
    while let Some(last) = paths.pop() {
        let written = used(&std::fs::read(&last)?) as u64;
        if written > 0 {
            return Ok((paths, (last, written)));
        }
    }
    Err("there is no log".into())
}
