//! Creates zero-filled files, in the background where possible so that log writes don't have to wait.
//!
//! Syncs are fastest in blocks that were written before, so a background thread fills the next segment with
//! zeros in advance. The thread first allocates the whole file. If the log needs the file before it is
//! filled, the thread stops and the log uses the file as it is. Syncs in the unfilled part are only somewhat
//! slower.
//!
//! The thread writes slowly, because log syncs queue behind its writes at the device. A busy log therefore
//! gets segments that are mostly unfilled. That costs little, because each of its syncs covers many entries.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};

use super::Folder;
use crate::names;

/// Files are filled by writing this chunk of zeros repeatedly.
const ZEROS: &[u8] = &[0; 256 << 10];
/// The pause between chunks. It limits the rate to 5 MiB/s, which is a small part of a cloud volume's
/// bandwidth.
const PAUSE: Duration = Duration::from_millis(50);
/// The number of bytes between syncs when the background thread fills a file without pausing.
const ZEROS_PER_SYNC: u64 = 4 << 20;
/// The maximum length of a file that `allocate` fills with zeros while the caller waits. For a longer file
/// that wasn't prepared in advance, it only reserves the space if it can. By default, a server's first
/// segment has this length.
const MAX_INLINE_BYTES: u64 = 8 << 20;

/// Creates zero-filled files, and manages the one that is being prepared in the background.
#[derive(Debug, Default)]
pub(super) struct Zeros {
    prepared: Option<Prepared>,
    /// An error from the background thread that wasn't reported to a caller yet.
    failed: Option<io::Error>,
}

#[derive(Debug)]
struct Prepared {
    name: String,
    length: u64,
    /// The background thread's progress. The thread holds this lock while it changes the file, but not while
    /// it syncs or pauses.
    stage: Arc<Mutex<Stage>>,
    thread: JoinHandle<io::Result<()>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The thread has not created the file yet.
    Announced,
    /// The file system can't allocate space without writing, so the file is growing as the zeros are written.
    Growing,
    /// The file has its full length and its space is allocated. It reads as zeros, so the log can use it.
    Reserved,
    /// The thread must not change the file anymore.
    Stopped,
}

impl Zeros {
    /// See [`Disk::allocate`](crate::Disk::allocate).
    pub(super) fn allocate(&mut self, folder: &Folder, name: &str, length: u64) -> io::Result<()> {
        if self.take_prepared(folder, name, length)? {
            Ok(())
        } else if length > MAX_INLINE_BYTES {
            self.set_aside(folder, name, length)
        } else {
            folder.create(name, |file| fill(file, length)).map(drop)
        }
    }

    /// See [`Disk::set_aside`](crate::Disk::set_aside).
    pub(super) fn set_aside(&mut self, folder: &Folder, name: &str, length: u64) -> io::Result<()> {
        self.failed.take().map_or(Ok(()), Err)?;
        folder.create(name, |file| if reserve(file, length)? { Ok(()) } else { fill(file, length) }).map(drop)
    }

    /// See [`Disk::prepare`](crate::Disk::prepare).
    pub(super) fn prepare(&mut self, folder: &Arc<Folder>, name: &str, length: u64) {
        // Prepare only one file at a time. If the previous thread is finished and its file was never claimed,
        // stop tracking that file.
        let is_busy = |made: &Prepared| made.name == name || !made.thread.is_finished();
        if folder.read_only || self.prepared.as_ref().is_some_and(is_busy) {
            return;
        }
        if let Some(prepared) = self.prepared.take() {
            let name = prepared.name.clone();
            if let Err(error) = prepared.end() {
                let text = format!("can't create {name} in the background: {error}");
                self.failed = Some(io::Error::new(error.kind(), text));
                return;
            }
        }
        let stage = Arc::new(Mutex::new(Stage::Announced));
        let (folder, file, shared) = (folder.clone(), name.to_owned(), stage.clone());
        // Pausing between writes keeps this thread from delaying the log's syncs. That isn't necessary for
        // the first segment, because the log has nothing to sync yet.
        let pause = (name != names::segment(1)).then_some(PAUSE);
        let run = move || fill_in_background(&folder, &file, length, pause, &shared);
        // If the thread can't be spawned, `allocate` creates the file when it is needed.
        if let Ok(thread) = std::thread::Builder::new().name("atomix-prepare".into()).spawn(run) {
            self.prepared = Some(Prepared { name: name.to_owned(), length, stage, thread });
        }
    }

    /// Claims the file that is being prepared under `name`, if any, and returns whether it can be used.
    ///
    /// # Errors
    /// Returns any unreported error from the background thread. Such an error is fatal.
    fn take_prepared(&mut self, folder: &Folder, name: &str, length: u64) -> io::Result<bool> {
        self.failed.take().map_or(Ok(()), Err)?;
        let Some(mut prepared) = self.prepared.take_if(|prepared| prepared.name == name) else {
            return Ok(false);
        };
        let is_right = prepared.length == length;
        let mut stage = prepared.stage.lock();
        let before = *stage;
        // A growing file isn't usable until all of its zeros are written, so let the thread finish it.
        if before != Stage::Growing {
            *stage = Stage::Stopped;
        }
        drop(stage);
        prepared.thread.thread().unpark();
        // Unless the file can be used right away, wait for the thread to finish. That includes a file of the
        // wrong length: it will be replaced, but its space isn't freed until the thread closes it.
        let is_usable = if is_right && before == Stage::Reserved && !prepared.thread.is_finished() {
            // Don't wait for the thread, which may be in the middle of a sync. A later call will collect its
            // result.
            prepared.name = format!("{name} (in use)");
            self.prepared = Some(prepared);
            true
        } else {
            prepared.end()?
        };
        // Another process may have deleted the file. It held no data, so the caller can simply create a new
        // one.
        Ok(is_usable && is_right && folder.path.join(name).exists())
    }
}

impl Prepared {
    /// Waits for the thread, and returns whether the file can be used. Returns `false` if there was no space,
    /// or if the thread was stopped before the file had its full length.
    ///
    /// # Errors
    /// Returns any other error from the thread. A failed sync is never retried.
    fn end(self) -> io::Result<bool> {
        use io::ErrorKind::{Interrupted, QuotaExceeded, StorageFull};
        match self.thread.join() {
            Ok(Ok(())) => Ok(true),
            Ok(Err(error)) if matches!(error.kind(), Interrupted | QuotaExceeded | StorageFull) => Ok(false),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(io::Error::other("the thread that created the file panicked")),
        }
    }
}

impl Drop for Zeros {
    /// Stops the background thread and waits for it, so that it can't change the directory while the next
    /// process is using it.
    fn drop(&mut self) {
        if let Some(prepared) = self.prepared.take() {
            *prepared.stage.lock() = Stage::Stopped;
            prepared.thread.thread().unpark();
            drop(prepared.thread.join());
        }
    }
}

/// Sets a file's length and allocates its space without writing. Returns `false` if the file system doesn't
/// support this.
fn reserve(file: &File, length: u64) -> io::Result<bool> {
    match fallocate(file, FallocateFlags::empty(), 0, length).map_err(io::Error::from) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(false),
        result => result.map(|()| true),
    }
}

/// Returns the offset and contents of each write that is needed to fill a file of this length with zeros.
fn pieces(length: u64) -> impl Iterator<Item = (u64, &'static [u8])> {
    let piece =
        move |at: u64| (at, &ZEROS[..usize::try_from(length - at).unwrap_or(usize::MAX).min(ZEROS.len())]);
    (0..length).step_by(ZEROS.len()).map(piece)
}

fn fill(file: &File, length: u64) -> io::Result<()> {
    pieces(length).try_for_each(|(at, zeros)| file.write_all_at(zeros, at))?;
    if length > 0 { file.sync_all() } else { Ok(()) }
}

/// Creates a file and fills it with zeros, until it is full or `stage` becomes `Stopped`. Unparking the
/// thread cuts a pause short.
///
/// Once the file's space is allocated, the log may start using it at any time. From then on, this thread
/// never deletes the file, even after an error.
fn fill_in_background(
    folder: &Folder,
    name: &str,
    length: u64,
    pause: Option<Duration>,
    stage: &Mutex<Stage>,
) -> io::Result<()> {
    let write = |file: &File, pause: Option<Duration>| {
        for (at, zeros) in pieces(length) {
            let stage = stage.lock();
            if *stage == Stage::Stopped {
                return Ok(false);
            }
            file.write_all_at(zeros, at)?;
            // Unlock fairly, so that a waiting storage thread gets the lock before the next chunk is written.
            parking_lot::MutexGuard::unlock_fair(stage);
            let end = at + zeros.len() as u64;
            if let Some(pause) = pause
                && end < length
            {
                file.sync_data()?;
                std::thread::park_timeout(pause);
            } else if end.is_multiple_of(ZEROS_PER_SYNC) {
                file.sync_data()?;
            }
        }
        file.sync_all().map(|()| true)
    };
    let mut first = stage.lock();
    if *first == Stage::Stopped {
        return Err(io::ErrorKind::Interrupted.into());
    }
    let mut is_reserved = false;
    let file = folder.create(name, |file| {
        is_reserved = reserve(file, length)?;
        if is_reserved {
            *first = Stage::Reserved;
            return Ok(());
        }
        *first = Stage::Growing;
        drop(first);
        // Don't pause, because the log can't use this file until it is completely filled, and may be waiting.
        if write(file, None)? { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) }
    })?;
    if is_reserved { write(&file, pause).map(drop) } else { Ok(()) }
}

#[cfg(test)]
mod tests;
