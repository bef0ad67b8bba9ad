//! Calls of what this release has added to the public interface. Without arguments, all parts run.

mod garage;
mod operators;
mod service;
mod simulated;
mod storages;
mod stored;
mod work;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use atomix::Cluster;
use atomix::upgrade::Hold;
use atomix_transport::MemoryNetwork;
use tokio::runtime::Runtime;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);
const ANY_PORT: &str = "127.0.0.1:0";

fn main() -> Result<ExitCode> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        [] => {
            garage::audit()?;
            simulated::instances();
            simulated::stalls();
            Runtime::new()?.block_on(Box::pin(in_real_time()))?;
            println!("ok");
        }
        ["write-stored", folder, under] => Runtime::new()?.block_on(stored::write(folder, under))?,
        ["read-stored", folder] => Runtime::new()?.block_on(stored::read(folder))?,
        _ => {
            return Ok(atomix_cli::run_with(garage::register, |folder| {
                Ok(storages::open(folder).map_err(std::io::Error::other)?)
            }));
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn in_real_time() -> Result {
    let builder = Cluster::dev(1).registry(garage::register).transport(Arc::new(MemoryNetwork::new()));
    let cluster = builder.configure(|_, server| server.hold_upgrades(Hold::For(HOUR)).resource_timeout(HOUR)).await?;
    let atomix = cluster.client_builder().session_timeout(60 * SECOND).connect(cluster.addresses()).await?;
    work::groups(&atomix).await?;
    work::reruns_and_dead_tasks(&atomix).await?;
    work::rate_limit(&atomix).await?;
    work::shards(&atomix).await?;
    work::map_and_bus(&atomix).await?;
    operators::holds(&cluster, &atomix).await?;
    operators::callers(&cluster, &atomix).await?;
    storages::backups(&atomix).await?;
    storages::transport_and_host(&cluster).await?;
    operators::limits(&cluster, &atomix).await?;
    cluster.shutdown().await?;
    service::run().await?;
    service::etcd_with_tls().await
}

/// Waits until a condition holds, for two minutes at most.
async fn until(mut holds: impl AsyncFnMut() -> Result<bool>) -> Result {
    let wait = async {
        while !holds().await? {
            tokio::time::sleep(SECOND / 50).await;
        }
        Ok(())
    };
    tokio::time::timeout(120 * SECOND, wait).await?
}
