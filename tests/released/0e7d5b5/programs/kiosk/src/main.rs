//! Uses what 0.1.6 added to the public API, and records a custom command that changes its state before it fails.

use atomix::resource::prelude::*;
use atomix::{Cluster, Error, Replica};
use serde::{Deserialize, Serialize};

type Result<T = (), E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Kiosk {
    failed_logins: u32,
}

#[resource(kind = "kiosk/logins", handle = DistributedKiosk)]
impl Kiosk {
    #[command(1)]
    fn log_in(&mut self, pin: u32) -> std::result::Result<(), String> {
        if pin != 1234 {
            self.failed_logins += 1;
            return Err("wrong PIN".into());
        }
        Ok(())
    }

    #[query(2)]
    fn failed_logins(&self) -> u32 {
        self.failed_logins
    }
}

#[tokio::main]
async fn main() -> Result {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        [] => fenced_writes().await,
        ["write-stored", folder] => write(folder).await,
        ["read-stored", folder] => read(folder).await,
        ["read-rolled-back", folder] => read_rolled_back(folder).await,
        _ => Err("the arguments are `write-stored`, `read-stored` or `read-rolled-back`, and a folder".into()),
    }
}

/// `is_fenced` recognizes a rejected token after `?` has converted the resource's error.
async fn fenced_writes() -> Result {
    let cluster = Cluster::dev(1).await?;
    let atomix = cluster.client().await?;
    let guard = atomix.lock("/till").await?.lock().await?;
    let sales = atomix.map::<String, u32>("/sales").await?.fenced(&guard);
    sales.put("tea", &1).await?;
    guard.unlock().await?;
    let late = Error::from(sales.put("tea", &2).await.expect_err("the lock was released"));
    assert!(late.is_fenced(), "{late}");
    cluster.shutdown().await?;
    println!("ok");
    Ok(())
}

async fn embedded(folder: &str) -> Result<Replica> {
    let builder = Replica::builder("127.0.0.1:0").data_dir(folder).registry(|registry| registry.with::<Kiosk>());
    let replica = builder.segment_bytes(1 << 20).log_tail_bytes(1 << 20).bootstrap(["127.0.0.1:0"]).await?;
    replica.ready().await?;
    Ok(replica)
}

/// The server takes no snapshot, so the two failed logins are only in its log.
async fn write(folder: &str) -> Result {
    let replica = embedded(folder).await?;
    let kiosk: DistributedKiosk = replica.atomix().get("/kiosk").await?;
    for pin in [1, 2] {
        assert!(kiosk.log_in(pin).await.is_err());
    }
    replica.atomix().map::<String, u32>("/sales").await?.put("tea", &1).await?;
    Ok(replica.shutdown().await?)
}

/// Since 0.2.0, a server rolls the failed logins back.
async fn read_rolled_back(folder: &str) -> Result {
    let replica = embedded(folder).await?;
    let kiosk: DistributedKiosk = replica.atomix().get("/kiosk").await?;
    assert_eq!(kiosk.failed_logins().await?, 0);
    assert_eq!(replica.atomix().map::<String, u32>("/sales").await?.get("tea").await?, Some(1));
    Ok(replica.shutdown().await?)
}

/// In the data of 0.1.6, the failed logins keep their changes.
async fn read(folder: &str) -> Result {
    let replica = embedded(folder).await?;
    let kiosk: DistributedKiosk = replica.atomix().get("/kiosk").await?;
    assert_eq!(kiosk.failed_logins().await?, 2);
    Ok(replica.shutdown().await?)
}
