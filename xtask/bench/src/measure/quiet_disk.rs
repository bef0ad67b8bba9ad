//! Waits until the disk has stopped stalling, so that one measurement doesn't suffer from the previous one.
//!
//! Deleting large files can stall the disk for many seconds afterward. For example, a virtual machine may
//! return the freed page cache to its host in batches, and block all disk requests during each batch.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use harness::task::Result;

use super::machine::{PIECE, RawFile};

/// A sync that takes this long counts as a stall.
const STALL: Duration = Duration::from_millis(40);
/// The pause between two syncs. It is shorter than a stall, so that few stalls go unnoticed.
const PAUSE: Duration = Duration::from_millis(5);
/// The longest wait, as a multiple of the required quiet period.
const MAX_PERIODS: u32 = 6;

/// Syncs a small file in `folder` until no sync has stalled for the `quiet` period. Prints a warning and
/// returns anyway if that takes too long.
pub(crate) async fn wait(folder: &Path, quiet: Duration) -> Result<()> {
    let mut file = RawFile::new(tempfile::tempfile_in(folder)?, PIECE as u64)?;
    let probe = move || {
        let give_up = Instant::now() + MAX_PERIODS * quiet;
        let mut last_stall = Instant::now();
        while last_stall.elapsed() < quiet {
            if Instant::now() >= give_up {
                eprintln!(
                    "warning: the disk keeps stalling without any load, which will inflate tail latencies"
                );
                break;
            }
            if file.repeat(&[1; 256], 1)? >= STALL {
                last_stall = Instant::now();
            }
            sleep(PAUSE);
        }
        Ok(())
    };
    tokio::task::spawn_blocking(probe).await?
}
