//! Resources of the program: in a cluster, and on the loop-back session.

use atomix::resource::{CallError, Opaque, Registry, Sharing};
use atomix::{Consistency, DistributedLock, Error, Replica, ResourceError, Resumed, Session};
use atomix_testkit::loopback::{Loopback, ready};
use compat_shop::{DistributedStock, Label, Refusal, StockEvent, Terms, register};

use crate::{HOUR, MS, Result, address, dev, until};

pub async fn served() -> Result {
    let mut cluster = dev(3).registry(register).await?;
    let (ada, bob) = (cluster.client().await?, cluster.client().await?);

    let stock: DistributedStock = ada.get("/stock").await?;
    let mut events = stock.events();
    stock.watch().await?;
    assert_eq!(stock.add("tea".into(), 3).await?, 3);
    let theirs = bob.get::<DistributedStock>("/stock").await?;
    let hold = theirs.hold("tea".into(), 1).await.map_err(Error::from)?;
    assert!(theirs.buy(hold).await?);
    assert_eq!(theirs.hold("tea".into(), 3).await, Err(CallError::Refused(Refusal::TooFew { left: 2 })));
    theirs.hold("tea".into(), 2).await.map_err(Error::from)?;
    assert_eq!(events.next().await?, StockEvent::SoldOut("tea".into()));
    assert_eq!((theirs.held().await?, stock.held().await?), (1, 0));

    let leader = cluster.leader().await?;
    cluster.stop(leader).await?;
    assert!(cluster.replica(leader).is_none());
    bob.close().await?;
    until(async || stock.left("tea".into()).await == Ok(2)).await;
    cluster.restart(leader).await?;

    let label = Label { text: "green".into() };
    stock.set_label("tea".into(), label.clone()).await?;
    let stored: Option<Opaque<Label>> = stock.with_consistency(Consistency::Sequential).label("tea".into()).await?;
    assert_eq!(stored.ok_or("a label")?.read()?, label);

    let bad = ada.open::<DistributedStock>("/brief", &Terms { hold_ms: 0 }, Sharing::Shared).await;
    assert!(matches!(bad, Err(Error::Resource(ResourceError::BadConfiguration(_)))));
    let brief: DistributedStock = ada.open("/brief", &Terms { hold_ms: 50 }, Sharing::Shared).await?;
    let mut events = brief.events();
    brief.add("tea".into(), 2).await?;
    let hold = brief.hold("tea".into(), 1).await.map_err(Error::from)?;
    assert_eq!(events.next().await?, StockEvent::Expired { hold });

    // A panic stops one resource.
    assert!(matches!(brief.fail().await, Err(ResourceError::Stopped(_))));
    assert_eq!((ada.resume("/brief").await?, ada.resume("/stock").await?), (Resumed::SameCode, Resumed::NotStopped));
    assert_eq!(compat_shop::count(&ada.session().await?, "/counter", 4).await?, 4);
    assert_eq!(ada.exists("/stock").await?.as_deref(), Some("shop/stock"));
    Ok(cluster.shutdown().await?)
}

/// Writes `shop.backup` while a client has a hold, a deadline and a watch.
pub async fn write_stored() -> Result {
    let cluster = dev(1).registry(register).await?;
    let atomix = cluster.client().await?;
    let terms = Terms { hold_ms: HOUR.as_millis() as u64 };
    let stock: DistributedStock = atomix.open("/stock", &terms, Sharing::Shared).await?;
    stock.watch().await?;
    stock.add("tea".into(), 5).await?;
    stock.hold("tea".into(), 2).await.map_err(Error::from)?;
    stock.set_label("tea".into(), Label { text: "green".into() }).await?;
    compat_shop::count(&atomix.session().await?, "/counter", 4).await?;
    atomix.save_backup("shop.backup").await?;
    Ok(cluster.shutdown().await?)
}

pub async fn stored() -> Result {
    let data = tempfile::tempdir()?;
    let (file, folder, address) = (data.path().join("backup"), data.path().join("data"), address());
    std::fs::write(&file, include_bytes!("shop.backup"))?;
    atomix::restore(&file, &folder, register)?;
    let replica =
        Replica::builder(address.as_str()).data_dir(folder).registry(register).bootstrap([address.as_str()]).await?;
    replica.ready().await?;
    let atomix = replica.atomix();
    let stock: DistributedStock = atomix.get("/stock").await?;
    assert_eq!(stock.label("tea".into()).await?.ok_or("a label")?.read()?.text, "green");
    assert_eq!(compat_shop::count(&atomix.session().await?, "/counter", 1).await?, 5);
    // The hold ends with the session of the old client.
    until(async || stock.left("tea".into()).await == Ok(5)).await;
    Ok(replica.shutdown().await?)
}

pub fn loopback() -> Result {
    // The guide tells programs to compare this text with a file.
    assert_eq!(DistributedStock::operations(), include_str!("operations.txt"));

    let registry = || register(atomix::coordination::register(Registry::new()));
    let cluster = Loopback::new(registry());
    let [ada, bob] = [cluster.session(), cluster.session_with_timeout(2000 * MS)];
    let (stock, theirs) = (
        ready(DistributedStock::open(&ada, "/stock", &Terms::default()))?,
        ready(DistributedStock::open(&bob, "/stock", &Terms::default()))?,
    );
    let mut events = stock.events();
    ready(stock.add("tea".into(), 5))?;
    let hold = ready(stock.hold("tea".into(), 1)).map_err(Error::from)?;
    cluster.snapshot_and_restore(registry());
    cluster.advance(61_000 * MS);
    assert_eq!(ready(events.next()), Ok(StockEvent::Expired { hold }));

    ready(theirs.hold("tea".into(), 2)).map_err(Error::from)?;
    let guard = ready(ready(DistributedLock::open(&bob, "/lock"))?.lock())?;
    cluster.expire(bob.id());
    cluster.settle();
    assert!(guard.valid_for().is_zero());
    assert_eq!(ready(stock.left("tea".into())), Ok(5));

    let client = cluster.recovering();
    let first = client.id();
    cluster.close(first);
    assert!(!cluster.snapshot().is_empty());
    Ok(())
}
