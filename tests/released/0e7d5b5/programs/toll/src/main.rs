//! Uses what 0.2.0 added to the public API.

use std::time::Duration;

use atomix::queue::TaskOptions;
use atomix::{Atomix, Cluster, Error, Index, QueueSettings, Rate, RateLimitError, SyncItem};
use serde::{Deserialize, Serialize};

type Result<T = (), E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::main]
async fn main() -> Result {
    let cluster = Cluster::dev(1).await?;
    let atomix = cluster.client().await?;
    rate_limiter(&atomix).await?;
    task_controls(&atomix).await?;
    syncing_watch(&atomix).await?;
    updates(&atomix).await?;
    cluster.shutdown().await?;
    println!("ok");
    Ok(())
}

async fn rate_limiter(atomix: &Atomix) -> Result {
    let rate = Rate::per_hour(1).with_burst(3);
    assert_eq!((rate.limit(), rate.period(), rate.burst()), (1, HOUR, 3));
    let gates = atomix.rate_limiter("/gates", rate).await?;
    gates.acquire("north", 1).await?;
    assert_eq!(gates.peek("north", 1).await?.remaining(), 2);
    assert!(gates.acquire_for("north", 2, HOUR).await?.is_permitted());
    let rejection = gates.try_acquire("north", 1).await?;
    assert!(!rejection.is_permitted() && rejection.retry_after() > HOUR / 2);
    gates.reset("north").await?;
    assert_eq!(gates.peek("north", 1).await?.remaining(), 3);
    assert!(gates.with_rate(Rate::new(9, HOUR)).try_acquire("south", 9).await?.is_permitted());

    let error = gates.try_acquire("north", 4).await.expect_err("the cost exceeds the burst");
    assert!(error.is_not_done() && !error.is_unknown());
    assert!(matches!(Error::from(error).downcast_ref(), Some(RateLimitError::InvalidCost { cost: 4, burst: 3, .. })));
    Ok(())
}

async fn task_controls(atomix: &Atomix) -> Result {
    let cars = atomix.task_queue::<String>("/cars", QueueSettings::default()).await?;
    let later = |key: &str| TaskOptions::new().delay(HOUR).key(key);
    let truck: Index = cars.submit_with("truck", later("truck")).await?.id;
    cars.submit_with("van", later("van")).await?;
    assert!(cars.run_now(truck).await?);
    let taken = cars.take().await?;
    assert!(cars.abort(truck).await?);
    drop(taken);
    assert!(cars.run_now_by_key("van").await? && cars.abort_by_key("van").await?);
    assert!(!cars.abort_by_key("van").await?);

    assert_eq!(cars.resumes_in().await?, None);
    cars.pause_for(HOUR).await?;
    assert!(cars.resumes_in().await?.is_some_and(|left| left > HOUR / 2));
    cars.resume().await?;

    let outcome = cars.submit_and_wait_with("bus", TaskOptions::new().priority(1));
    let (outcome, done) = tokio::join!(outcome, async { cars.take().await?.done().await });
    done?;
    assert_eq!(outcome?, atomix::queue::Outcome::Done);
    Ok(())
}

async fn syncing_watch(atomix: &Atomix) -> Result {
    let prices = atomix.map::<String, u32>("/prices").await?;
    prices.put("car", &5).await?;
    let mut items = prices.watch().await?.syncing();
    let mut changes = 0;
    loop {
        match items.next().await? {
            SyncItem::Restart => changes = 0,
            SyncItem::Change(_) => changes += 1,
            SyncItem::Synced => break,
        }
    }
    assert_eq!(changes, 1);
    Ok(())
}

/// An update keeps the entry's TTL, and the fields that its type doesn't have.
async fn updates(atomix: &Atomix) -> Result {
    #[derive(Clone, Serialize, Deserialize)]
    struct OldPass {
        trips: u32,
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Pass {
        trips: u32,
        owner: String,
    }
    let passes = atomix.map::<String, Pass>("/passes").await?;
    passes.put_for("a", &Pass { trips: 1, owner: "Ada".into() }, HOUR).await?;
    let old_passes = atomix.map::<String, OldPass>("/passes").await?;
    old_passes.update("a", |pass| pass.map(|pass| OldPass { trips: pass.trips + 1 })).await?;
    assert_eq!(passes.get("a").await?, Some(Pass { trips: 2, owner: "Ada".into() }));
    assert!(passes.persist("a").await?, "the entry still had a TTL");
    Ok(())
}
