//! Calls of what this release has added to the public interface.

mod paths;
mod simulated;
mod tasks;

use std::sync::Arc;
use std::time::Duration;

use atomix::backup::Header;
use atomix::{Atomix, Cluster};
use atomix_server::ServerOptions;
use atomix_transport::MemoryNetwork;
use tokio::runtime::Runtime;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

fn main() -> Result {
    let options = ServerOptions::new("market:1", ["market:1"]);
    assert_eq!((options.cluster_name, options.has_ephemeral_disk), (None::<String>, false));
    simulated::names();
    simulated::ephemeral_disks();
    simulated::busy_server();
    Runtime::new()?.block_on(Box::pin(in_real_time()))?;
    println!("ok");
    Ok(())
}

async fn in_real_time() -> Result {
    let cluster = Cluster::dev(1).transport(Arc::new(MemoryNetwork::new())).await?;
    let atomix = cluster.client_builder().session_timeout(MINUTE).connect(cluster.addresses()).await?;
    tasks::imports(&atomix).await?;
    tasks::reruns(&atomix).await?;
    tasks::full_queue(&atomix).await?;
    backup(&atomix).await?;
    Ok(cluster.shutdown().await?)
}

async fn backup(atomix: &Atomix) -> Result {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("atomix.backup");
    let saved = atomix.save_backup(&file).await?;
    assert_eq!(saved.index(), Header::read(&*std::fs::read(file)?)?.index());
    assert!(saved.set_aside().is_none() && saved.lost_access().is_none());
    Ok(())
}
