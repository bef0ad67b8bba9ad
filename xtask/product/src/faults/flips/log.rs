//! An independent parser for the log's segment files.

use super::layout::{HEADER, header, u32_at, u64_at};
use crate::copy::Files;
use crate::server::segment_number;

/// Records begin at multiples of this.
const ALIGNMENT: usize = 8;
const TRUNCATION: u8 = 1;
const TRAILER: u8 = 3;

/// A segment with a part of the log.
#[derive(Clone, Debug)]
pub(super) struct LogFile {
    pub(super) name: String,
    pub(super) number: u64,
    /// Index and term of the last entry before the segment.
    pub(super) base: (u64, u64),
    /// The segment before it, or zero, and where that one ends.
    follows: (u64, usize),
    seed: u32,
    pub(super) records: Vec<Record>,
    pub(super) length: usize,
}

impl LogFile {
    /// Returns where the next record would begin.
    pub(super) fn end(&self) -> usize {
        self.records.last().map_or(HEADER, Record::end)
    }

    /// Returns the checksum that the next record must repeat.
    fn chain(&self) -> u32 {
        self.records.last().map_or(self.seed, |record| record.crc)
    }
}

/// An intact record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) at: usize,
    /// Length of its payload.
    pub(super) length: usize,
    kind: u8,
    pub(super) batch: u64,
    /// Index and term.
    pub(super) id: (u64, u64),
    /// Checksum of its header.
    crc: u32,
    /// Kind, time, and checksum of the payload. They are equal in all logs that have the entry.
    pub(super) content: (u8, u64, u32),
}

impl Record {
    pub(super) fn is_trailer(&self) -> bool {
        self.kind == TRAILER
    }

    /// Offset of the next record.
    pub(super) fn end(&self) -> usize {
        self.at + HEADER + self.length.next_multiple_of(ALIGNMENT)
    }
}

/// Returns the segments of the log in order.
///
/// # Errors
/// If a segment does not follow the one before, or has no valid header.
pub(super) fn read(image: &Files) -> Result<Vec<LogFile>, String> {
    let mut files = Vec::<LogFile>::new();
    let mut headless = Vec::new();
    // The names have a fixed length, so their order is that of the numbers.
    for (name, bytes) in image {
        let Some(number) = segment_number(name) else { continue };
        let Some(file) = segment(name, number, bytes) else {
            headless.push(name);
            continue;
        };
        // Only a segment behind the newest one may lack its header: it is prepared for later entries.
        ensure!(headless.is_empty(), "no valid header in {headless:?}");
        if let Some(before) = files.last_mut() {
            // The log has gone on in this segment, so later records of the one before do not count.
            before.records.retain(|record| record.end() <= file.follows.1);
            let wanted = (file.follows, file.seed);
            let found = ((before.number, before.end()), before.chain());
            ensure!(wanted == found, "{name} follows segment, end and checksum {wanted:?}, not {found:?}");
        }
        files.push(file);
    }
    Ok(files)
}

/// Entries of the log after all truncations.
#[derive(Clone, Debug, Default)]
pub(super) struct Contents {
    /// Index and term of the entry before the first one.
    pub(super) base: (u64, u64),
    /// In ascending order of the index, without a gap.
    pub(super) entries: Vec<Record>,
}

impl Contents {
    pub(super) fn last(&self) -> (u64, u64) {
        self.entries.last().map_or(self.base, |entry| entry.id)
    }

    /// Whether the log has an entry, or begins right behind it.
    pub(super) fn holds(&self, id: (u64, u64)) -> bool {
        id == self.base || self.entries.iter().any(|entry| entry.id == id)
    }
}

/// Returns the entries of the log after all truncations.
///
/// # Errors
/// If an index is missing, or a batch has no trailer.
pub(super) fn contents(files: &[LogFile]) -> Result<Contents, String> {
    let base = files.first().map_or((0, 0), |file| file.base);
    let mut contents = Contents { base, entries: Vec::new() };
    for LogFile { name, base, records, .. } in files {
        ensure!(*base == contents.last(), "{name} begins after {base:?}, not {:?}", contents.last());
        for record in records {
            let id = record.id;
            let last = contents.last();
            match record.kind {
                TRAILER => ensure!(id == last, "{name} at {}: trailer of {id:?} after {last:?}", record.at),
                TRUNCATION if contents.holds(id) => contents.entries.retain(|entry| entry.id.0 <= id.0),
                TRUNCATION => contents = Contents { base: id, entries: Vec::new() },
                _ if id.0 == last.0 + 1 && id.1 >= last.1 => contents.entries.push(record.clone()),
                _ => bail!("{name} at {}: {id:?} after {last:?}", record.at),
            }
        }
        ensure!(records.last().is_none_or(Record::is_trailer), "{name}: its last batch has no end");
    }
    Ok(contents)
}

/// Reads a segment up to its last intact record. Returns `None` if it has no valid header.
fn segment(name: &str, number: u64, bytes: &[u8]) -> Option<LogFile> {
    let head = header(bytes, 0, *b"ATOMIXLG").filter(|head| u64_at(head, 16) == number)?;
    let skipped = u32_at(head, 52);
    let before = if skipped == u32::MAX { 0 } else { number - 1 - u64::from(skipped) };
    let follows = (before, u32_at(head, 56) as usize * ALIGNMENT);
    let base = (u64_at(head, 32), u64_at(head, 40));
    let seed = u32_at(head, 48);
    let length = bytes.len();
    let mut file = LogFile { name: name.into(), number, base, follows, seed, records: Vec::new(), length };
    while let Some(record) = record(&file, bytes) {
        file.records.push(record);
    }
    Some(file)
}

/// Reads the record behind those read so far.
fn record(file: &LogFile, bytes: &[u8]) -> Option<Record> {
    let at = file.end();
    let (head, rest) = bytes.get(at..)?.split_at_checked(HEADER)?;
    let length = u32_at(head, 0) as usize;
    let payload_crc = u32_at(head, 12);
    let crc = u32_at(head, 60);
    let sealed = crc == crc32c::crc32c_append(file.seed, &head[..60]);
    let chained = u64_at(head, 16) == file.number && u32_at(head, 56) == file.chain();
    let whole = sealed && chained && crc32c::crc32c(rest.get(..length)?) == payload_crc;
    let [batch, index, term, time] = [24, 32, 40, 48].map(|field| u64_at(head, field));
    let content = (head[5], time, payload_crc);
    whole.then_some(Record { at, length, kind: head[4], batch, id: (index, term), crc, content })
}
