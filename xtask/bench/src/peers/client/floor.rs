//! The benchmark client for the *floor*, the minimal replicated store in `peers::floor`.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{BufMut as _, Bytes};
use harness::task::Result;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::Client;
use crate::peers::floor::{EVENT, GET, Outbox, PUT, WATCH};

/// Outstanding requests by their ids. `None` after the connection has ended.
type Waiting = Mutex<Option<HashMap<u64, oneshot::Sender<usize>>>>;

const LOST: &str = "the connection is lost";

pub(crate) struct Floor {
    outbox: Arc<Outbox>,
    waiting: Arc<Waiting>,
    next_id: AtomicU64,
    /// Values of events, until the connection's one watch takes the receiver.
    events: Mutex<Option<mpsc::UnboundedReceiver<Vec<u8>>>>,
    _tasks: JoinSet<Result<()>>,
}

impl Floor {
    async fn call(&self, operation: u8, key: &str, value: &[u8]) -> Result<usize> {
        let (id, (sender, reply)) = (self.next_id.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        self.waiting.lock().as_mut().ok_or(LOST)?.insert(id, sender);
        self.outbox.push(|bytes| {
            bytes.put_u32((8 + 1 + 2 + key.len() + value.len()) as u32);
            bytes.put_u64(id);
            bytes.put_u8(operation);
            bytes.put_u16(key.len() as u16);
            bytes.put_slice(key.as_bytes());
            bytes.put_slice(value);
        });
        Ok(reply.await.map_err(|_| LOST)?)
    }
}

impl Client for Floor {
    type Watch = mpsc::UnboundedReceiver<Vec<u8>>;

    async fn connect(address: &str) -> Result<Self> {
        let mut tasks = JoinSet::new();
        let (reader, outbox) = Outbox::open(TcpStream::connect(address).await?, &mut tasks)?;
        let waiting = Arc::new(Waiting::new(Some(HashMap::new())));
        let mut reader = BufReader::new(reader);
        let requests = waiting.clone();
        let (watch, events) = mpsc::unbounded_channel();
        tasks.spawn(async move {
            while let (Ok(id), Ok(length)) = (reader.read_u64().await, reader.read_u32().await) {
                if id == EVENT {
                    let mut value = vec![0; length as usize];
                    if reader.read_exact(&mut value).await.is_err() {
                        break;
                    }
                    let _ = watch.send(value);
                } else if let Some(sender) =
                    requests.lock().as_mut().and_then(|requests| requests.remove(&id))
                {
                    let _ = sender.send(length as usize);
                }
            }
            *requests.lock() = None;
            Ok(())
        });
        Ok(Floor {
            outbox,
            waiting,
            next_id: AtomicU64::new(0),
            events: Mutex::new(Some(events)),
            _tasks: tasks,
        })
    }

    /// Only the leader listens for clients.
    async fn is_leader(address: &str) -> Result<bool> {
        Ok(TcpStream::connect(address).await.is_ok())
    }

    async fn put(&self, key: &str, value: &Bytes) -> Result<()> {
        self.call(PUT, key, value).await.map(drop)
    }

    async fn get(&self, key: &str) -> Result<usize> {
        self.call(GET, key, &[]).await
    }

    async fn watch(&self, key: &str) -> Result<Self::Watch> {
        let events = self.events.lock().take().ok_or("a connection to the floor has only one watch")?;
        self.call(WATCH, key, &[]).await?;
        Ok(events)
    }

    async fn changed(watch: &mut Self::Watch) -> Result<()> {
        watch.recv().await.ok_or(LOST)?;
        Ok(())
    }

    async fn cycle_lock(&self) -> Result<()> {
        Err("the floor has no locks".into())
    }
}
