//! Runs the servers for a compatibility check, with the gateways that the release supports.

use std::path::{Path, PathBuf};

use atomix_cli::cluster::{Cluster, free_addresses, until};
use rustix::process::Signal;

use super::client::Client;
use super::kind::Kind;
use super::release::{CONFIG, OPERATOR_TOKEN, Release, WAIT};
use crate::server;
use crate::task::Result;

/// Maximum number of writes until all servers have a new snapshot.
const FILLERS: usize = 200;

/// Addresses of the gateways, one for each server. A list is empty if the release lacks that gateway.
#[derive(Clone)]
pub(super) struct Gateways {
    pub(super) http: Vec<String>,
    pub(super) etcd: Vec<String>,
}

pub(super) struct Servers {
    pub(super) cluster: Cluster,
    pub(super) addresses: Vec<String>,
    pub(super) gateways: Gateways,
    /// The setting `snapshot-log-bytes` at the next start, unless a flag overrides it.
    pub(super) snapshot_log_bytes: &'static str,
    /// Whether a server holds upgrades after its next start.
    pub(super) holds_upgrades: bool,
    /// Whether a server has a cluster name after its next start.
    pub(super) is_named: bool,
    token_file: Option<PathBuf>,
}

impl Servers {
    /// Gives each server of a cluster the gateways of a release. None of them runs yet.
    pub(super) fn new(release: &Release, cluster: Cluster) -> Result<Servers> {
        let addresses = |kind| free_addresses(if release.knows(kind) { cluster.size() } else { 0 });
        let gateways = Gateways { http: addresses(Kind::Http)?, etcd: addresses(Kind::Etcd)? };
        Ok(Servers {
            addresses: cluster.addresses(),
            cluster,
            gateways,
            snapshot_log_bytes: "8KiB",
            holds_upgrades: false,
            is_named: false,
            token_file: None,
        })
    }

    /// Prepares servers with the settings of a release, and without data.
    pub(super) async fn configured(
        release: &Release,
        binary: &Path,
        addresses: &[String],
    ) -> Result<Servers> {
        // Released data contains its addresses, so other ones are impossible. Another run may still use them.
        let is_free = |address| std::net::TcpListener::bind(address).is_ok();
        let free = async || addresses.iter().all(is_free).then_some(());
        until(&format!("{} to be free", addresses.join(", ")), WAIT, free).await?;
        let config = release.optional(CONFIG).map(|file| format!("--config={}", file.display()));
        let cluster = Cluster::prepare_at(binary, addresses.into(), config.as_deref().as_slice())?;
        Ok(Servers { token_file: release.optional(OPERATOR_TOKEN), ..Servers::new(release, cluster)? })
    }

    pub(super) fn start(&mut self, server: usize) -> Result<()> {
        let mut prefix = vec!["env".into(), format!("ATOMIX_SNAPSHOT_LOG_BYTES={}", self.snapshot_log_bytes)];
        // Copies that come from different versions, logs and snapshots must be equal.
        prefix.push("ATOMIX_COMPARE_INTERVAL=300ms".into());
        prefix.extend(self.holds_upgrades.then(|| "ATOMIX_HOLD_UPGRADES=manual".into()));
        prefix.extend(self.is_named.then(|| "ATOMIX_CLUSTER_NAME=upgraded".into()));
        prefix.extend(self.gateways.http.get(server).map(|address| format!("ATOMIX_HTTP={address}")));
        prefix.extend(self.gateways.etcd.get(server).map(|address| format!("ATOMIX_ETCD_LISTEN={address}")));
        Ok(self.cluster.start_server_under(server, &Vec::from_iter(prefix.iter().map(String::as_str)))?)
    }

    /// Starts all servers, and waits until they have caught up. None may report corruption.
    pub(super) async fn start_all(&mut self) -> Result<()> {
        for server in 0..self.cluster.size() {
            self.start(server)?;
        }
        for server in 0..self.cluster.size() {
            self.cluster.caught_up(server, WAIT).await?;
        }
        server::check_undamaged(&self.cluster).await
    }

    pub(super) async fn stop_all(&mut self) -> Result<()> {
        for server in 0..self.cluster.size() {
            self.cluster.signal(server, Signal::TERM)?;
        }
        for server in 0..self.cluster.size() {
            self.cluster.ended(server, WAIT).await?;
        }
        Ok(())
    }

    /// Restarts a server with the cluster's present executable, and waits until it has caught up.
    pub(super) async fn restart(&mut self, server: usize) -> Result<()> {
        self.cluster.signal(server, Signal::TERM)?;
        let code = self.cluster.ended(server, WAIT).await?;
        ensure!(code == Some(0), "server {} ended with {code:?}", server + 1);
        self.start(server)?;
        Ok(self.cluster.caught_up(server, WAIT).await?)
    }

    /// Waits until the leader has compared the members' copies anew. No log may have an error or a difference.
    pub(super) async fn check_copies_and_logs(&self, binary: &Path) -> Result<()> {
        let comparisons = async || {
            let printed = self.operator(binary).run("status", &["--json"]).await.ok()?;
            let status: serde_json::Value = serde_json::from_str(&printed).ok()?;
            let servers = status["servers"].as_array()?.iter();
            servers.map(|server| server["named_counters"]["comparisons_total"].as_u64()).sum::<Option<u64>>()
        };
        let before = until("the counters", WAIT, comparisons).await?;
        until("a comparison", WAIT, async || comparisons().await.filter(|count| *count > before + 1)).await?;
        for server in 0..self.cluster.size() {
            for line in std::fs::read_to_string(self.cluster.log(server))?.lines() {
                let is_bad = line.contains(" ERROR ") || line.contains("differs");
                ensure!(!is_bad, "server {} logged: {line}", server + 1);
            }
        }
        Ok(())
    }

    /// Lets later clients show the token that a script has created meanwhile.
    pub(super) fn find_token(&mut self, release: &Release) {
        self.token_file = release.optional(OPERATOR_TOKEN);
    }

    /// Returns a client with all rights.
    pub(super) fn operator<'a>(&'a self, executable: &'a Path) -> Client<'a> {
        Client { executable, servers: &self.addresses, token_file: self.token_file.as_deref() }
    }

    /// Writes until each server has a snapshot of all that was written before.
    pub(super) async fn take_snapshots(&self, binary: &Path) -> Result<()> {
        let committed = async || self.cluster.statuses().await.into_iter().collect::<Option<Vec<_>>>();
        let statuses = until("the status of all servers", WAIT, committed).await?;
        let wanted = statuses.iter().map(|status| status.commit_index).max();
        for filler in 0..FILLERS {
            self.operator(binary)
                .run("map put", &["/more/filler", "text", &format!("{filler:4000}")])
                .await?;
            let statuses = self.cluster.statuses().await;
            if statuses.iter().all(|status| status.as_ref().map(|status| status.snapshot_index) >= wanted) {
                return Ok(());
            }
        }
        bail!("the servers take no new snapshots")
    }
}
