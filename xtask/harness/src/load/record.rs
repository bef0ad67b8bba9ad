//! Records which writes were sent and acknowledged, and checks that the entries read back are consistent with
//! that record.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use crate::figures::Figures;
use atomix::{MapError, NotDone, ResourceError};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use crate::task::Result;

/// Length of the values that the benchmarks write.
pub const VALUE: Range<u64> = 256..257;

/// What a load writes.
#[derive(Clone, Debug)]
pub struct Writes {
    /// Number of writers. Each sends a write after the last one was answered.
    pub writers: u64,
    /// Keys of each writer, which it writes in turn.
    pub keys: u64,
    /// Length of a value.
    pub bytes: Range<u64>,
    /// Minimum time between two writes of one writer.
    pub pace: Duration,
}

impl Writes {
    /// Writers that never pause.
    pub fn new(writers: u64, keys: u64, bytes: Range<u64>) -> Self {
        Writes { writers, keys, bytes, pace: Duration::ZERO }
    }
}

/// How many writes ended in which way.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Writes that were done.
    pub acknowledged: u64,
    /// Writes that were certainly not done.
    pub refused: u64,
    /// Those of them that lacked room on full disks.
    pub full: u64,
    /// Writes that may have been done.
    pub unknown: u64,
    /// Sessions that the writers have opened, or tried to open.
    pub sessions: u64,
}

/// The record of all writers.
pub struct Record {
    keys: BTreeMap<String, KeyHistory>,
    bytes: Range<u64>,
    pub(super) counts: Counts,
    pub(super) figures: Figures,
}

/// What was written under one key. Each write has a greater number than the one before.
#[derive(Clone, Debug, Default)]
struct KeyHistory {
    sent: u64,
    acknowledged: u64,
    refused: BTreeSet<u64>,
}

impl Record {
    pub(super) fn new(writes: &Writes) -> Self {
        let keys = BTreeMap::new();
        let bytes = writes.bytes.clone();
        Record { keys, bytes, counts: Counts::default(), figures: Figures::default() }
    }

    /// Records a write before it is sent.
    pub(super) fn sent(&mut self, key: &str, number: u64) {
        self.keys.entry(key.into()).or_default().sent = number;
    }

    /// Records the answer to a write: an acknowledgement, or an error.
    pub(super) fn answered(&mut self, key: &str, number: u64, begin: Instant, error: Option<&MapError>) {
        let Some(written) = self.keys.get_mut(key) else { return };
        match error {
            None => {
                written.acknowledged = number;
                self.counts.acknowledged += 1;
                self.figures.add(begin, Instant::now());
            }
            Some(error) if error.is_not_done() => {
                written.refused.insert(number);
                self.counts.refused += 1;
                self.counts.full += u64::from(lacks_room(error));
            }
            Some(_) => self.counts.unknown += 1,
        }
    }

    /// Returns the last acknowledged write of each key.
    pub fn acknowledged(&self) -> BTreeMap<String, u64> {
        self.keys.iter().map(|(key, written)| (key.clone(), written.acknowledged)).collect()
    }

    /// Returns a key that was written, chosen by a number.
    pub fn some_key(&self, number: usize) -> Option<String> {
        self.keys.keys().nth(number % self.keys.len().max(1)).cloned()
    }

    /// Returns the number of the write that wrote a value.
    ///
    /// # Errors
    /// If no write wrote it, or the cluster had answered that the write was not done.
    pub fn number(&self, key: &str, bytes: &[u8]) -> Result<u64, String> {
        let number = bytes.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        let Some(KeyHistory { sent, refused, .. }) = self.keys.get(key) else {
            bail!("SERVED: unknown {key}")
        };
        ensure!(!refused.contains(&number), "SERVED: {key} has write {number}, answered as not done");
        let written = (1..=*sent).contains(&number) && *bytes == value(key, number, &self.bytes);
        ensure!(written, "SERVED: {key} has {} bytes that were never written", bytes.len());
        Ok(number)
    }

    /// Checks entries that were read after `before` was taken: none is invented, and no acknowledged write is
    /// missing.
    pub fn check(&self, before: &BTreeMap<String, u64>, found: &[(String, Vec<u8>)]) -> Result<()> {
        let mut there = BTreeMap::new();
        let mut wrong = Vec::new();
        for (key, bytes) in found {
            match self.number(key, bytes) {
                Ok(number) => _ = there.insert(key, number),
                Err(problem) => wrong.push(problem),
            }
        }
        for (key, last) in before {
            let number = there.get(key).copied().unwrap_or(0);
            if number < *last {
                wrong.push(format!("LOST: {key} has write {number}, and write {last} was acknowledged"));
            }
        }
        ensure!(wrong.is_empty(), "{} wrong entries: {}", wrong.len(), wrong.join("; "));
        Ok(())
    }
}

/// Whether a write was refused because disks are full.
pub(super) fn lacks_room(error: &MapError) -> bool {
    matches!(error, MapError::Resource(ResourceError::NotDone(NotDone::Full)))
}

/// Returns the value that the write of that number has under that key. It begins with the number.
pub fn value(key: &str, number: u64, bytes: &Range<u64>) -> Vec<u8> {
    let seed = u64::from(crc32c::crc32c(key.as_bytes())) << 32 ^ number;
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    let mut value = vec![0; random.random_range(bytes.clone()) as usize];
    random.fill(&mut value[..]);
    value[..8].copy_from_slice(&number.to_le_bytes());
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: Range<u64> = 8..300;

    #[track_caller]
    fn check(sent: u64, acknowledged: u64, refused: &[u64], found: Option<Vec<u8>>, expected: &str) {
        let refused = refused.iter().copied().collect();
        let mut record = Record::new(&Writes::new(1, 1, BYTES));
        record.keys.insert("k".to_owned(), KeyHistory { sent, acknowledged, refused });
        let found: Vec<_> = found.into_iter().map(|bytes| ("k".to_owned(), bytes)).collect();
        let checked = record.check(&record.acknowledged(), &found).map_err(|error| error.to_string());
        let problem = checked.err().unwrap_or_default();
        assert!(problem.contains(expected) && problem.is_empty() == expected.is_empty(), "{problem}");
    }

    #[test]
    fn a_value_carries_its_number() {
        let value = value("k", 7, &VALUE);
        assert_eq!((value.len(), value.first_chunk()), (256, Some(&7_u64.to_le_bytes())));
    }

    #[test]
    fn an_earlier_value_is_a_loss_and_a_later_one_is_not() {
        check(6, 5, &[], Some(value("k", 4, &BYTES)), "LOST: k has write 4, and write 5 was acknowledged");
        check(6, 5, &[], Some(value("k", 6, &BYTES)), "");
    }

    #[test]
    fn what_was_acknowledged_must_be_there_and_nothing_else() {
        let third = value("k", 3, &BYTES);
        check(3, 3, &[], Some(third.clone()), "");
        check(3, 2, &[], Some(third.clone()), "");
        check(2, 0, &[], None, "");
        check(4, 4, &[], Some(third.clone()), "LOST: k has write 3, and write 4 was acknowledged");
        check(3, 3, &[], None, "LOST: k has write 0, and write 3 was acknowledged");
        check(2, 2, &[], Some(third.clone()), "never written");
        check(3, 2, &[3], Some(third.clone()), "answered as not done");
        check(3, 3, &[], Some(third[..8].to_vec()), "never written");
        check(3, 3, &[], Some(value("other", 3, &BYTES)), "never written");
        let mut flipped = third;
        flipped[8] ^= 1;
        check(3, 3, &[], Some(flipped), "never written");
    }
}
