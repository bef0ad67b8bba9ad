//! The measured streams: an Atomix journal, a JetStream stream and a Redis stream.

use std::sync::Arc;
use std::time::{Duration, Instant};

use atomix::{DistributedJournal, Start};
use harness::task::Result;
use serde_json::json;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::CLIENTS;
use crate::measure::workers::OPERATION_TIMEOUT;
use crate::peers::nats::{self, Nats, Requester};
use crate::peers::redis;

/// The name of the stream in JetStream and in Redis.
pub(super) const NAME: &str = "bench";
/// The number of items that a reader of JetStream or Redis asks for, which is about one page of a journal.
const PAGE: u64 = 1_000;

/// One client's access to a stream.
pub(super) trait Stream: Send + Sync + 'static {
    fn append(&self, value: &str) -> impl Future<Output = Result<()>> + Send;

    /// Reads the first `count` items one page at a time, and fails unless each of them is `value`.
    async fn catch_up(&self, count: u64, value: &str) -> Result<()>;
}

impl Stream for DistributedJournal<String> {
    async fn append(&self, value: &str) -> Result<()> {
        Ok(DistributedJournal::append(self, value).await.map(drop)?)
    }

    async fn catch_up(&self, count: u64, value: &str) -> Result<()> {
        let mut items = self.follow(Start::Beginning).await?;
        for _ in 0..count {
            ensure!(items.next().await?.value == value, "the journal has a wrong item");
        }
        Ok(())
    }
}

pub(super) struct JetStream {
    requester: Requester,
    /// The port of the stream's leader.
    port: u16,
}

impl JetStream {
    /// Creates a stream with three copies on disk, and returns clients of its leader.
    pub(super) async fn create(nats: &Nats) -> Result<Vec<Arc<Self>>> {
        let (any, began) = (Requester::open(nats.ports[0]).await?, Instant::now());
        let subject = format!("$JS.API.STREAM.CREATE.{NAME}");
        let settings = json!({"name": NAME, "storage": "file", "num_replicas": 3}).to_string();
        let create = async || -> Result<usize> {
            let created = timeout(Duration::from_secs(2), any.call(&subject, &settings)).await??;
            Ok(created["cluster"]["leader"].as_str().ok_or("the stream has no leader")?.parse()?)
        };
        let port = loop {
            match create().await {
                Ok(leader) => break nats.ports[leader],
                Err(problem) if began.elapsed() > OPERATION_TIMEOUT => return Err(problem),
                // The servers may still be electing their leaders.
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        };
        let mut clients = Vec::new();
        for _ in 0..CLIENTS {
            clients.push(Arc::new(JetStream { requester: Requester::open(port).await?, port }));
        }
        Ok(clients)
    }

    pub(super) async fn delete(&self) -> Result<()> {
        let subject = format!("$JS.API.STREAM.DELETE.{NAME}");
        timeout(OPERATION_TIMEOUT, self.requester.call(&subject, "")).await?.map(drop)
    }
}

impl Stream for JetStream {
    async fn append(&self, value: &str) -> Result<()> {
        self.requester.call(NAME, value).await.map(drop)
    }

    /// Uses the cheapest kind of consumer, which has one copy in memory and no acknowledgments.
    async fn catch_up(&self, count: u64, value: &str) -> Result<()> {
        let config = json!({"name": "reader", "ack_policy": "none", "num_replicas": 1, "mem_storage": true});
        let settings = json!({"stream_name": NAME, "config": config}).to_string();
        self.requester.call(&format!("$JS.API.CONSUMER.CREATE.{NAME}.reader"), &settings).await?;
        let mut connection = nats::Connection::open(self.port).await?;
        let subject = format!("$JS.API.CONSUMER.MSG.NEXT.{NAME}.reader");
        for item in 0..count {
            if item % PAGE == 0 {
                connection.outbox.publish(&subject, 0, &json!({"batch": PAGE}).to_string())?;
            }
            ensure!(connection.next().await?.1 == value.as_bytes(), "JetStream has a wrong item");
        }
        Ok(())
    }
}

impl Stream for Mutex<redis::Connection> {
    async fn append(&self, value: &str) -> Result<()> {
        self.lock().await.call(&["XADD", NAME, "*", "v", value]).await.map(drop)
    }

    async fn catch_up(&self, mut count: u64, value: &str) -> Result<()> {
        let (mut connection, mut start) = (self.lock().await, "-".to_owned());
        while count > 0 {
            let limit = count.min(PAGE).to_string();
            let page =
                Vec::from_iter(connection.call(&["XRANGE", NAME, &start, "+", "COUNT", &limit]).await?);
            // Each item has an ID, the name of its field, and its value.
            let [.., last_id, _, _] = page[..] else { return Err("Redis has too few items".into()) };
            ensure!(page.chunks(3).all(|item| item.last() == Some(&value)), "Redis has a wrong item");
            count -= page.len() as u64 / 3;
            start = format!("({last_id}");
        }
        Ok(())
    }
}
