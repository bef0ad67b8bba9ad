//! Frees the space of large deleted files on a background thread.
//!
//! The operating system frees a file's blocks and cached pages when its last name and descriptor are gone.
//! For an old snapshot, this takes tenths of a second, which would delay the next log write. We therefore
//! keep the file open while deleting it, and close it on another thread.

use std::fs::File;
use std::path::Path;
use std::thread::{self, JoinHandle};

/// Files below this size are freed immediately, because that takes about as long as starting a thread.
const MIN_FILE_BYTES: u64 = 4 << 20;
/// If the volume has less free space than this, files are freed immediately, because the storage may need the
/// space right away.
const MIN_FREE_BYTES: u64 = 4 << 30;
/// A file is also freed immediately if the volume's free space is less than this multiple of the file's
/// length.
const MIN_FREE_FILES: u64 = 4;

/// Deletes files, and closes the large ones in the background.
#[derive(Debug, Default)]
pub(super) struct Freeing {
    /// The newest cleanup thread. Each thread joins the previous one first, so files are freed in order.
    thread: Option<JoinHandle<()>>,
}

impl Freeing {
    /// Deletes a file. If the file is large and the volume has plenty of free space, the file's space is
    /// freed in the background.
    pub(super) fn remove(&mut self, path: &Path, free_bytes: u64) -> std::io::Result<()> {
        let may_wait = |file: &File| file.metadata().is_ok_and(|file| may_wait(file.len(), free_bytes));
        let kept = File::open(path).ok().filter(may_wait);
        std::fs::remove_file(path)?;
        let Some(file) = kept else { return Ok(()) };
        let earlier = Freeing { thread: self.thread.take() };
        let free = move || drop((earlier, file));
        // If the thread can't be spawned, the closure is dropped here, which frees the file immediately.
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
