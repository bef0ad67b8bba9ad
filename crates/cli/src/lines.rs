//! Events of a resource, printed one a line.

use std::fmt::Display;
use std::io;

use atomix::resource::ResourceHandle;

use crate::args::At;
use crate::exit::{Result, bail, try_write};
use crate::{session, signals};

impl At {
    /// Opens a resource, and prints its events until a signal arrives, their reader is gone, or `next` fails.
    ///
    /// `doing` and `again` are words for messages: what this command does, and how to continue after its end. `recovers` is as in
    /// [`session::connect`].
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
            eprintln!("atomix: {doing} {path}");
            let next = async || match next(&mut events).await {
                Ok(line) => Ok(line),
                Err(_) if matches!(atomix.exists(path).await, Ok(None)) => {
                    bail!("{path} was deleted; {again} to wait for a new one")
                }
                Err(end) => {
                    bail!("{doing} {path} has ended: {end}; events may be missing from here on: {again}")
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

/// Prints lines until `next` fails or the reader has closed the pipe.
async fn print(mut next: impl AsyncFnMut() -> Result<String>) -> Result {
    loop {
        let line = next().await? + "\n";
        // A blocked reader of standard output blocks only that thread.
        let writing = tokio::task::spawn_blocking(move || try_write(line.as_bytes()));
        if !writing.await.map_err(io::Error::other)?? {
            return Ok(());
        }
    }
}
