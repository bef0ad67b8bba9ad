//! The benchmark client for Atomix, which uses the public API with default settings. It finds the leader from
//! any server's address.

use std::sync::Arc;
use std::time::Duration;

use atomix::{
    AtomixBuilder, DistributedLock, DistributedMap, DistributedTopic, LockGuard, MapStream, Messages, Status,
    Transaction, TransactionError,
};
use atomix_client::{Backup, manage};
use atomix_protocol::client::{ManageAction, ManageOutcome};
use atomix_protocol::envelope::Envelope;
use atomix_transport_tcp::TcpTransport;
use bytes::Bytes;
use harness::task::Result;
use tokio::sync::{OnceCell, watch};
use tokio::task::JoinSet;

use super::{Client, Holder, Operator, Progress};
use crate::peers::large::WAIT;
use crate::peers::security;

pub(crate) struct Atomix<const IS_SECURE: bool = false> {
    session: atomix::Atomix,
    map: DistributedMap<String, Bytes>,
    lock: OnceCell<DistributedLock>,
    topic: OnceCell<DistributedTopic<Bytes>>,
}

pub(crate) enum Watch {
    Key(Box<MapStream<String, Bytes>>),
    Topic(Box<Messages<Bytes>>),
}

pub(crate) fn builder(is_secure: bool) -> AtomixBuilder {
    let builder = atomix::Atomix::builder();
    if is_secure { builder.transport(security::TRANSPORT.clone()) } else { builder }
}

impl<const IS_SECURE: bool> Atomix<IS_SECURE> {
    /// Connects a client that sends its reads to this member.
    pub(crate) async fn reading_at(address: &str) -> Result<Self> {
        Self::open(builder(IS_SECURE).read_from(address), address).await
    }

    async fn open(builder: AtomixBuilder, address: &str) -> Result<Self> {
        Self::using(builder.connect([address]).await?).await
    }

    /// Wraps an existing client, such as that of an embedded server.
    pub(crate) async fn using(session: atomix::Atomix) -> Result<Self> {
        Ok(Atomix { map: session.map("/pb").await?, session, lock: OnceCell::new(), topic: OnceCell::new() })
    }

    pub(crate) async fn status(address: &str) -> Result<Status> {
        if IS_SECURE {
            return Ok(atomix::cluster_status_over(security::TRANSPORT.clone(), address).await?);
        }
        Ok(atomix::cluster_status(address).await?)
    }

    /// Returns the only topic that this client uses.
    async fn topic(&self, path: &str) -> Result<&DistributedTopic<Bytes>> {
        Ok(self.topic.get_or_try_init(|| async { self.session.get(path).await }).await?)
    }
}

impl<const IS_SECURE: bool> Client for Atomix<IS_SECURE> {
    type Watch = Watch;

    async fn connect(address: &str) -> Result<Self> {
        Self::open(builder(IS_SECURE), address).await
    }

    async fn prepare(address: &str) -> Result<()> {
        if IS_SECURE { security::add_rules(address).await } else { Ok(()) }
    }

    async fn is_leader(address: &str) -> Result<bool> {
        let status = Self::status(address).await?;
        Ok(status.server.is_some() && status.leader == status.server)
    }

    async fn put(&self, key: &str, value: &Bytes) -> Result<()> {
        self.map.put(key, value).await?;
        Ok(())
    }

    async fn set(&self, key: &str, value: &Bytes) -> Result<()> {
        Ok(self.map.set(key, value).await?)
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

impl<const IS_SECURE: bool> Operator for Atomix<IS_SECURE> {
    type Holder = AtomixHolder<IS_SECURE>;

    const MAY_FAIL_WRITES: bool = false;

    async fn check_member(address: &str, keys: &[String], value: &Bytes) -> Result<()> {
        let client = Self::reading_at(address).await?;
        let map = client.map.with_consistency(atomix::Consistency::Sequential);
        for key in keys {
            ensure!(map.get(key.as_str()).await?.as_ref() == Some(value), "{key} is lost or wrong");
        }
        // The leader answers the reads until the client has connected to the member.
        let answered = Self::status(address).await?.counters.queries_answered;
        ensure!(answered >= keys.len() as u64 / 2, "the new member has answered only {answered} reads");
        Ok(())
    }

    async fn progress(address: &str) -> Result<Progress> {
        let status = Self::status(address).await?;
        Ok(Progress {
            term: status.term.0,
            commit: status.commit_index.0,
            applied: status.applied_index.0,
            snapshots: Some(status.counters.snapshots_taken),
        })
    }

    /// All members write a snapshot at once, as they do when their logs have grown. The first request of a
    /// backup causes that. The backup is not read.
    async fn snapshot(members: &[String], leader: usize) -> Result<u64> {
        let client = builder(IS_SECURE).connect([members[leader].as_str()]).await?;
        let query = Envelope::Exists("/".into()).encode();
        let index = client.session().await?.query(query, atomix::Consistency::Linearizable).await?.index;
        let mut snapshots = JoinSet::new();
        for member in members {
            let member = member.as_str().into();
            let transport = Arc::new(TcpTransport::default());
            snapshots.spawn(async move { Backup::begin(transport, &member, index, WAIT).await });
        }
        let mut least = u64::MAX;
        for backup in snapshots.join_all().await {
            least = least.min(backup?.meta.size);
        }
        Ok(least)
    }

    /// A new server asks for its membership itself.
    async fn add_learner(_leader: &str, _peer: &str) -> Result<()> {
        Ok(())
    }

    async fn hand_over(leader: &str) -> Result<()> {
        let transport = if IS_SECURE {
            security::transport(security::OPERATOR)?
        } else {
            Arc::new(TcpTransport::default())
        };
        let outcome = manage(transport, &[leader.into()], ManageAction::Transfer(None), WAIT).await?;
        ensure!(matches!(outcome, ManageOutcome::Transferred(_)), "the hand-over has failed: {outcome:?}");
        Ok(())
    }
}

pub(crate) struct AtomixHolder<const IS_SECURE: bool> {
    name: String,
    map: DistributedMap<String, Bytes>,
    lock: DistributedLock,
    guard: Arc<LockGuard>,
    /// Waits for the loss of the guard, as `run` does. A lapse counts only if the program looks meanwhile.
    _observer: JoinSet<()>,
    watch: MapStream<String, Bytes>,
    _session: atomix::Atomix,
}

impl<const IS_SECURE: bool> Holder for AtomixHolder<IS_SECURE> {
    const MOVES_TO_LEADER: bool = true;

    async fn join(members: Vec<String>, name: String, session_timeout: Option<Duration>) -> Result<Self> {
        let mut builder = builder(IS_SECURE);
        if let Some(timeout) = session_timeout {
            builder = builder.session_timeout(timeout);
        }
        let session = builder.connect(members).await?;
        let map: DistributedMap<String, Bytes> = session.map("/pb").await?;
        let lock = session.lock(&format!("/locks/{name}")).await?;
        let guard = Arc::new(lock.lock().await?);
        let observed = guard.clone();
        let _observer = JoinSet::from_iter([async move { observed.lost().await }]);
        let watch = map.watch_key(&name).await?;
        Ok(AtomixHolder { name, map, lock, guard, _observer, watch, _session: session })
    }

    fn has_lost(&mut self) -> bool {
        self.guard.loss().is_some()
    }

    /// The library finds the new leader, and repeats the write.
    async fn write(&mut self, _elected: watch::Receiver<bool>) -> Result<()> {
        self.map.put(&self.name, &Bytes::from_static(b"x")).await?;
        Ok(())
    }

    async fn confirm(&mut self) -> Result<()> {
        self.watch.next().await?;
        ensure!(self.lock.holder().await?.is_some() || self.has_lost(), "the lock is free");
        Ok(())
    }
}
