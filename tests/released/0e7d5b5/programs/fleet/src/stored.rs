//! The parts of `data.tar.zst` that need a program or a cluster of their own: writes by `set`, and a hold that is in
//! effect. In the data of the three servers, a hold would keep the features of later versions off.

use atomix::Replica;
use atomix::upgrade::{Hold, UpgradeAction};

use crate::{ANY_PORT, HOUR, Result};

async fn embedded(folder: &str) -> Result<Replica> {
    let builder = Replica::builder(ANY_PORT).data_dir(folder).segment_bytes(1 << 20).log_tail_bytes(1 << 20);
    let replica = builder.bootstrap([ANY_PORT]).await?;
    replica.ready().await?;
    Ok(replica)
}

/// Writes below a path. What `/early` has written gets into a snapshot.
pub async fn write(folder: &str, under: &str) -> Result {
    let replica = embedded(folder).await?;
    let atomix = replica.atomix();
    let miles = atomix.map::<String, u32>(&format!("{under}/miles")).await?;
    for value in 1..=3 {
        miles.set("car-7", &value).await?;
    }
    if under == "/early" {
        atomix.upgrade(UpgradeAction::Hold(Hold::For(HOUR))).await?;
        atomix.back_up_to(std::io::sink()).await?;
    } else {
        atomix.upgrade(UpgradeAction::Hold(Hold::UntilFinished)).await?;
    }
    Ok(replica.shutdown().await?)
}

pub async fn read(folder: &str) -> Result {
    let replica = embedded(folder).await?;
    let atomix = replica.atomix();
    for path in ["/early/miles", "/late/miles"] {
        assert_eq!(atomix.map::<String, u32>(path).await?.get("car-7").await?, Some(3));
    }
    let hold = atomix.upgrade(UpgradeAction::Status).await?.hold.ok_or("a hold")?;
    assert!(hold.left.is_none() && !hold.is_from_setting);
    assert!(atomix.upgrade(UpgradeAction::Finish).await?.hold.is_none());
    Ok(replica.shutdown().await?)
}
