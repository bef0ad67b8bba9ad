//! The contents of a simulated file, and the ways in which its bytes can be corrupted.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::sim::run::random::Random;

/// Length of the manifest's header, and position of the body's length in it.
const MANIFEST_HEADER: usize = 64;
const MANIFEST_LENGTH_AT: u64 = 24;

pub(crate) const SECTOR: usize = 512;

/// Corruption of stored bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ByteDamage {
    /// One bit flips.
    Bit,
    /// A sector is filled with zeros.
    Zeros,
    /// A sector is filled with random bytes.
    Noise,
}

/// Bytes past `data`, up to `length`, are zero.
#[derive(Clone, Debug, Default)]
pub(crate) struct File {
    pub(crate) data: Vec<u8>,
    pub(crate) length: u64,
}

impl File {
    pub(crate) fn put(&mut self, offset: u64, data: &[u8]) {
        let start = offset as usize;
        let end = start + data.len();
        if self.data.len() < end {
            self.data.resize(end, 0);
        }
        self.data[start..end].copy_from_slice(data);
        self.length = self.length.max(end as u64);
    }

    pub(crate) fn bytes(&self, offset: u64, length: usize) -> Vec<u8> {
        let mut out = vec![0; length.min(self.length.saturating_sub(offset) as usize)];
        self.copy_to(offset, &mut out);
        out
    }

    pub(crate) fn copy_to(&self, offset: u64, out: &mut [u8]) {
        let start = (offset as usize).min(self.data.len());
        let have = (self.data.len() - start).min(out.len());
        out[..have].copy_from_slice(&self.data[start..start + have]);
        out[have..].fill(0);
    }

    /// Returns the used part of a copy of the manifest. After it may be the remains of a longer copy.
    pub(crate) fn manifest(&self) -> Vec<u8> {
        let length = self.bytes(MANIFEST_LENGTH_AT, 4).try_into().map_or(0, u32::from_le_bytes);
        self.bytes(0, MANIFEST_HEADER + length as usize)
    }

    pub(crate) fn set_length(&mut self, length: u64) {
        self.length = length;
        self.data.truncate(length as usize);
    }

    /// Corrupts the content. Returns the position, or `None` if the file is empty.
    pub(crate) fn rot(&mut self, harm: ByteDamage, random: &mut Random) -> Option<u64> {
        let length = self.data.len() as u64;
        if length == 0 {
            return None;
        }
        let mut at = random.below(length) as usize;
        // Most of a new segment is unused zeros.
        if random.chance(0.7) {
            at = self.data[at..].iter().position(|byte| *byte != 0).map_or(at, |more| at + more);
        }
        if harm == ByteDamage::Bit {
            self.data[at] ^= 1 << random.below(8);
            return Some(at as u64);
        }
        let from = at / SECTOR * SECTOR;
        let to = (from + SECTOR).min(self.data.len());
        for byte in &mut self.data[from..to] {
            *byte = if harm == ByteDamage::Zeros { 0 } else { random.next() as u8 };
        }
        Some(from as u64)
    }
}

impl fmt::Display for ByteDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ByteDamage::Bit => "a flipped bit",
            ByteDamage::Zeros => "a sector of zeros",
            ByteDamage::Noise => "a sector of noise",
        })
    }
}
