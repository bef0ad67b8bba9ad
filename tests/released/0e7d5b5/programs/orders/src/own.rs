//! The program's own resource: in transactions, as a lock for others, after a restore, and in a server's own copy.

use std::fs::File;

use atomix::{Atomix, Cluster, Effect, HasEffect, Transaction, TransactionError, Within};
use compat_orders::{DistributedHall, Hall, register};

use crate::{Result, embedded};

pub async fn hall(atomix: &Atomix) -> Result {
    let hall: DistributedHall = atomix.get("/hall").await?;
    assert_eq!(hall.buy(8, "Bob".into()).await, Ok(1));
    let both = async || {
        let txn = Transaction::new();
        hall.within(&txn).require_buyer(7, &None);
        hall.within(&txn).buy(7, "Ada".into());
        hall.within(&txn).buy(8, "Ada".into());
        txn.commit().await
    };
    assert!(matches!(both().await, Err(TransactionError::Refused(..))));
    assert_eq!(hall.buyer(7).await?, None);
    hall.give_back(8).await?;
    both().await?;
    assert_eq!((hall.buyer(8).await?.as_deref(), hall.returned().await?), (Some("Ada"), 1));

    let (early, late) = (hall.begin_shift().await?, hall.begin_shift().await?);
    assert_eq!(atomix.participants_at("/hall").await?[0].detail, "shows the seats");
    let guests = atomix.long("/guests").await?;
    assert_eq!(guests.fenced(&early).increment_and_get().await?, 1);
    hall.end_shift(early.token).await?;
    assert_eq!(
        guests.fenced(&early).increment_and_get().await.expect_err("the shift is over").effect(),
        Effect::NotDone
    );
    assert_eq!(guests.fenced(&late).increment_and_get().await?, 2);
    Ok(())
}

pub async fn restored(atomix: &Atomix) -> Result {
    let folder = tempfile::tempdir()?;
    let (file, data) = (folder.path().join("backup"), folder.path().join("data"));
    let index = atomix.back_up_to(File::create(&file)?).await?;
    assert_eq!(atomix::backup::verify(File::open(&file)?, register)?.index(), index);
    let lost = atomix.get::<DistributedHall>("/hall").await?.buy(1, "Eve".into()).await.map_err(|_| "a ticket")?;

    atomix::backup::restore_from(File::open(&file)?, &data, register)?;
    let replica = embedded(data).await?;
    let hall: DistributedHall = replica.atomix().get("/hall").await?;
    assert!(hall.buy(1, "Joe".into()).await.is_ok_and(|ticket| ticket > lost), "no ticket is given out twice");
    Ok(replica.shutdown().await?)
}

pub async fn local_reads(cluster: &mut Cluster) -> Result {
    let reader = cluster.replica(0).ok_or("a server")?.local_reader();
    let mut copy = reader.read::<Hall>("/hall").await?;
    while copy.get().is_none_or(|hall| !hall.sold.contains_key(&1)) {
        copy = reader.read_from("/hall", copy.index().next()).await?;
    }
    cluster.isolate(0)?;
    assert_eq!(reader.read::<Hall>("/hall").await?.get().ok_or("a hall")?.sold[&1], "Eve");
    Ok(cluster.heal(0)?)
}
