//! Creates files of zeros, so that no write of the log waits for them.
//!
//! A sync is fastest in a file whose blocks were written before. So a thread writes the zeros of the next segment
//! in advance. It reserves the whole length first. If the log needs the file before the thread has finished, the
//! thread stops, and the log takes the file as it is. Syncs in the rest of that file are only somewhat slower.
//!
//! The thread writes slowly, because the syncs of the log queue behind its zeros at the device. So a busy log
//! takes most of each file without zeros, and loses little by that: many entries share each of its syncs.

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

/// Zeros are written in pieces of this length.
const ZEROS: &[u8] = &[0; 256 << 10];
/// Pause between two pieces, which limits the zeros to 5 MiB/s: a small share of a cloud volume's bandwidth.
const PAUSE: Duration = Duration::from_millis(50);
/// Zeros between two syncs of a file that is filled without pauses.
const ZEROS_PER_SYNC: u64 = 4 << 20;
/// Maximum size of a file whose zeros are written when it is needed. The first segment of a server has this
/// length.
const MAX_INLINE_BYTES: u64 = 8 << 20;

/// The file that is created in the background.
#[derive(Debug, Default)]
pub(super) struct Zeros {
    prepared: Option<Prepared>,
    /// An error of the background thread that no call has returned yet.
    failed: Option<io::Error>,
}

#[derive(Debug)]
struct Prepared {
    name: String,
    length: u64,
    /// The thread holds this lock while it changes the file, but not while it syncs or pauses.
    stage: Arc<Mutex<Stage>>,
    thread: JoinHandle<io::Result<()>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The thread has not created the file yet.
    Announced,
    /// The file system can't reserve space, so the file gets it with the zeros.
    Growing,
    /// The file has its length and its space, and reads as zeros.
    Reserved,
    /// The thread must not change the file any more.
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
        // Only one file is created at a time. A finished file that was not requested meanwhile is no longer
        // needed.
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
        // Before the first segment, there is no log that the zeros could delay.
        let pause = (name != names::segment(1)).then_some(PAUSE);
        let run = move || fill_in_background(&folder, &file, length, pause, &shared);
        // Without a thread, the file is created when it is needed.
        if let Ok(thread) = std::thread::Builder::new().name("atomix-prepare".into()).spawn(run) {
            self.prepared = Some(Prepared { name: name.to_owned(), length, stage, thread });
        }
    }

    /// Takes the file that was announced under this name, and returns whether it can be used.
    ///
    /// # Errors
    /// An error of the background thread, now or earlier. Such an error is final.
    fn take_prepared(&mut self, folder: &Folder, name: &str, length: u64) -> io::Result<bool> {
        self.failed.take().map_or(Ok(()), Err)?;
        let Some(mut prepared) = self.prepared.take_if(|prepared| prepared.name == name) else {
            return Ok(false);
        };
        let is_right = prepared.length == length;
        let mut stage = prepared.stage.lock();
        let before = *stage;
        // Without reserved space, only the thread can complete the file.
        if before != Stage::Growing {
            *stage = Stage::Stopped;
        }
        drop(stage);
        prepared.thread.thread().unpark();
        // A file of the wrong length is replaced, and its space is free only when the thread has closed it.
        let is_usable = if is_right && before == Stage::Reserved && !prepared.thread.is_finished() {
            // The thread may be in a sync. A later call collects its result.
            prepared.name = format!("{name} (in use)");
            self.prepared = Some(prepared);
            true
        } else {
            prepared.end()?
        };
        // Another process may have removed the file, which has no data yet.
        Ok(is_usable && is_right && folder.path.join(name).exists())
    }
}

impl Prepared {
    /// Waits for the thread. Returns whether the file can be used. It can't if there was no space.
    ///
    /// # Errors
    /// All other errors of the operating system. A failed sync is never repeated in the hope that it
    /// succeeds.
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
    /// Waits for the background thread, so that the next process finds a directory that no longer changes.
    fn drop(&mut self) {
        if let Some(prepared) = self.prepared.take() {
            *prepared.stage.lock() = Stage::Stopped;
            prepared.thread.thread().unpark();
            drop(prepared.thread.join());
        }
    }
}

/// Gives a file its length and its space without writing. Returns `false` if the file system can't.
fn reserve(file: &File, length: u64) -> io::Result<bool> {
    match fallocate(file, FallocateFlags::empty(), 0, length).map_err(io::Error::from) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(false),
        result => result.map(|()| true),
    }
}

/// Returns the position and the zeros of each write for a file of this length.
fn pieces(length: u64) -> impl Iterator<Item = (u64, &'static [u8])> {
    let piece =
        move |at: u64| (at, &ZEROS[..usize::try_from(length - at).unwrap_or(usize::MAX).min(ZEROS.len())]);
    (0..length).step_by(ZEROS.len()).map(piece)
}

fn fill(file: &File, length: u64) -> io::Result<()> {
    pieces(length).try_for_each(|(at, zeros)| file.write_all_at(zeros, at))?;
    if length > 0 { file.sync_all() } else { Ok(()) }
}

/// Creates a file, and writes its zeros until it is told to stop. Once its space is reserved, the file may get
/// data at any time, so this thread never removes it. Unparking the thread ends a pause.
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
            // A fair unlock lets the log's thread in before the next piece.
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
        // The log can't take this file before its last zero, so a pause could make the log wait.
        if write(file, None)? { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) }
    })?;
    if is_reserved { write(&file, pause).map(drop) } else { Ok(()) }
}

#[cfg(test)]
mod tests;
