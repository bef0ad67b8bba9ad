//! Simulated TCP streams and listeners, which programs can use for their own protocols.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::socket::{End, Port};
use crate::Process;

impl Process {
    /// Listens for [streams](Stream) at an address on this machine, such as `0.0.0.0:80`.
    ///
    /// Use port 0 to have the simulator choose a free port.
    ///
    /// ```
    /// # use std::time::Duration;
    /// use tokio::io::{AsyncReadExt, AsyncWriteExt};
    ///
    /// # atomix_sim::Simulation::seeds(0..1).check(|world| {
    /// world.processes(["clock"], async |process| {
    ///     let mut listener = process.bind("0.0.0.0:37")?;
    ///     loop {
    ///         listener.accept().await.0.write_u8(12).await?;
    ///     }
    /// });
    /// let hour = world.complete("alice", Duration::from_secs(1), async |process| {
    ///     Ok(process.dial("clock:37").await?.read_u8().await?)
    /// });
    /// assert_eq!(hour, 12);
    /// # });
    /// ```
    ///
    /// # Errors
    /// Returns an error if the address is malformed, belongs to another machine or is already in use.
    pub fn bind(&self, address: &str) -> io::Result<Listener> {
        Port::bind(self.pid, address).map(Listener)
    }

    /// Opens a connection to a [`Listener`] at an address of the form `machine:port`.
    ///
    /// If a partition separates the two machines, this method waits.
    ///
    /// # Errors
    /// Returns an error if the address is malformed, or if no process is listening at it.
    pub async fn dial(&self, address: &str) -> io::Result<Stream> {
        End::connect(self.pid, address).await.map(Stream)
    }
}

/// A simulated replacement for tokio's `TcpListener`, created by [`Process::bind`].
///
/// If you enable the `axum` feature, you can pass this listener to `axum::serve`.
#[derive(Debug)]
pub struct Listener(Port);

impl Listener {
    /// Waits for a connection, and returns it together with the name of the connecting machine.
    ///
    /// This method is cancel safe.
    pub async fn accept(&mut self) -> (Stream, String) {
        let end = self.0.accept().await;
        let remote = end.remote();
        (Stream(end), remote)
    }

    /// Returns the address at which other machines can reach this listener.
    #[must_use]
    pub fn address(&self) -> String {
        self.0.address()
    }
}

#[cfg(feature = "axum")]
impl axum::serve::Listener for Listener {
    type Io = Stream;
    /// The name of a machine.
    type Addr = String;

    async fn accept(&mut self) -> (Stream, String) {
        Listener::accept(self).await
    }

    fn local_addr(&self) -> io::Result<String> {
        Ok(self.address())
    }
}

/// A simulated replacement for tokio's `TcpStream`, which is subject to all injected faults.
///
/// A write waits while the other end has 256 KiB of unread data.
#[derive(Debug)]
pub struct Stream(End);

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let received = self.0.poll_receive(context, |inbox| {
            let Some(piece) = inbox.front_mut() else { return 0 };
            let length = piece.len().min(buffer.remaining());
            buffer.put_slice(&piece[..length]);
            piece.advance(length);
            inbox.pop_front_if(|piece| piece.is_empty());
            length
        });
        received.map_ok(drop)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        // Don't send an empty chunk, because the reader would mistake it for the end of the stream.
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        let mut length = 0;
        let sent = self.0.poll_send(context, true, |room| {
            length = room.min(bytes.len());
            vec![Bytes::copy_from_slice(&bytes[..length])]
        });
        sent.map_ok(|()| length)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.shut_down();
        Poll::Ready(Ok(()))
    }
}
