//! Convenience helpers for [`atomix::Cluster`], which this package's tests use to run their servers.

use std::path::Path;
use std::time::Duration;

use atomix::{Cluster, Replica, ReplicaBuilder};
use atomix_storage::MemoryStorage;

/// Gives a server that runs in real time an election timeout that is long enough for a busy machine.
///
/// A new cluster starts just as quickly, because its first election doesn't wait for a timeout.
pub fn relaxed(server: ReplicaBuilder) -> ReplicaBuilder {
    server
        .election_timeout(Duration::from_secs(2), Duration::from_secs(3))
        .heartbeat(Duration::from_millis(200))
}

/// Starts servers with data directories below a folder.
///
/// # Panics
/// If the cluster does not start.
pub async fn on_disk(servers: usize, folder: &Path) -> Cluster {
    let builder =
        Cluster::dev(servers).data_dir(folder).configure(|_, server| relaxed(server).segment_bytes(1 << 20));
    builder.await.expect("the cluster starts")
}

/// Methods of a cluster that panic in place of an error.
pub trait ClusterExt {
    /// Returns a server that runs.
    fn running(&self, server: usize) -> &Replica;

    /// Starts every server that is down, and waits until all are ready.
    fn start_stopped(&mut self) -> impl Future<Output = ()>;

    /// Returns the addresses of all servers, separated by commas.
    fn address_list(&self) -> String;

    /// Returns the settings of a further server in the cluster's network, with its data in memory.
    fn newcomer(&self, address: &str) -> ReplicaBuilder;
}

impl ClusterExt for Cluster {
    fn running(&self, server: usize) -> &Replica {
        self.replica(server).expect("the server runs")
    }

    async fn start_stopped(&mut self) {
        let servers = 0..self.addresses().len();
        for server in servers.clone() {
            if self.replica(server).is_none() {
                self.restart(server).await.expect("the server starts");
            }
        }
        for server in servers {
            let ready = tokio::time::timeout(Duration::from_secs(60), self.running(server).ready()).await;
            ready.expect("in time").expect("the server gets ready");
        }
    }

    fn address_list(&self) -> String {
        Vec::from_iter(self.addresses().iter().map(ToString::to_string)).join(",")
    }

    fn newcomer(&self, address: &str) -> ReplicaBuilder {
        let builder = Replica::builder(address).transport(self.transport()).host(self.host());
        builder.storage(Box::new(MemoryStorage::new()))
    }
}
