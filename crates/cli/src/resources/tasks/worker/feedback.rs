//! What a command tells its worker beside the exit code: that it makes progress, and why it has failed.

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

/// Time between two looks at the file of a [`Progress`].
const POLL: Duration = Duration::from_millis(100);
/// Maximum bytes that are kept of standard error. With the exit code, they fit into the error of a task.
const TAIL_BYTES: usize = 900;
/// Pause while the reader of standard error is behind.
const BACKLOG_PAUSE: Duration = Duration::from_millis(2);
/// Maximum wait for the end of standard error. A process that has outlived the command may have it open.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// A file that the command touches to keep its task.
pub(super) struct Progress {
    pub(super) file: TempPath,
    extension: Duration,
}

impl Progress {
    pub(super) fn new(extension: Duration) -> io::Result<Self> {
        let file = tempfile::Builder::new().prefix("atomix-progress-").tempfile()?;
        // The first touch shows even if the file system has a coarse clock.
        file.as_file().set_modified(SystemTime::UNIX_EPOCH)?;
        Ok(Progress { file: file.into_temp_path(), extension })
    }

    /// Extends an attempt after each change of the file.
    pub(super) async fn follow(&self, attempt: &Attempt) -> Infallible {
        let mut extended_for = SystemTime::UNIX_EPOCH;
        loop {
            sleep(POLL).await;
            let Ok(touched) = fs::metadata(&self.file).and_then(|file| file.modified()) else { continue };
            // After an error, the next look retries.
            if touched != extended_for && attempt.extend(self.extension).await.is_ok() {
                extended_for = touched;
            }
        }
    }
}

/// The end of a command's standard error. All of it still goes to the standard error of this process.
pub(super) struct Tail(JoinHandle<Vec<u8>>);

impl Tail {
    /// Also returns the file to which the command writes.
    pub(super) fn new() -> io::Result<(Self, OwnedFd)> {
        let (writer, mut reader) = pipe::pipe()?;
        let copying = tokio::spawn(async move {
            let mut tail = Vec::new();
            let mut buffer = vec![0; 1 << 16];
            while let Ok(length @ 1..) = reader.read(&mut buffer).await {
                let _ = stderr::Writer.write_all(&buffer[..length]);
                tail.extend_from_slice(&buffer[..length]);
                tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
                // The command waits for a slow reader, as it would without this copy.
                while stderr::backlog() > buffer.len() {
                    sleep(BACKLOG_PAUSE).await;
                }
            }
            tail
        });
        Ok((Tail(copying), writer.into_blocking_fd()?))
    }

    /// Waits until all writers have closed the file, and returns the end of the text.
    pub(super) async fn text(self) -> String {
        let tail = timeout(DRAIN_TIMEOUT, self.0).await.ok().and_then(Result::ok).unwrap_or_default();
        // The cut may have split a character.
        String::from_utf8_lossy(&tail).trim_start_matches(char::REPLACEMENT_CHARACTER).trim().into()
    }
}
