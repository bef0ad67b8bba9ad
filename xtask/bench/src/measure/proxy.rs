//! A connection between two processes that can be delayed and cut.

use std::io;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::sync::watch::Sender;
use tokio::task::JoinSet;

use super::alarm::Alarm;

/// Time after a cut in which no connection is accepted.
pub(crate) const CLOSED: Duration = Duration::from_millis(500);
/// Length of the buffer of a connection.
const BUFFER_BYTES: usize = 64 << 10;
/// Maximum number of pieces that are in progress in one direction of a delayed connection.
const PIECES: usize = 1_024;

/// Forwards connections from one loopback address to another, until it is dropped. Cuts all connections when
/// a number of bytes has been sent.
pub(crate) struct Proxy {
    /// The address at which it listens.
    pub(crate) address: String,
    pub(crate) traffic: Sender<Traffic>,
    _task: JoinSet<io::Result<()>>,
}

#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// Bytes sent since the start.
    pub(crate) bytes: u64,
    /// Number of cuts since the start.
    pub(crate) cuts: usize,
    /// The value of `bytes` at which each cut is due.
    limits: Vec<u64>,
}

impl Proxy {
    /// Listens at one address, and forwards to another. Each direction gets the delay.
    pub(crate) fn start(at: &str, to: &str, delay: Duration) -> io::Result<Self> {
        let listener = std::net::TcpListener::bind(at)?;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let address = listener.local_addr()?.to_string();
        let traffic = Sender::default();
        let task = JoinSet::from_iter([run(listener, to.into(), delay, traffic.clone())]);
        Ok(Proxy { _task: task, address, traffic })
    }

    /// Cuts the connections after each of these numbers of further bytes.
    pub(crate) fn cut(&self, after: &[u64]) {
        self.traffic.send_modify(|sent| sent.limits.extend(after.iter().map(|more| sent.bytes + more)));
    }
}

async fn run(
    mut listener: TcpListener,
    to: String,
    delay: Duration,
    traffic: Sender<Traffic>,
) -> io::Result<()> {
    let address = listener.local_addr()?;
    let mut changes = traffic.subscribe();
    let is_due = |sent: &Traffic| sent.limits.get(sent.cuts).is_some_and(|limit| sent.bytes >= *limit);
    loop {
        tokio::select! {
            () = serve(listener, &to, delay, &traffic) => {}
            _ = changes.wait_for(is_due) => {}
        }
        traffic.send_modify(|sent| sent.cuts += 1);
        tokio::time::sleep(CLOSED).await;
        listener = TcpListener::bind(address).await?;
    }
}

/// Accepts connections. All of them end when this future is dropped.
async fn serve(listener: TcpListener, to: &str, delay: Duration, traffic: &Sender<Traffic>) {
    let mut links = JoinSet::new();
    loop {
        while links.try_join_next().is_some() {}
        let Ok((near, _)) = listener.accept().await else { continue };
        // Connections wait for a server that is down. So the leader reaches it as soon as it has started.
        let far = loop {
            match TcpStream::connect(to).await {
                Ok(far) => break far,
                Err(_) => tokio::time::sleep(Duration::from_millis(2)).await,
            }
        };
        // The servers do the same, so that a small frame does not wait for the acknowledgement of the last
        // one.
        let _ = (near.set_nodelay(true), far.set_nodelay(true));
        let ((from_near, to_near), (from_far, to_far)) = (near.into_split(), far.into_split());
        let traffic = traffic.clone();
        let count = move |bytes| traffic.send_modify(|sent| sent.bytes += bytes as u64);
        links.spawn(forward(from_near, to_far, delay, count));
        links.spawn(forward(from_far, to_near, delay, drop));
    }
}

/// Forwards each piece `delay` after its arrival. Reading goes on meanwhile, so the delay does not limit the
/// rate. The end of the stream follows the last piece.
async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    delay: Duration,
    on_sent: impl Fn(usize),
) -> io::Result<()> {
    let (queue, mut pieces) = mpsc::channel(if delay.is_zero() { 1 } else { PIECES });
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
            on_sent(piece.len());
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends that many bytes, and opens a new connection after each cut.
    async fn send(address: &str, bytes: usize) {
        let begin = Instant::now();
        let mut left = bytes;
        while left > 0 {
            assert!(begin.elapsed() < Duration::from_secs(30), "{left} bytes are left");
            let Ok(mut stream) = TcpStream::connect(address).await else {
                tokio::time::sleep(CLOSED / 10).await;
                continue;
            };
            // Bytes in flight are lost with the connection.
            while left > 0 && stream.write_all(&[7; 1_000]).await.is_ok() {
                left = left.saturating_sub(1_000);
                let mut answer = [0];
                if stream.read_exact(&mut answer).await.is_err() {
                    break;
                }
            }
        }
    }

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

    #[tokio::test]
    async fn connections_are_cut_where_it_was_told_and_opened_again() {
        let target = TcpListener::bind(("127.0.0.1", 0)).await.expect("a port");
        let to = target.local_addr().expect("an address").to_string();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = target.accept().await {
                let mut buffer = vec![0; 1_000];
                while stream.read_exact(&mut buffer).await.is_ok() && stream.write_all(&[1]).await.is_ok() {}
            }
        });
        let proxy = Proxy::start("127.0.0.1:0", &to, Duration::ZERO).expect("a proxy");
        proxy.cut(&[10_000, 30_000]);
        send(&proxy.address, 25_000).await;
        assert_eq!(proxy.traffic.borrow().cuts, 1, "{} bytes", proxy.traffic.borrow().bytes);
        send(&proxy.address, 25_000).await;
        assert_eq!(proxy.traffic.borrow().cuts, 2, "{} bytes", proxy.traffic.borrow().bytes);
        proxy.cut(&[10_000]);
        send(&proxy.address, 25_000).await;
        assert_eq!(proxy.traffic.borrow().cuts, 3, "{} bytes", proxy.traffic.borrow().bytes);
    }
}
