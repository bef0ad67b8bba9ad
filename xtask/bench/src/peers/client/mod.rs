//! The operations that the loads need, and a client with them for each system.

pub(crate) mod atomix;
#[cfg(feature = "others")]
pub(crate) mod etcd;
pub(crate) mod floor;
#[cfg(feature = "others")]
pub(crate) mod zookeeper;

use bytes::Bytes;
use harness::task::Result;

/// One connection, with any number of outstanding operations.
pub(crate) trait Client: Sized + Send + Sync + 'static {
    type Watch: Send;

    fn connect(address: &str) -> impl Future<Output = Result<Self>> + Send;

    /// Asks a member whether it is the leader.
    fn is_leader(address: &str) -> impl Future<Output = Result<bool>> + Send;

    /// Writes a key that may be new.
    fn insert(&self, key: &str, value: &Bytes) -> impl Future<Output = Result<()>> + Send {
        self.put(key, value)
    }

    /// Overwrites a key.
    fn put(&self, key: &str, value: &Bytes) -> impl Future<Output = Result<()>> + Send;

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
