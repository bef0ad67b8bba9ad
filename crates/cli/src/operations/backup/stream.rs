//! Writes a backup to standard output or to a named pipe.

use std::fs::{File, Metadata};
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;
use std::time::{Duration, Instant};

use atomix::Error;
use atomix::host::files::{self, Need};
use rustix::fs::{Mode, OFlags};
use rustix::io::{Errno, ioctl_fionread};
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;
use tokio::time::{sleep, timeout};

use super::STDIO_NAME;
use crate::args::Cluster;
use crate::client::session;
use crate::client::session::POLL;
use crate::exit::{Failure, Result, bail, denial, failure};

/// A destination that the backup is written to directly, because it can't be replaced like a regular file.
pub(super) struct Stream(File);

impl Stream {
    /// Opens `target` if it is a named pipe or refers to standard output, either as `-` or through a path
    /// such as `/dev/stdout`. Returns `None` otherwise.
    pub(super) async fn open(target: &Path, limit: Duration) -> Result<Option<Stream>> {
        let output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let of_output = output.metadata()?;
        let of_target = target.metadata().ok();
        let is_output = of_target.as_ref().is_some_and(|found| is_same(found, &of_output));
        if target.as_os_str() == STDIO_NAME || is_output {
            check_output(&output, &of_output)?;
            Ok(Some(Stream(output)))
        } else if of_target.is_some_and(|found| found.file_type().is_fifo()) {
            Ok(Some(Stream(open_pipe(target, limit).await?)))
        } else {
            Ok(None)
        }
    }

    /// Writes the backup. Prints no messages on success, because standard error may be redirected to the same
    /// destination.
    pub(super) async fn write(self, cluster: &Cluster) -> Result {
        let Stream(file) = self;
        let written =
            session::with(cluster, async |atomix| match atomix.back_up_to(file.try_clone()?).await {
                Err(Error::Settings(reason)) => Err(incomplete(&reason)),
                written => written.map_err(denial::of_manager),
            });
        written.await?;
        let kind = file.metadata()?.file_type();
        let arrived = if kind.is_fifo() {
            await_reader(file, cluster.timeout).await
        } else if kind.is_file() || kind.is_block_device() {
            file.sync_all()
        } else {
            Ok(())
        };
        arrived.map_err(|error| incomplete(&format!("cannot write the backup: {error}")))
    }
}

fn incomplete(reason: &str) -> Failure {
    failure!("{reason}; the output is not a usable backup: check the program or disk that receives it")
}

/// Returns an error if writing to standard output wouldn't produce a usable backup.
fn check_output(output: &File, found: &Metadata) -> Result {
    // If a process starts with standard output closed, `/dev/null` is opened in its place.
    let is_null = |null: Metadata| found.file_type().is_char_device() && found.rdev() == null.rdev();
    let problem = if output.is_terminal() {
        "is a terminal"
    } else if Path::new("/dev/null").metadata().is_ok_and(is_null) {
        "is closed or /dev/null"
    } else if found.is_file() && found.len() > 0 {
        "is a file that isn't empty"
    } else {
        return Ok(());
    };
    bail!(
        Usage,
        "standard output {problem}: redirect it to a pipe or a new file, or pass a file name \
        instead"
    )
}

fn is_same(one: &Metadata, other: &Metadata) -> bool {
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

/// Opens a named pipe for writing, waiting up to `limit` for a reader.
async fn open_pipe(path: &Path, limit: Duration) -> Result<File> {
    let begin = Instant::now();
    loop {
        match rustix::fs::open(path, OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()) {
            Ok(pipe) => {
                rustix::fs::fcntl_setfl(&pipe, OFlags::empty()).map_err(io::Error::from)?;
                return Ok(pipe.into());
            }
            Err(Errno::NXIO) if begin.elapsed() < limit => sleep(POLL).await,
            Err(Errno::NXIO) => {
                bail!(
                    Usage,
                    "{} is a pipe that nothing is reading from: start the program that should read it, \
                     or write to a file instead",
                    path.display()
                )
            }
            Err(error) => {
                let cause = files::explain(&error.into(), path, Need::Write);
                let advice = cause.as_deref().unwrap_or("check its permissions");
                bail!(Usage, "cannot write {}: {error}; {advice}", path.display())
            }
        }
    }
}

/// Waits until the reader has drained the pipe, and fails if the reader closes it first. A small backup fits
/// in the pipe's buffer, so the writes alone wouldn't reveal that the reader exited early.
///
/// Reaching `limit` isn't an error, because a reader that still has the pipe open can read the rest later.
async fn await_reader(pipe: File, limit: Duration) -> io::Result<()> {
    // Leave the pipe in blocking mode, because other processes may share it.
    let pipe = Sender::from_file_unchecked(pipe)?;
    let begin = Instant::now();
    while ioctl_fionread(&pipe)? > 0 && begin.elapsed() < limit {
        let is_closed = timeout(POLL, pipe.ready(Interest::ERROR)).await.is_ok();
        if is_closed && ioctl_fionread(&pipe)? > 0 {
            return Err(io::Error::other("the reader closed the pipe before it had read everything"));
        }
    }
    Ok(())
}
