//! Tests a custom transport, which wraps the in-process network and counts its traffic.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use atomix::{Cluster, DistributedMap, Transport};
use atomix_transport::{Connection, FrameSender, Listener, MemoryNetwork, TransportError};
use bytes::Bytes;

#[derive(Default)]
struct CountingTransport {
    network: MemoryNetwork,
    frames: Arc<AtomicUsize>,
}

#[async_trait]
impl Transport for CountingTransport {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        let connection = self.network.connect(address).await?;
        let sender = Box::new(CountingSender { sender: connection.sender, frames: self.frames.clone() });
        Ok(Connection { sender, ..connection })
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        self.network.listen(address).await
    }
}

struct CountingSender {
    sender: Box<dyn FrameSender>,
    frames: Arc<AtomicUsize>,
}

#[async_trait]
impl FrameSender for CountingSender {
    async fn send(&mut self, frames: &mut Vec<Bytes>) -> Result<(), TransportError> {
        self.frames.fetch_add(frames.len(), Ordering::Relaxed);
        self.sender.send(frames).await
    }
}

#[tokio::test(start_paused = true)]
async fn everything_goes_through_it() {
    let transport = CountingTransport::default();
    let frames = transport.frames.clone();
    let cluster = Cluster::dev(3).transport(Arc::new(transport)).await.expect("the cluster starts");
    let client = cluster.client().await.expect("connected");
    let map: DistributedMap<String, u64> = client.map("/counted").await.expect("the map opens");
    let before = frames.load(Ordering::Relaxed);
    map.put("key", &1).await.expect("done");
    let after = frames.load(Ordering::Relaxed);
    // The client, the leader and at least one follower have dialled, and send.
    assert!(after >= before + 2, "the command or its replication went another way");
}

#[tokio::test(start_paused = true)]
async fn a_transport_of_single_servers_is_refused_with_the_remedy() {
    let builder = Cluster::dev(1).configure(|_, server| server.transport(Arc::new(MemoryNetwork::new())));
    let error = builder.await.expect_err("its faults would have no effect");
    assert!(error.to_string().contains("use `ClusterBuilder::transport` instead"), "{error}");
}
