//! Two ways for a command to communicate with its worker in addition to its exit code: a progress file, and
//! the end of its standard error.

use std::convert::Infallible;
use std::fs;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::time::{Duration, SystemTime};

use atomix::collections::queue::Attempt;
use tempfile::TempPath;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::output::stderr;

/// How often a [`Progress`] checks its file.
const POLL: Duration = Duration::from_millis(100);
/// How many bytes of standard error to keep. Together with the exit code, they must fit in a task's error
/// message.
const TAIL_BYTES: usize = 900;
/// How long to pause copying when the reader of our standard error falls behind.
const BACKLOG_PAUSE: Duration = Duration::from_millis(2);
/// How long to wait for EOF on standard error. A process that outlived the command may still have it open.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// A file that the command touches to extend its attempt.
pub(super) struct Progress {
    pub(super) file: TempPath,
    extension: Duration,
}

impl Progress {
    pub(super) fn new(extension: Duration) -> io::Result<Self> {
        let file = tempfile::Builder::new().prefix("atomix-progress-").tempfile()?;
        // Backdate the file, so that the first touch is visible even if the file system's timestamps are
        // coarse.
        file.as_file().set_modified(SystemTime::UNIX_EPOCH)?;
        Ok(Progress { file: file.into_temp_path(), extension })
    }

    /// Extends the attempt whenever the file's modification time changes.
    pub(super) async fn follow(&self, attempt: &Attempt) -> Infallible {
        let mut extended_for = SystemTime::UNIX_EPOCH;
        loop {
            sleep(POLL).await;
            let Ok(touched) = fs::metadata(&self.file).and_then(|file| file.modified()) else { continue };
            // If extending fails, the next iteration tries again.
            if touched != extended_for && attempt.extend(self.extension).await.is_ok() {
                extended_for = touched;
            }
        }
    }
}

/// Captures the end of a command's standard error, while copying all of it to our own standard error.
pub(super) struct Tail(JoinHandle<Vec<u8>>);

impl Tail {
    /// Starts capturing. Also returns the pipe that the command should write to.
    pub(super) fn new() -> io::Result<(Self, OwnedFd)> {
        let (writer, mut reader) = pipe::pipe()?;
        let copying = tokio::spawn(async move {
            let mut tail = Vec::new();
            let mut buffer = vec![0; 1 << 16];
            while let Ok(length @ 1..) = reader.read(&mut buffer).await {
                let _ = stderr::Writer.write_all(&buffer[..length]);
                tail.extend_from_slice(&buffer[..length]);
                tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
                // Apply backpressure, so that a slow reader blocks the command as it would without us.
                while stderr::backlog() > buffer.len() {
                    sleep(BACKLOG_PAUSE).await;
                }
            }
            tail
        });
        Ok((Tail(copying), writer.into_blocking_fd()?))
    }

    /// Waits for all writers to close the pipe, and returns the captured text. Returns an empty string if
    /// that takes longer than `DRAIN_TIMEOUT`.
    pub(super) async fn text(self) -> String {
        let tail = timeout(DRAIN_TIMEOUT, self.0).await.ok().and_then(Result::ok).unwrap_or_default();
        // Truncating may have split the first character.
        String::from_utf8_lossy(&tail).trim_start_matches(char::REPLACEMENT_CHARACTER).trim().into()
    }
}
