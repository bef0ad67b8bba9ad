//! A TCP proxy that adds latency to the connections between two processes.

use std::io;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::alarm::Alarm;

/// Length of the buffer of a connection.
const BUFFER_BYTES: usize = 64 << 10;
/// Maximum number of pieces that are in progress in one direction of a delayed connection.
const PIECES: usize = 1_024;

/// Forwards connections from one loopback address to another, until it is dropped.
pub(crate) struct Proxy {
    /// The address at which it listens.
    pub(crate) address: String,
    _task: JoinSet<()>,
}

impl Proxy {
    /// Listens at one address, and forwards to another. Each direction gets the delay.
    pub(crate) fn start(at: &str, to: &str, delay: Duration) -> io::Result<Self> {
        let listener = std::net::TcpListener::bind(at)?;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let address = listener.local_addr()?.to_string();
        let task = JoinSet::from_iter([serve(listener, to.into(), delay)]);
        Ok(Proxy { _task: task, address })
    }
}

/// Accepts connections. All of them end when this future is dropped.
async fn serve(listener: TcpListener, to: String, delay: Duration) {
    let mut links = JoinSet::new();
    loop {
        while links.try_join_next().is_some() {}
        let Ok((near, _)) = listener.accept().await else { continue };
        // Connections wait for a server that is down. So the leader reaches it as soon as it has started.
        let far = loop {
            match TcpStream::connect(&to).await {
                Ok(far) => break far,
                Err(_) => tokio::time::sleep(Duration::from_millis(2)).await,
            }
        };
        // The servers do the same, so that a small frame does not wait for the acknowledgement of the last
        // one.
        let _ = (near.set_nodelay(true), far.set_nodelay(true));
        let ((from_near, to_near), (from_far, to_far)) = (near.into_split(), far.into_split());
        links.spawn(forward(from_near, to_far, delay));
        links.spawn(forward(from_far, to_near, delay));
    }
}

/// Forwards each piece `delay` after its arrival. Reading goes on meanwhile, so the delay does not limit the
/// rate. The end of the stream follows the last piece.
async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) -> io::Result<()> {
    let (queue, mut pieces) = mpsc::channel(PIECES);
    let read = async move {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(room) = queue.reserve().await
            && let Ok(bytes @ 1..) = from.read(&mut buffer).await
        {
            room.send((Instant::now() + delay, buffer[..bytes].to_vec()));
        }
        Ok(())
    };
    let write = async move {
        let mut alarm = Alarm::new()?;
        while let Some((due, piece)) = pieces.recv().await {
            alarm.until(due).await?;
            to.write_all(&piece).await?;
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn delayed_bytes_keep_their_order_in_both_directions_and_arrive_before_the_end() -> io::Result<()> {
        let target = TcpListener::bind(("127.0.0.1", 0)).await?;
        let proxy = Proxy::start("127.0.0.1:0", &target.local_addr()?.to_string(), Duration::from_millis(1))?;
        let (mut from_proxy, mut to_proxy) = TcpStream::connect(&proxy.address).await?.into_split();
        let (mut echoed, mut echo) = target.accept().await?.0.into_split();
        tokio::spawn(async move { tokio::io::copy(&mut echoed, &mut echo).await });
        let sent = Vec::from_iter((0..100_000u32).flat_map(u32::to_be_bytes));
        let send = async {
            for piece in sent.chunks(999) {
                to_proxy.write_all(piece).await?;
                tokio::task::yield_now().await;
            }
            to_proxy.shutdown().await
        };
        let mut received = Vec::new();
        tokio::try_join!(send, from_proxy.read_to_end(&mut received))?;
        assert!(received == sent, "{} bytes of {} have arrived", received.len(), sent.len());
        Ok(())
    }
}
