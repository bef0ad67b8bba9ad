//! Reads a file from its device.
//!
//! The page cache may hold a good copy of a bad sector until the machine restarts. Direct I/O passes that
//! cache, and evicts nothing that appends or followers need. Where the system has none, the read is an
//! ordinary one.

use std::fs::OpenOptions;
use std::io;
use std::path::Path;

use super::{open_when_possible, read_all_at};

/// Opens the file for each read, so that the bytes are those that the next start finds under this name.
pub(super) fn read(path: &Path, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    #[cfg(target_os = "linux")]
    match read_direct(path, offset, buffer) {
        // The file system has no direct I/O, or needs a larger alignment.
        Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => {}
        result => return result,
    }
    read_all_at(&open_when_possible(OpenOptions::new().read(true), path)?, offset, buffer)
}

#[cfg(target_os = "linux")]
fn read_direct(path: &Path, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    use std::os::unix::fs::OpenOptionsExt;

    /// Offset, length and address of a direct read must be multiples of the device's block size.
    const BLOCK: usize = 4_096;

    let direct = rustix::fs::OFlags::DIRECT.bits().cast_signed();
    let file = open_when_possible(OpenOptions::new().read(true).custom_flags(direct), path)?;
    let before = (offset % BLOCK as u64) as usize;
    let length = (before + buffer.len()).next_multiple_of(BLOCK);
    let mut memory = vec![0; length + BLOCK];
    let start = memory.as_ptr().addr().wrapping_neg() % BLOCK;
    let blocks = &mut memory[start..start + length];
    let read = read_all_at(&file, offset - before as u64, blocks)?.saturating_sub(before).min(buffer.len());
    buffer[..read].copy_from_slice(&blocks[before..before + read]);
    Ok(read)
}
