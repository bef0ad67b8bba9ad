//! Reads files directly from the device, bypassing the page cache.
//!
//! The page cache may hold a good copy of a bad sector until the machine restarts. Direct I/O avoids that
//! copy, and doesn't evict pages that appends or followers need. Where direct I/O isn't available, we fall
//! back to an ordinary read.

use std::fs::OpenOptions;
use std::io;
use std::path::Path;

use super::{open_when_possible, read_all_at};

/// Reads from the file at `path`. The file is opened on every call, so that we read the same file that a
/// restarted server would find under this name.
pub(super) fn read(path: &Path, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    #[cfg(target_os = "linux")]
    match read_direct(path, offset, buffer) {
        // Fall back to an ordinary read if the file system doesn't support direct I/O, or needs a larger
        // alignment.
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
