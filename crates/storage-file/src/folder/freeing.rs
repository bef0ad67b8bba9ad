//! Frees the space of large removed files on another thread.
//!
//! The system frees a file's blocks and cached pages when its last name and descriptor are gone. For an old
//! snapshot that takes tenths of a second, and the log's next write would wait for it.

use std::fs::File;
use std::path::Path;
use std::thread::{self, JoinHandle};

/// A shorter file is freed about as fast as a thread starts.
const MIN_FILE_BYTES: u64 = 4 << 20;
/// With less free space, the storage may need the space at once.
const MIN_FREE_BYTES: u64 = 4 << 30;
/// The same limit, as a multiple of the file's length.
const MIN_FREE_FILES: u64 = 4;

/// The removed files that are still open.
#[derive(Debug, Default)]
pub(super) struct Freeing {
    /// The thread of the last file. It first waits for the thread before it.
    thread: Option<JoinHandle<()>>,
}

impl Freeing {
    /// Removes a file. Its name is gone on return, and so is its space unless the volume has plenty.
    pub(super) fn remove(&mut self, path: &Path, free_bytes: u64) -> std::io::Result<()> {
        let may_wait = |file: &File| file.metadata().is_ok_and(|file| may_wait(file.len(), free_bytes));
        let kept = File::open(path).ok().filter(may_wait);
        std::fs::remove_file(path)?;
        let Some(file) = kept else { return Ok(()) };
        let earlier = Freeing { thread: self.thread.take() };
        let free = move || drop((earlier, file));
        // Without a thread, the closure is dropped here, and frees the file.
        self.thread = thread::Builder::new().name("atomix-free".into()).spawn(free).ok();
        Ok(())
    }
}

impl Drop for Freeing {
    fn drop(&mut self) {
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn may_wait(file_bytes: u64, free_bytes: u64) -> bool {
    file_bytes >= MIN_FILE_BYTES
        && free_bytes >= file_bytes.saturating_mul(MIN_FREE_FILES).max(MIN_FREE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_file_on_a_roomy_volume_is_freed_later() {
        const GIB: u64 = 1 << 30;
        for (file_bytes, free_bytes, is_later) in [
            (1 << 20, 100 * GIB, false),
            (64 << 20, 3 * GIB, false),
            (2 * GIB, 7 * GIB, false),
            (2 * GIB, 8 * GIB, true),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("file");
            File::create(&path).unwrap().set_len(file_bytes).unwrap();
            let mut freeing = Freeing::default();
            freeing.remove(&path, free_bytes).unwrap();
            assert!(!path.exists());
            assert_eq!(freeing.thread.is_some(), is_later, "{file_bytes} of {free_bytes}");
            assert_eq!(freeing.remove(&path, free_bytes).unwrap_err().kind(), std::io::ErrorKind::NotFound);
        }
    }
}
