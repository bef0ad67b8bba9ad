//! Atomix through its public API, with all defaults. The client finds the leader from any address.

use atomix::{
    DistributedLock, DistributedMap, DistributedTopic, MapStream, Messages, Transaction, TransactionError,
};
use bytes::Bytes;
use harness::task::Result;
use tokio::sync::OnceCell;

use super::Client;

pub(crate) struct Atomix {
    session: atomix::Atomix,
    map: DistributedMap<String, Bytes>,
    lock: OnceCell<DistributedLock>,
    topic: OnceCell<DistributedTopic<Bytes>>,
}

pub(crate) enum Watch {
    Key(Box<MapStream<String, Bytes>>),
    Topic(Box<Messages<Bytes>>),
}

impl Atomix {
    /// Returns the only topic that this client uses.
    async fn topic(&self, path: &str) -> Result<&DistributedTopic<Bytes>> {
        Ok(self.topic.get_or_try_init(|| async { self.session.get(path).await }).await?)
    }
}

impl Client for Atomix {
    type Watch = Watch;

    async fn connect(address: &str) -> Result<Self> {
        let session = atomix::Atomix::connect([address]).await?;
        Ok(Atomix { map: session.map("/pb").await?, session, lock: OnceCell::new(), topic: OnceCell::new() })
    }

    async fn is_leader(address: &str) -> Result<bool> {
        let status = atomix::cluster_status(address).await?;
        Ok(status.server.is_some() && status.leader == status.server)
    }

    async fn put(&self, key: &str, value: &Bytes) -> Result<()> {
        self.map.put(key, value).await?;
        Ok(())
    }

    async fn get(&self, key: &str) -> Result<usize> {
        Ok(self.map.get(key).await?.ok_or("the key is missing")?.len())
    }

    async fn put_both_if(&self, keys: [&str; 2], expected: &Bytes, value: &Bytes) -> Result<bool> {
        let txn = Transaction::new();
        for key in keys {
            self.map.within(&txn).require_value(key, expected).put(key, value);
        }
        match txn.commit().await {
            Ok(_) => Ok(true),
            Err(TransactionError::Unmet(_)) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    async fn watch(&self, key: &str) -> Result<Self::Watch> {
        Ok(Watch::Key(self.map.watch_key(key).await?.into()))
    }

    async fn publish(&self, topic: &str, message: &Bytes) -> Result<()> {
        self.topic(topic).await?.publish(message).await?;
        Ok(())
    }

    async fn subscribe(&self, topic: &str) -> Result<Watch> {
        Ok(Watch::Topic(self.topic(topic).await?.on_message().await?.into()))
    }

    async fn changed(watch: &mut Self::Watch) -> Result<()> {
        match watch {
            Watch::Key(changes) => drop(changes.next().await?),
            Watch::Topic(messages) => drop(messages.next().await?),
        }
        Ok(())
    }

    async fn cycle_lock(&self) -> Result<()> {
        let lock = self.lock.get_or_try_init(|| async { self.session.lock("/lock").await }).await?;
        lock.lock().await?.unlock().await?;
        Ok(())
    }
}
