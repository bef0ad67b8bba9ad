//! Defines the operations that the workloads need, and implements them for each measured system.

pub(crate) mod atomix;
#[cfg(feature = "others")]
pub(crate) mod etcd;
pub(crate) mod floor;
#[cfg(feature = "others")]
pub(crate) mod zookeeper;

use std::time::Duration;

use bytes::Bytes;
use harness::task::Result;
use tokio::sync::watch;

/// One connection, with any number of outstanding operations.
pub(crate) trait Client: Sized + Send + Sync + 'static {
    type Watch: Send;

    fn connect(address: &str) -> impl Future<Output = Result<Self>> + Send;

    /// Asks a member whether it is the leader.
    fn is_leader(address: &str) -> impl Future<Output = Result<bool>> + Send;

    /// Sets up a new cluster, which has a leader.
    fn prepare(_address: &str) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Writes a key that may be new.
    fn insert(&self, key: &str, value: &Bytes) -> impl Future<Output = Result<()>> + Send {
        self.put(key, value)
    }

    /// Overwrites a key.
    fn put(&self, key: &str, value: &Bytes) -> impl Future<Output = Result<()>> + Send;

    /// Overwrites a key, without getting its previous value. Only Atomix's `put` returns one.
    fn set(&self, key: &str, value: &Bytes) -> impl Future<Output = Result<()>> + Send {
        self.put(key, value)
    }

    /// Reads a key linearizably. Returns the length of its value.
    fn get(&self, key: &str) -> impl Future<Output = Result<usize>> + Send;

    /// Overwrites two different keys in one transaction, if both have the expected value. Returns whether
    /// they had it.
    fn put_both_if(
        &self,
        _keys: [&str; 2],
        _expected: &Bytes,
        _value: &Bytes,
    ) -> impl Future<Output = Result<bool>> + Send {
        async { Err("this client has no transactions".into()) }
    }

    /// Watches a key. Returns once the server has confirmed the watch.
    fn watch(&self, key: &str) -> impl Future<Output = Result<Self::Watch>> + Send;

    /// Sends a message to the subscribers of a topic. A system without topics overwrites the key of that
    /// name.
    fn publish(&self, topic: &str, message: &Bytes) -> impl Future<Output = Result<()>> + Send {
        self.put(topic, message)
    }

    /// Subscribes to a topic. A system without topics watches the key of that name.
    fn subscribe(&self, topic: &str) -> impl Future<Output = Result<Self::Watch>> + Send {
        self.watch(topic)
    }

    /// Waits for the next change of a watched key, or the next message.
    fn changed(watch: &mut Self::Watch) -> impl Future<Output = Result<()>> + Send;

    /// Acquires and releases the one lock that all clients share.
    fn cycle_lock(&self) -> impl Future<Output = Result<()>> + Send;
}

/// How far one member is.
pub(crate) struct Progress {
    pub(crate) term: u64,
    pub(crate) commit: u64,
    pub(crate) applied: u64,
    /// Snapshots of the whole state that the member has written, if the system writes any by itself.
    pub(crate) snapshots: Option<u64>,
}

/// The requests of an operator, for the rows with a large state or a crowd.
pub(crate) trait Operator: Client {
    type Holder: Holder;

    /// Whether a write may fail during a snapshot or a catch-up, without failing the measurement.
    const MAY_FAIL_WRITES: bool = true;

    /// Checks that a new member answers reads of these keys itself, each with this value.
    async fn check_member(_address: &str, _keys: &[String], _value: &Bytes) -> Result<()> {
        Ok(())
    }

    async fn progress(address: &str) -> Result<Progress>;

    /// Causes a snapshot of the whole present state, and waits for its end. Returns its length.
    async fn snapshot(members: &[String], leader: usize) -> Result<u64>;

    /// Prepares the cluster for a learner that is about to start with this address for members.
    async fn add_learner(leader: &str, peer: &str) -> Result<()>;

    /// Lets the leader hand its lead to any other member.
    async fn hand_over(_leader: &str) -> Result<()> {
        Err("this client can't ask for a hand-over".into())
    }
}

/// A client with its own connection and session. It holds a lock, and watches a key.
pub(crate) trait Holder: Sized + Send + 'static {
    /// Whether all clients end up at the leader, and learn of the other members there.
    const MOVES_TO_LEADER: bool = false;

    /// Connects to the first member. The lock and the key have this name.
    fn join(
        members: Vec<String>,
        name: String,
        session_timeout: Option<Duration>,
    ) -> impl Future<Output = Result<Self>> + Send;

    /// Returns whether the client has noticed that it can no longer rely on its lock.
    fn has_lost(&mut self) -> bool;

    /// Writes the key after the leader has died. `elected` becomes true when another member leads.
    fn write(&mut self, elected: watch::Receiver<bool>) -> impl Future<Output = Result<()>> + Send;

    /// Waits until the watch reports that write. Fails if the session has ended, or if the cluster has
    /// taken the lock away unnoticed.
    fn confirm(&mut self) -> impl Future<Output = Result<()>> + Send;
}
