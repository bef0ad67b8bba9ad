//! Runs the transport conformance suite against the in-process network.

use std::sync::Arc;

use atomix_testkit::conformance::transport;
use atomix_transport::MemoryNetwork;

#[tokio::test]
async fn memory_network() {
    transport::suite(Arc::new(MemoryNetwork::new()), "here", "nowhere").await;
}
