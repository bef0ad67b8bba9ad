//! Fulfills orders in steps that survive crashes, and refunds those that can't be shipped.
//!
//! Run it with `cargo run --example orders`. The handlers are in `shop.rs`, and
//! `tests/programs/tests/data/tasks/orders.rs` runs them in the simulator.

mod shop;

use std::time::Duration;

use atomix::queue::{Failure, TaskOptions};
use atomix::{Cluster, QueueSettings};
use tokio::sync::oneshot;

use crate::shop::{Providers, Shop};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let cluster = Cluster::dev(3).await?; // three servers in this process
    let atomix = cluster.client().await?;
    let settings =
        QueueSettings::default().attempts(3).group_concurrency(2).keep_results(Duration::from_secs(3_600));
    let orders = atomix.task_queue::<u32>("/orders", settings).await?;
    let shop = Shop::open(&atomix).await?;

    let (stop, stopped) = oneshot::channel::<()>();
    let (seller, refunder) = (shop.clone(), shop.clone());
    let worker = orders
        .worker()
        .returning()
        .undo(async move |order, attempt, history| refunder.refund(&Pretend, order, &attempt, &history).await)
        .run_spawned_until(stopped, async move |order, attempt| {
            seller.fulfill(&Pretend, order, &attempt).await
        });
    let worker = tokio::spawn(worker);

    let customer = TaskOptions::new().group("ada");
    for task in orders.submit_all_with([(1, customer.clone()), (13, customer)]).await? {
        match orders.result::<String>(task.id).await {
            Ok(label) => println!("shipped with {label}"),
            Err(error) => println!("{error}"),
        }
    }
    while shop.endings.get(&13).await?.is_none() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    println!("items that have left the stock: {}", shop.reserved.get().await?);

    drop(stop);
    worker.await??;
    Ok(cluster.shutdown().await?)
}

/// Pretends to be the providers. No carrier accepts order 13.
struct Pretend;

impl Providers for Pretend {
    async fn buy(&self, service: &'static str, order: u32, _: &str, key: &str) -> Result<String, Failure> {
        if service == "label" && order == 13 {
            return Err(Failure::permanent("no carrier serves this address"));
        }
        println!("order {order}: paid for {service} with key {key}");
        Ok(format!("{service}-{order}"))
    }

    async fn void(&self, key: &str) -> Result<(), Failure> {
        println!("refunded key {key}");
        Ok(())
    }
}

#[test]
fn runs() -> anyhow::Result<()> {
    main()
}
