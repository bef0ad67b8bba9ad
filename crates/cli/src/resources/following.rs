//! Prints a resource's events, one per line.

use std::fmt::Display;
use std::io;

use atomix::resource::ResourceHandle;
use tokio::sync::mpsc;

use crate::args::At;
use crate::client::session;
use crate::exit::{Result, bail, try_write};
use crate::output::stderr;
use crate::signals;

/// The most lines that wait for the writing thread, which prints all of them with one system call.
const QUEUED_LINES: usize = 32;

impl At {
    /// Opens a resource and prints its events until a signal arrives, standard output is closed, or `next`
    /// fails.
    ///
    /// `doing` and `again` are phrases for messages, such as "watching" and "watch again". `recovers` has the
    /// same meaning as in [`session::connect`].
    pub(crate) async fn follow<H: ResourceHandle, S, E: Display>(
        &self,
        [doing, again]: [&str; 2],
        recovers: bool,
        open: impl AsyncFnOnce(H) -> Result<S>,
        mut next: impl AsyncFnMut(&mut S) -> Result<String, E>,
    ) -> Result {
        let At { path, cluster } = self;
        session::with_client(cluster, recovers, async |atomix| {
            let mut events = open(atomix.get(path).await?).await?;
            stderr::tell(format_args!("{doing} {path}"));
            let next = async || match next(&mut events).await {
                Ok(line) => Ok(line),
                Err(_) if matches!(atomix.exists(path).await, Ok(None)) => {
                    bail!("{path} was deleted; {again} to wait for a new one")
                }
                Err(end) => {
                    bail!("stopped {doing} {path}: {end}; to receive further events, {again}")
                }
            };
            tokio::select! {
                end = print(next) => end,
                signal = signals::interrupted() => Ok(signal?),
            }
        })
        .await
    }
}

async fn print(mut next: impl AsyncFnMut() -> Result<String>) -> Result {
    let (lines, queue) = mpsc::channel(QUEUED_LINES);
    // Write on a separate thread, so that a slow reader of standard output can't block the runtime.
    let writing = tokio::task::spawn_blocking(|| write(queue));
    let end = loop {
        let line = tokio::select! {
            line = next() => line,
            () = lines.closed() => break Ok(()),
        };
        match line {
            Ok(line) => {
                // A long line waits for a shorter queue, so that a slow reader can't cost much memory.
                _ = lines.reserve_many((line.len() >> 10).clamp(1, QUEUED_LINES)).await;
                _ = lines.send(line).await;
            }
            end => break end.map(drop),
        }
    };
    drop(lines);
    let is_read = writing.await.map_err(io::Error::other)??;
    if is_read { end } else { Ok(()) }
}

/// Writes the lines to standard output. Returns `false` if the reader closed the pipe.
fn write(mut lines: mpsc::Receiver<String>) -> Result<bool> {
    let mut batch = Vec::new();
    while lines.blocking_recv_many(&mut batch, QUEUED_LINES) > 0 {
        if !try_write(String::from_iter(batch.drain(..).map(|line| line + "\n")).as_bytes())? {
            return Ok(false);
        }
    }
    Ok(true)
}
