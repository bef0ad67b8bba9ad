//! The benchmark client for ZooKeeper, which uses the `zookeeper-client` crate. All keys are children of one
//! znode.

use std::time::Duration;

use bytes::Bytes;
use harness::task::Result;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use zookeeper_client::{self as zk, Acls, CreateMode, CreateSequence, Error};

use super::Client;

const KEYS: &str = "/pb";
const LOCK: &str = "/lock";

pub(crate) struct ZooKeeper(zk::Client);

impl ZooKeeper {
    /// Creates a node, and its parent if that is missing.
    async fn create(
        &self,
        parent: &str,
        name: &str,
        value: &[u8],
        mode: CreateMode,
    ) -> Result<CreateSequence, Error> {
        let path = format!("{parent}/{name}");
        let options = mode.with_acls(Acls::anyone_all());
        match self.0.create(&path, value, &options).await {
            Err(Error::NoNode) => {}
            created => return Ok(created?.1),
        }
        self.0.mkdir(parent, &CreateMode::Persistent.with_acls(Acls::anyone_all())).await?;
        Ok(self.0.create(&path, value, &options).await?.1)
    }
}

impl Client for ZooKeeper {
    type Watch = zk::PersistentWatcher;

    async fn connect(address: &str) -> Result<Self> {
        Ok(ZooKeeper(
            zk::Client::connector().with_session_timeout(Duration::from_secs(10)).connect(address).await?,
        ))
    }

    async fn is_leader(address: &str) -> Result<bool> {
        let mut stream = TcpStream::connect(address).await?;
        let mut status = String::new();
        stream.write_all(b"srvr").await?;
        stream.read_to_string(&mut status).await?;
        Ok(status.contains("Mode: leader") || status.contains("Mode: standalone"))
    }

    async fn insert(&self, key: &str, value: &Bytes) -> Result<()> {
        match self.create(KEYS, key, value, CreateMode::Persistent).await {
            Err(Error::NodeExists) => self.put(key, value).await,
            created => Ok(created.map(drop)?),
        }
    }

    async fn put(&self, key: &str, value: &Bytes) -> Result<()> {
        self.0.set_data(&format!("{KEYS}/{key}"), value, None).await?;
        Ok(())
    }

    /// Pipelines a sync and a read. That is slightly weaker than linearizable, because a sync needs no
    /// quorum.
    async fn get(&self, key: &str) -> Result<usize> {
        let path = format!("{KEYS}/{key}");
        let ((), (value, _)) = tokio::try_join!(self.0.sync(&path), self.0.get_data(&path))?;
        Ok(value.len())
    }

    async fn watch(&self, key: &str) -> Result<Self::Watch> {
        Ok(self.0.watch(&format!("{KEYS}/{key}"), zk::AddWatchMode::Persistent).await?)
    }

    async fn changed(watch: &mut Self::Watch) -> Result<()> {
        match watch.changed().await {
            event if event.event_type == zk::EventType::NodeDataChanged => Ok(()),
            event => Err(format!("unexpected event: {event:?}").into()),
        }
    }

    /// Follows the standard recipe: the lowest sequential node holds the lock, and each waiter watches its
    /// predecessor.
    async fn cycle_lock(&self) -> Result<()> {
        let own = format!("l-{}", self.create(LOCK, "l-", &[], CreateMode::EphemeralSequential).await?);
        while let Some(before) =
            self.0.list_children(LOCK).await?.into_iter().filter(|node| *node < own).max()
        {
            if let (Some(_), watch) = self.0.check_and_watch_stat(&format!("{LOCK}/{before}")).await? {
                watch.changed().await;
            }
        }
        Ok(self.0.delete(&format!("{LOCK}/{own}"), None).await?)
    }
}
