//! Identifies the executable that this process runs. Servers use the result to tell whether they run the same
//! code when they compare their copies of a custom resource.

use std::fs::File;
use std::io::{self, Read};
use std::sync::OnceLock;

/// The size of the read buffer.
const BLOCK: usize = 1 << 20;

/// Returns a hash of this process's executable, or zero if it can't be read.
pub(crate) fn hash() -> u64 {
    static HASH: OnceLock<u64> = OnceLock::new();
    *HASH.get_or_init(|| read().unwrap_or(0))
}

fn read() -> io::Result<u64> {
    let mut file = File::open(std::env::current_exe()?)?;
    let mut block = vec![0; BLOCK];
    let mut hash = 0;
    let mut size = 0;
    loop {
        match file.read(&mut block)? {
            0 => return Ok(size << 32 | u64::from(hash)),
            read => {
                hash = crc32c::crc32c_append(hash, &block[..read]);
                size += read as u64;
            }
        }
    }
}
