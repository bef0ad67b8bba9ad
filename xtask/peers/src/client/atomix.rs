//! Atomix through its public API, with all defaults. The client finds the leader from any address.

use atomix::{DistributedLock, DistributedMap, MapStream};
use bytes::Bytes;
use tokio::sync::OnceCell;

use super::Client;
use crate::problem::Result;

pub(crate) struct Atomix {
    session: atomix::Atomix,
    map: DistributedMap<String, Bytes>,
    lock: OnceCell<DistributedLock>,
}

impl Client for Atomix {
    type Watch = MapStream<String, Bytes>;

    async fn connect(address: &str) -> Result<Self> {
        let session = atomix::Atomix::connect([address]).await?;
        Ok(Atomix { map: session.map("/pb").await?, session, lock: OnceCell::new() })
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

    async fn watch(&self, key: &str) -> Result<Self::Watch> {
        Ok(self.map.watch_key(key).await?)
    }

    async fn changed(watch: &mut Self::Watch) -> Result<()> {
        watch.next().await?;
        Ok(())
    }

    async fn cycle_lock(&self) -> Result<()> {
        let lock = self.lock.get_or_try_init(|| async { self.session.lock("/lock").await }).await?;
        lock.lock().await?.unlock().await?;
        Ok(())
    }
}
