//! Shows how to replace the default file storage. Three embedded servers store their data in redb, and still
//! have it after they restart.
//!
//! ```text
//! cargo run -p example-own-storage
//! ```
//!
//! `ReplicaBuilder::storage` chooses the storage. To write your own, implement `atomix_storage::Storage`, and
//! test it with `atomix_testkit::conformance::storage`.

use std::path::Path;

use atomix::{DistributedMap, Error, Replica};
use atomix_cli::cluster::free_addresses;
use atomix_storage_redb::{RedbOptions, RedbStorage};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let data = tempfile::tempdir()?;
    let addresses = free_addresses(3)?;

    let replicas = start(data.path(), &addresses).await?;
    let users: DistributedMap<String, String> = replicas[0].atomix().map("/users").await?;
    users.put("ada", &"Ada Lovelace".to_owned()).await?;
    let guard = replicas[1].atomix().lock("/jobs/nightly").await?.lock().await?;
    users.fenced(&guard).put("nightly", &"done".to_owned()).await?;
    guard.unlock().await?;
    stop(replicas).await?;

    let replicas = start(data.path(), &addresses).await?;
    let users: DistributedMap<String, String> = replicas[2].atomix().map("/users").await?;
    let found = (users.get("ada").await?, users.get("nightly").await?);
    println!("after all three were stopped and started again: {found:?}");
    assert_eq!(found, (Some("Ada Lovelace".to_owned()), Some("done".to_owned())));
    stop(replicas).await?;
    Ok(())
}

async fn start(data: &Path, addresses: &[String]) -> Result<Vec<Replica>, Box<dyn std::error::Error>> {
    let mut replicas = Vec::new();
    for address in addresses {
        let directory = data.join(address.replace(':', "-"));
        let storage = RedbStorage::open(directory, RedbOptions::default())?;
        let builder = Replica::builder(address.as_str()).storage(Box::new(storage));
        replicas.push(builder.cluster_name("example").start(addresses).await?);
    }
    for replica in &replicas {
        replica.ready().await?;
    }
    Ok(replicas)
}

async fn stop(replicas: Vec<Replica>) -> Result<(), Error> {
    for replica in replicas {
        replica.shutdown().await?;
    }
    Ok(())
}
