//! Tests that the requests of many concurrent callers share a few writes to the connection.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Waker;

use async_trait::async_trait;
use atomix_client::Client;
use atomix_host::{Blocking, Host, Jumps, System};
use atomix_protocol::LocalTime;
use atomix_transport::{Connection, FrameSender, Listener, MemoryNetwork, Transport, TransportError};
use bytes::Bytes;
use tokio::task::JoinSet;

use crate::support::{Script, Server, options};

/// Wraps a transport or one of its senders, and counts the writes to outgoing connections.
struct Counting<T> {
    inner: T,
    writes: Arc<AtomicUsize>,
}

#[async_trait]
impl Transport for Counting<MemoryNetwork> {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        let connection = self.inner.connect(address).await?;
        let sender = Box::new(Counting { inner: connection.sender, writes: self.writes.clone() });
        Ok(Connection { sender, ..connection })
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        self.inner.listen(address).await
    }
}

#[async_trait]
impl FrameSender for Counting<Box<dyn FrameSender>> {
    async fn send(&mut self, frames: &mut Vec<Bytes>) -> Result<(), TransportError> {
        self.writes.fetch_add(1, Ordering::Relaxed);
        self.inner.send(frames).await
    }
}

/// A host whose clock doesn't advance. On a busy machine, the driver would otherwise conclude that the callers
/// are slow, and stop batching their requests.
#[derive(Debug)]
struct StoppedClock;

impl Host for StoppedClock {
    fn now(&self) -> LocalTime {
        LocalTime::from_millis(1)
    }

    fn jumps(&self) -> Jumps {
        System.jumps()
    }

    fn random(&self) -> io::Result<u64> {
        System.random()
    }

    fn program(&self) -> u64 {
        0
    }

    fn spawn(&self, name: &str, work: Box<dyn Blocking>) -> io::Result<Waker> {
        System.spawn(name, work)
    }
}

// Only the multi-threaded scheduler runs a newly woken task first. With one worker, the order of the tasks
// doesn't depend on timing.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn hundreds_of_callers_share_their_writes() {
    const CALLERS: usize = 500;
    const COMMANDS_PER_CALLER: usize = 20;
    let network = MemoryNetwork::new();
    Server::start(&network, "server", Script::Echo).await;
    let writes = Arc::new(AtomicUsize::new(0));
    let transport = Arc::new(Counting { inner: network, writes: writes.clone() });
    let mut options = options(&["server"]);
    options.host = Arc::new(StoppedClock);
    let client = Client::connect(options, transport).await.expect("connected");
    let session = client.session();
    let load = async move {
        let mut callers = JoinSet::new();
        for _ in 0..CALLERS {
            let session = session.clone();
            // Submit the first commands together, so that their responses wake all callers at once.
            let mut call = session.submit("command".into(), &mut |_| ());
            callers.spawn(async move {
                for _ in 1..COMMANDS_PER_CALLER {
                    call.await.expect("done");
                    call = session.submit("command".into(), &mut |_| ());
                }
                call.await.expect("done");
            });
        }
        callers.join_all().await;
    };
    tokio::spawn(load).await.expect("no panic");
    let (writes, commands) = (writes.load(Ordering::Relaxed), CALLERS * COMMANDS_PER_CALLER);
    assert!(writes <= commands / 10, "{commands} commands took {writes} writes");
}
