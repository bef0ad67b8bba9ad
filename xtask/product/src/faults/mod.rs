//! Tests real servers on real disks under power cuts, failing and full disks, flipped bits, and kills just
//! before a system call. Each public module implements one task.
//!
//! To detect lost data, clients write increasing numbers to their keys. Afterward, each key must hold a
//! number that was sent, that is at least as high as the last acknowledged one, and whose write wasn't
//! reported as *not done*.

mod disk;
pub(crate) mod flips;
pub(crate) mod full;
pub(crate) mod killpoints;
pub(crate) mod powercut;
mod strace;

use std::path::Path;
use std::time::Duration;

use atomix_cli::cluster::Cluster;
use harness::load::{Load, WAIT, Writes};

use crate::command::words;
use crate::server;
use crate::task::{Context as _, Result};

/// Options with which servers elect a leader quickly.
const TIMING: &str = "--heartbeat 20ms --election-timeout 100ms..200ms";
/// Options with which servers start new segments and take snapshots all the time. So each fault meets some
/// change of files.
const BUSY_FILES: &str = "--segment-bytes 65536 --snapshot-log-bytes 100000";
/// Acknowledged writes that show that a cluster works.
const PROOF_OF_PROGRESS: u64 = 200;

/// A cluster of server processes under load.
struct Site {
    cluster: Cluster,
    load: Load,
}

impl Site {
    /// Prepares servers, and starts writers that wait for them.
    fn prepare(executable: &Path, servers: usize, files: &str, writers: u64) -> Result<Self> {
        let options = format!("{TIMING} {files}");
        let cluster = Cluster::prepare(executable, servers, &words(&options))?;
        Ok(Site { load: load(&cluster, writers), cluster })
    }

    /// Starts all servers, as children of another program if one is given.
    fn start(&mut self, under: &[String]) -> Result<()> {
        let under: Vec<&str> = under.iter().map(String::as_str).collect();
        for server in 0..self.cluster.size() {
            self.cluster.start_server_under(server, &under)?;
        }
        Ok(())
    }

    /// Checks that the cluster has all acknowledged writes, that all servers run, and that none reports
    /// corruption. `each` also checks the data of every single server.
    async fn check(&mut self, each: bool) -> Result<()> {
        tokio::select! {
            checked = self.load.check() => checked?,
            ended = any_end(&mut self.cluster) => return Err(ended.into()),
        }
        server::check_undamaged(&self.cluster).await?;
        if each {
            for server in 0..self.cluster.size() {
                self.check_at(server).await.context(format!("server {}", server + 1))?;
            }
        }
        Ok(())
    }

    /// Checks that one server itself has all acknowledged writes.
    async fn check_at(&self, server: usize) -> Result<()> {
        self.cluster.caught_up(server, WAIT).await?;
        self.load.check_at(&self.cluster.addresses()[server]).await
    }

    /// Ends the writers and the servers. After a failure, the problem gets the state of the servers.
    async fn stop<T>(self, ended: Result<T>) -> Result<T> {
        drop(self.load);
        server::stop(self.cluster, ended).await
    }
}

/// Starts writers that never pause.
fn load(cluster: &Cluster, writers: u64) -> Load {
    Load::on(cluster, "/load", Writes::new(writers, 12, 8..908))
}

/// Waits until a server has ended by itself, and returns how.
async fn any_end(cluster: &mut Cluster) -> String {
    loop {
        for server in 0..cluster.size() {
            if let Some(how) = cluster.has_ended(server) {
                return format!("server {} of {} has ended by itself: {how}", server + 1, cluster.size());
            }
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
