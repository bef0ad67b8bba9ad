//! A connection between two processes that can be cut.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch::Sender;
use tokio::task::JoinSet;

/// Time after a cut in which no connection is accepted.
pub(super) const CLOSED: Duration = Duration::from_millis(500);
/// Length of the buffer of a connection.
const BUFFER_BYTES: usize = 64 << 10;

/// Forwards connections from one loopback address to another, until it is dropped. Cuts all connections when
/// a number of bytes has been sent.
pub(super) struct Proxy {
    /// The address at which it listens.
    pub(super) address: String,
    pub(super) traffic: Sender<Traffic>,
    _task: JoinSet<io::Result<()>>,
}

#[derive(Debug, Default)]
pub(super) struct Traffic {
    /// Bytes sent since the start.
    pub(super) bytes: u64,
    /// Number of cuts since the start.
    pub(super) cuts: usize,
    /// The value of `bytes` at which each cut is due.
    limits: Vec<u64>,
}

impl Proxy {
    /// Listens at one address, and forwards to another.
    pub(super) async fn start(at: &str, to: &str) -> io::Result<Self> {
        let listener = TcpListener::bind(at).await?;
        let address = listener.local_addr()?.to_string();
        let traffic = Sender::default();
        Ok(Proxy { _task: JoinSet::from_iter([run(listener, to.into(), traffic.clone())]), address, traffic })
    }

    /// Cuts the connections after each of these numbers of further bytes.
    pub(super) fn cut(&self, after: &[u64]) {
        self.traffic.send_modify(|sent| sent.limits.extend(after.iter().map(|more| sent.bytes + more)));
    }
}

async fn run(mut listener: TcpListener, to: String, traffic: Sender<Traffic>) -> io::Result<()> {
    let address = listener.local_addr()?;
    let mut changes = traffic.subscribe();
    let is_due = |sent: &Traffic| sent.limits.get(sent.cuts).is_some_and(|limit| sent.bytes >= *limit);
    loop {
        tokio::select! {
            () = serve(listener, &to, &traffic) => {}
            _ = changes.wait_for(is_due) => {}
        }
        traffic.send_modify(|sent| sent.cuts += 1);
        tokio::time::sleep(CLOSED).await;
        listener = TcpListener::bind(address).await?;
    }
}

/// Accepts connections. All of them end when this future is dropped.
async fn serve(listener: TcpListener, to: &str, traffic: &Sender<Traffic>) {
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
        let ((from_near, mut to_near), (mut from_far, to_far)) = (near.into_split(), far.into_split());
        links.spawn(count(from_near, to_far, traffic.clone()));
        links.spawn(async move { tokio::io::copy(&mut from_far, &mut to_near).await.map(drop) });
    }
}

/// Forwards bytes, and counts them.
async fn count(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, traffic: Sender<Traffic>) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    while let bytes @ 1.. = from.read(&mut buffer).await? {
        to.write_all(&buffer[..bytes]).await?;
        traffic.send_modify(|sent| sent.bytes += bytes as u64);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends that many bytes, and opens a new connection after each cut.
    async fn send(address: &str, bytes: usize) {
        let begin = std::time::Instant::now();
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
    async fn connections_are_cut_where_it_was_told_and_opened_again() {
        let target = TcpListener::bind(("127.0.0.1", 0)).await.expect("a port");
        let to = target.local_addr().expect("an address").to_string();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = target.accept().await {
                let mut buffer = vec![0; 1_000];
                while stream.read_exact(&mut buffer).await.is_ok() && stream.write_all(&[1]).await.is_ok() {}
            }
        });
        let proxy = Proxy::start("127.0.0.1:0", &to).await.expect("a proxy");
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
