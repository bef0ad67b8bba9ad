//! The final check of a cluster, which compares the servers' states and logs after all writes have stopped.

use std::collections::BTreeMap;

use super::layout::Layout;
use super::reader::Reader;
use super::round::Cluster;
use super::servers::{SERVERS, address};
use crate::copy;
use crate::task::{Context as _, Result};

impl Cluster {
    /// Compares the logs of the stopped servers, starts them again, and checks that no acknowledged write is
    /// missing.
    pub(super) async fn end(mut self) -> Result<()> {
        self.load.stop().await;
        let committed = self.compare_states_and_stop().await?;
        self.compare_logs(committed)?;
        for server in 0..SERVERS {
            self.servers.start(server, false).await?;
        }
        self.compare_states_and_stop().await?;
        self.tally.lock().count("writes acknowledged", self.load.acknowledged());
        Ok(())
    }

    /// Checks that all servers have the same state, with all acknowledged writes, and stops them. Returns an
    /// index that all have committed.
    async fn compare_states_and_stop(&mut self) -> Result<u64> {
        for server in 0..SERVERS {
            let read = Reader::begin(&self.load, server).await?.end(&self.servers).await?;
            ensure!(read.equals_leader, "{} has another state than the leader", address(server));
        }
        // While one server after the other stops, a log may get entries that are never committed.
        let committed = (0..SERVERS).map(|server| self.servers.status(server).commit_index.0).min();
        for server in 0..SERVERS {
            self.servers.stop(server, true).await?;
        }
        Ok(committed.unwrap_or(0))
    }

    /// Checks that all logs have the same committed entries, as far as they have them.
    fn compare_logs(&self, committed: u64) -> Result<()> {
        let mut all = BTreeMap::new();
        for server in 0..SERVERS {
            let layout =
                Layout::of(&copy::read(&self.servers.directory(server))?).context(address(server))?;
            for entry in layout.contents.entries.iter().filter(|entry| entry.id.0 <= committed) {
                let index = entry.id.0;
                let own = (entry.id, entry.content);
                let (other, first) = *all.entry(index).or_insert((server, own));
                ensure!(first == own, "servers {other} and {server} have different entries at index {index}");
                self.tally.lock().count("entries compared between logs", u64::from(other != server));
            }
        }
        Ok(())
    }
}
