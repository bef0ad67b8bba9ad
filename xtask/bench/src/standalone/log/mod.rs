//! `cargo xtask bench log`: compares log appends with a raw loop of one write and one `fdatasync`.
//!
//! Both write to zero-filled files of the same length in the same directory. In a single call, the raw loop
//! writes as many bytes as the log writes for a batch, including the headers, trailer and mark. The two
//! alternate every few batches, so that other load on the machine slows both equally.
//!
//! In the first two rows, neither file grows, and the rounds finish before the log would prepare its next
//! segment. The third row imitates a long-running server. It uses segments of the default length, takes a
//! small snapshot for each one, and compacts the log, which recycles the segments.
//!
//! Every row therefore measures a log that reuses its files. A new log only reserves space for its files and
//! syncs more slowly, as the `young` row of `bench peers` shows. The ratios depend on the CPU and disk, so
//! the benchmark doesn't enforce a limit on them.

mod recovery;

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{
    ClusterTime, Configuration, Entry, EntryId, EntryKind, Identity, Incarnation, Index, Term, WriteBatch,
};
use atomix_storage::Storage;
use atomix_storage_file::{FileOptions, FileStorage, FolderDisk};
use bytes::Bytes;
use harness::server::used;
use harness::task::Result;

use super::table::{Row, print_table};
use crate::measure::machine::{PIECE, RawFile, counter};
use crate::measure::rounds::{median, ratios, spread};

/// The rows.
const CASES: [Case; 3] = [
    Case { entries: 1, batches: 6_000, rolls: false },
    Case { entries: 64, batches: 2_000, rolls: false },
    Case { entries: 64, batches: 4_000, rolls: true },
];
/// Length of an entry's payload.
const ENTRY_BYTES: usize = 256;
/// Upper bounds for an entry in the log, and for a batch without its entries.
const RECORD_BYTES: usize = ENTRY_BYTES + 80;
const BATCH_BYTES: usize = 200;
/// Rounds of each row.
const ROUNDS: usize = 5;
/// Batches between two turns.
const TURN: usize = 20;
/// Batches before the measurement.
const WARM_UP: usize = 500;

/// One row.
#[derive(Clone, Copy, Debug)]
struct Case {
    /// Entries in a batch.
    entries: usize,
    /// Batches in a round.
    batches: usize,
    /// Whether the log goes from segment to segment.
    rolls: bool,
}

pub(super) fn run() -> Result<()> {
    println!("log: FileStorage::write beside pwrite + fdatasync of as many bytes");
    println!(
        "entries of {ENTRY_BYTES} B, files in {}, filled with zeros like reused segments",
        std::env::temp_dir().display()
    );
    let mut rows = Vec::new();
    for case in CASES {
        measure(case, &mut rows)?;
    }
    print_table(&rows);
    println!("medians of {ROUNDS} rounds [least-most]");
    recovery::run()
}

/// Adds a row.
fn measure(Case { entries, batches, rolls }: Case, rows: &mut Vec<Row>) -> Result<()> {
    let folder = tempfile::tempdir()?;
    // In the second half of a segment the log prepares the next one.
    let in_all = WARM_UP + ROUNDS * batches;
    let length = (2 * in_all * (entries * RECORD_BYTES + BATCH_BYTES)).next_multiple_of(PIECE) as u64;
    let segment = if rolls { FileOptions::default().segment_bytes } else { length };
    let data = folder.path().join("log");
    let mut log = LogFile::create(&data, segment)?;
    write_zeros(&data)?;
    let before = counter("/proc/thread-self/io", "wchar")?;
    log.append(entries, WARM_UP)?;
    let bytes = (counter("/proc/thread-self/io", "wchar")? - before) as usize / WARM_UP;
    ensure!(bytes <= entries * RECORD_BYTES + BATCH_BYTES, "batches of {bytes} bytes outgrow the segment");
    let mut raw = RawFile::new(tempfile::tempfile_in(folder.path())?, length)?;
    let batch = vec![0x5a; bytes];
    raw.repeat(&batch, WARM_UP)?;
    let mut of_log = Vec::new();
    let mut of_raw = Vec::new();
    for _ in 0..ROUNDS {
        let mut log_time = Duration::ZERO;
        let mut raw_time = Duration::ZERO;
        for turn in 1..=batches / TURN {
            log_time += log.append(entries, TURN)?;
            if rolls && turn % (segment as usize / bytes / TURN) == 0 {
                log_time += log.compact()?;
            }
            raw_time += raw.repeat(&batch, TURN)?;
        }
        of_log.push(batches as f64 / log_time.as_secs_f64());
        of_raw.push(batches as f64 / raw_time.as_secs_f64());
    }
    rows.push(vec![
        ("entries a batch", format!("{entries}{}", if rolls { ", from segment to segment" } else { "" })),
        ("bytes a batch", bytes.to_string()),
        ("log, batches/s", spread(&of_log, 0)),
        ("raw, batches/s", spread(&of_raw, 0)),
        ("log, entries/s", format!("{:.0}", median(&of_log) * entries as f64)),
        ("ratio", spread(&ratios(&of_log, &of_raw), 2)),
    ]);
    Ok(())
}

/// A file of the log, and its length without the zeros at its end.
type Segment = (PathBuf, u64);

fn segments(data: &Path) -> Result<Vec<Segment>> {
    let mut segments = Vec::new();
    for entry in fs::read_dir(data)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with("log-") {
            segments.push((entry.path(), used(&fs::read(entry.path())?) as u64));
        }
    }
    Ok(segments)
}

/// Writes the unused part of each segment, as in a reused file. The log only reserves the space of a large new
/// segment, and a sync in reserved space must also change the file system's records.
fn write_zeros(data: &Path) -> Result<()> {
    for (path, used) in segments(data)? {
        let mut file = File::options().write(true).open(path)?;
        let unused = file.metadata()?.len() - used;
        file.seek(SeekFrom::Start(used))?;
        io::copy(&mut io::repeat(0).take(unused), &mut file)?;
        file.sync_all()?;
    }
    Ok(())
}

/// A log, and its last index.
struct LogFile {
    storage: FileStorage,
    last: Index,
}

impl LogFile {
    /// Creates a log with one entry.
    fn create(directory: &Path, segment_bytes: u64) -> Result<LogFile> {
        let disk = Box::new(FolderDisk::open(directory)?);
        let mut storage = FileStorage::open(disk, FileOptions { segment_bytes })?;
        storage.recover(&mut |_| {})?;
        let identity = Some(Identity { incarnation: Incarnation(7) });
        storage.write(&WriteBatch { identity, ..WriteBatch::default() })?;
        let mut log = LogFile { storage, last: Index::ZERO };
        // The first entry creates the first segment.
        log.append(1, 1)?;
        Ok(log)
    }

    /// Appends batches, and returns how long that took.
    fn append(&mut self, entries: usize, batches: usize) -> Result<Duration> {
        let payload = Bytes::from(vec![0x5a; ENTRY_BYTES]);
        let mut entry = || {
            self.last = self.last.next();
            let id = EntryId::new(Term(1), self.last);
            let payload = payload.clone();
            Entry { id, time: ClusterTime(self.last.0), kind: EntryKind::Session, payload }
        };
        let batch = |_| WriteBatch { entries: (0..entries).map(|_| entry()).collect(), ..Default::default() };
        let batches: Vec<WriteBatch> = (0..batches).map(batch).collect();
        let begin = Instant::now();
        for batch in &batches {
            self.storage.write(batch)?;
        }
        Ok(begin.elapsed())
    }

    /// Takes a small snapshot and drops the entries before it. Returns how long its publication and the
    /// compaction took.
    fn compact(&mut self) -> Result<Duration> {
        let last = EntryId::new(Term(1), self.last);
        let time = ClusterTime(self.last.0);
        let mut writer = self.storage.snapshot_writer()?;
        writer.begin(last)?;
        writer.write(&[7; 100])?;
        let (size, checksum) = writer.written();
        let meta = SnapshotMeta { last, time, configuration: Configuration::default(), size, checksum };
        writer.finish(&meta)?;
        let begin = Instant::now();
        self.storage.publish(&meta)?;
        self.storage.compact(self.last)?;
        Ok(begin.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_raw_loop_writes_what_the_log_does() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let mut log = LogFile::create(&folder.path().join("log"), 1 << 20).expect("creates");
        let before = counter("/proc/thread-self/io", "wchar").expect("counted");
        log.append(4, 10).expect("appends");
        let bytes = (counter("/proc/thread-self/io", "wchar").expect("counted") - before) / 10;
        assert!((4 * ENTRY_BYTES as u64..8 * ENTRY_BYTES as u64).contains(&bytes), "{bytes} bytes a batch");
        let file = tempfile::tempfile().expect("a file");
        let mut raw = RawFile::new(file.try_clone().expect("a handle"), 1 << 20).expect("creates");
        let before = counter("/proc/thread-self/io", "wchar").expect("counted");
        raw.repeat(&vec![0x5a; bytes as usize], 10).expect("appends");
        assert_eq!(counter("/proc/thread-self/io", "wchar").expect("counted") - before, 10 * bytes);
        assert_eq!(file.metadata().expect("there").len(), 1 << 20, "it does not grow");
    }
}
