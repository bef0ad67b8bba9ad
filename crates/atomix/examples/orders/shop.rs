//! The handlers of an order queue. An order takes four paid steps and a wait, and ends either shipped or
//! refunded, whatever crashes in between.

use std::time::Duration;

use atomix::queue::{Attempt, Failure, TaskHistory};
use atomix::{Atomix, DistributedLong, DistributedMap, Transaction};

/// The steps that cost money.
pub(crate) const PAID: [&str; 4] = ["screen", "charge", "insure", "label"];
/// How long a customer can still cancel an order after paying.
const COOLING_OFF: Duration = Duration::from_secs(2);

/// The outside services that the shop pays. Both calls must be idempotent for each key.
pub(crate) trait Providers {
    /// Buys `service` for an order, and returns a receipt. `after` is the receipt of the previous service.
    fn buy(
        &self,
        service: &'static str,
        order: u32,
        after: &str,
        key: &str,
    ) -> impl Future<Output = Result<String, Failure>> + Send;

    /// Refunds the purchase with this key. If there is none yet, the provider must reject it from now on,
    /// because the request of a worker that lost its task may still be on its way.
    fn void(&self, key: &str) -> impl Future<Output = Result<(), Failure>> + Send;
}

#[derive(Clone)]
pub(crate) struct Shop {
    /// The number of items that have left the stock.
    pub(crate) reserved: DistributedLong,
    /// How each order has ended.
    pub(crate) endings: DistributedMap<u32, String>,
}

impl Shop {
    pub(crate) async fn open(atomix: &Atomix) -> Result<Self, atomix::Error> {
        Ok(Shop { reserved: atomix.long("/reserved").await?, endings: atomix.map("/endings").await? })
    }

    /// Fulfills an order, and returns its shipping label. A retry skips the steps that have finished.
    pub(crate) async fn fulfill(
        &self,
        providers: &impl Providers,
        order: u32,
        attempt: &Attempt,
    ) -> Result<String, Failure> {
        let buy = |service: &'static str, after: String| async move {
            attempt.progress(service).await?;
            attempt
                .step(service, |step| async move { providers.buy(service, order, &after, step.key()).await })
                .await
        };
        let screening = buy("screen", String::new()).await?;
        let payment = buy("charge", screening).await?;
        self.change_stock(attempt, "reserve", 1).await?;
        attempt.sleep("cool off", COOLING_OFF).await?;
        let policy = buy("insure", payment).await?;
        let label = buy("label", policy).await?;

        // The order is either shipped and complete, or neither, so a shipped order is never refunded.
        let txn = Transaction::new();
        self.endings.within(&txn).put(&order, "shipped");
        attempt.within(&txn).done_with(&label);
        txn.commit().await?;
        Ok(label)
    }

    /// Undoes an order that died or was canceled.
    pub(crate) async fn refund(
        &self,
        providers: &impl Providers,
        order: u32,
        attempt: &Attempt,
        history: &TaskHistory,
    ) -> Result<(), Failure> {
        // A purchase may have gone through even if its step didn't finish.
        for purchase in PAID.iter().rev().filter_map(|service| history.step(service)) {
            attempt.step(&format!("void {}", purchase.name), |_| providers.void(&purchase.key)).await?;
        }
        // This step committed together with its output, so it took effect only if it finished.
        if history.step("reserve").is_some_and(|step| step.is_finished) {
            self.change_stock(attempt, "restock", -1).await?;
        }
        self.endings.fenced(attempt).put(&order, "refunded").await?;
        Ok(())
    }

    /// Changes the stock exactly once, in the transaction that stores the step's output.
    async fn change_stock(&self, attempt: &Attempt, name: &str, items: i64) -> Result<(), Failure> {
        attempt
            .step(name, |step| async move {
                let txn = Transaction::new();
                self.reserved.within(&txn).add(items);
                step.within(&txn).done(&());
                txn.commit().await?;
                Ok(())
            })
            .await
    }
}
