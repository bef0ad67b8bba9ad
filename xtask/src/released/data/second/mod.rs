//! The data of the second release: all kinds of resources, rules, a configuration file and a backup.
//!
//! The checks are those of the release's `open.sh`, which needs bash and zstd.

mod transcript;

use std::ffi::OsStr;
use std::path::Path;
use std::time::Duration;

use atomix_cli::cluster::Cluster;

use super::{check_token, compare, oldest_snapshot, prepare, restart, start, unpack};
use crate::released::binaries::Binaries;
use crate::released::client::Client;
use crate::released::programs;
use crate::released::release::Release;
use crate::server;
use crate::task::{Context as _, Result};

/// All below the first path is in a snapshot, and all below the second only in the log.
const HALVES: [&str; 2] = ["/early", "/late"];
const LOCK: &str = "/more/lock";
/// Most writes until all servers have a new snapshot.
const FILLERS: usize = 200;
/// Most seconds until the entries of `/expiring` are gone. They have 20 to live.
const EXPIRY_SECONDS: usize = 60;

/// What all checks use.
struct Checks<'a> {
    release: &'a Release,
    binary: &'a Path,
    /// The program that reads values as their Rust types.
    calls: &'a Path,
    token_file: &'a Path,
    /// Options of all servers.
    options: [&'a str; 2],
}

pub(super) async fn check(release: &Release, binary: &Path, binaries: &Binaries) -> Result<String> {
    let config = release.folder.join("atomix.toml");
    let checks = Checks {
        release,
        binary,
        calls: &binaries.binary("compat-calls"),
        token_file: &release.folder.join("operator.token"),
        options: ["--config", config.to_str().ok_or("the path of this tree is no UTF-8")?],
    };
    checks.offline(&["config".as_ref(), "check".as_ref(), config.as_ref()]).await?;
    // A comparison empties the queues, so each gets its own copy of the data. The first two need the same
    // addresses.
    let directories = async {
        checks.first_start().await.context("after the first start")?;
        checks.new_snapshots().await.context("after new snapshots and a restart")
    };
    let restored = async {
        checks.restored(Source::Backup).await.context("restored from the backup")?;
        checks.restored(Source::Directory).await.context("restored from a data directory")
    };
    tokio::try_join!(directories, restored)?;
    Ok("its data opens whole, also after new snapshots; its backup and a directory are restored".into())
}

/// What `atomix restore` reads.
#[derive(Clone, Copy)]
enum Source {
    Backup,
    Directory,
}

impl Checks<'_> {
    async fn first_start(&self) -> Result<()> {
        let mut cluster = prepare(self.release, self.binary, &self.options).await?;
        let checked = async {
            for server in 0..cluster.size() {
                self.offline(&["log".as_ref(), "verify".as_ref(), cluster.directory(server).as_ref()])
                    .await?;
            }
            start(&mut cluster).await?;
            self.contents(&cluster).await?;
            self.expiry(&cluster).await
        };
        let checked = checked.await;
        server::stop(cluster, checked).await
    }

    async fn new_snapshots(&self) -> Result<()> {
        let mut cluster = prepare(self.release, self.binary, &self.options).await?;
        let checked = async {
            start(&mut cluster).await?;
            self.take_snapshots(&cluster).await?;
            restart(&mut cluster).await?;
            self.contents(&cluster).await
        };
        let checked = checked.await;
        server::stop(cluster, checked).await
    }

    async fn restored(&self, source: Source) -> Result<()> {
        let mut cluster = Cluster::prepare(self.binary, 1, &self.options)?;
        let checked = async {
            let source = match source {
                Source::Backup => self.release.folder.join("atomix.backup"),
                Source::Directory => unpack(self.release, &cluster)?.join("2"),
            };
            let new = cluster.directory(0);
            self.offline(&["restore".as_ref(), source.as_ref(), "--data-dir".as_ref(), new.as_ref()]).await?;
            start(&mut cluster).await?;
            self.contents(&cluster).await
        };
        let checked = checked.await;
        server::stop(cluster, checked).await
    }

    /// Compares all contents with those that the released version has printed. Tokens and ids must be new.
    async fn contents(&self, cluster: &Cluster) -> Result<()> {
        let servers = cluster.addresses();
        let operator = self.operator(&servers);
        operator.run("exists", &["/private/map"]).await?;
        for half in HALVES {
            let mut read = programs::call(self.calls);
            read.arg("read-stored").env("UNDER", half).env("ATOMIX_CLUSTER", servers.join(","));
            programs::run(&mut read).await.context(format!("the typed values below {half}"))?;
        }
        compare(self.release, &transcript::of(operator).await?)?;
        check_token(self.release, operator.lock(LOCK).await?)?;
        let used = self.release.text("ids")?;
        for half in HALVES {
            let id = operator.run("ids next", &[&format!("{half}/ids")]).await?;
            let id: u64 = id.trim().parse()?;
            ensure!(used.lines().all(|used| used != id.to_string()), "the id {id} was given out before");
        }
        Ok(())
    }

    /// Waits until the entries with a short time to live are gone.
    async fn expiry(&self, cluster: &Cluster) -> Result<()> {
        let servers = cluster.addresses();
        for _ in 0..EXPIRY_SECONDS {
            if self.operator(&servers).run("map list", &["/expiring"]).await?.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        bail!("entries with a short time to live do not expire")
    }

    /// Writes until each server has a snapshot of all that was written before.
    async fn take_snapshots(&self, cluster: &Cluster) -> Result<()> {
        let servers = cluster.addresses();
        let operator = self.operator(&servers);
        // A fencing token is the index of its log entry.
        let wanted = operator.lock(LOCK).await?;
        for filler in 0..FILLERS {
            operator.run("map put", &["/more/filler", "text", &format!("{filler:4000}")]).await?;
            if oldest_snapshot(cluster).await >= Some(wanted) {
                return Ok(());
            }
        }
        bail!("the servers take no new snapshots")
    }

    fn operator<'a>(&'a self, servers: &'a [String]) -> Client<'a> {
        Client { executable: self.binary, servers, token_file: Some(self.token_file) }
    }

    /// Runs a command that needs no cluster. It must succeed.
    async fn offline(&self, arguments: &[&OsStr]) -> Result<()> {
        programs::run(programs::call(self.binary).args(arguments)).await.context(format!("{arguments:?}"))
    }
}
