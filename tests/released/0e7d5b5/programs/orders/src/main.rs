//! Calls of what this release has added to the public interface. Without arguments, all parts run.

mod operators;
mod own;
mod stored;
mod transactions;
mod work;

use std::time::Duration;

use atomix::{Atomix, Cluster, Replica};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const MS: Duration = Duration::from_millis(1);
const HOUR: Duration = Duration::from_secs(3600);

#[tokio::main]
async fn main() -> Result {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        [] => all().await,
        ["hold", under] => stored::hold(under).await,
        ["write-stored", folder, under] => stored::write(folder, under).await,
        ["read-stored", folder] => stored::read(folder).await,
        _ => Err("the arguments are `hold PATH`, `write-stored FOLDER PATH` or `read-stored FOLDER`".into()),
    }
}

async fn all() -> Result {
    let mut cluster = Cluster::dev(3).registry(compat_orders::register).await?;
    let servers = cluster.addresses();
    let connect = |label| Atomix::builder().label(label).session_timeout(60_000 * MS).connect(servers.clone());
    let (ada, bob) = (connect("ada").await?, connect("bob").await?);
    transactions::builder(&ada).await?;
    transactions::closures(&ada, &bob).await?;
    work::tasks(&ada).await?;
    work::schedules(&ada).await?;
    work::shards(&ada, &bob).await?;
    work::leader_with_data(&ada, &bob).await?;
    operators::times_to_live(&ada).await?;
    operators::holders_and_revocations(&ada, &bob).await?;
    own::hall(&ada).await?;
    own::restored(&ada).await?;
    own::local_reads(&mut cluster).await?;
    cluster.shutdown().await?;
    println!("ok");
    Ok(())
}

/// Starts a cluster of one server, with the data in a folder.
async fn embedded(folder: impl Into<std::path::PathBuf>) -> Result<Replica> {
    let builder = Replica::builder("127.0.0.1:0").data_dir(folder).registry(compat_orders::register);
    let replica = builder.segment_bytes(1 << 20).log_tail_bytes(1 << 20).bootstrap(["127.0.0.1:0"]).await?;
    replica.ready().await?;
    Ok(replica)
}

/// Waits until a condition holds, for two minutes at most.
async fn until(mut holds: impl AsyncFnMut() -> Result<bool>) -> Result {
    let wait = async {
        while !holds().await? {
            tokio::time::sleep(20 * MS).await;
        }
        Ok(())
    };
    tokio::time::timeout(120_000 * MS, wait).await?
}
