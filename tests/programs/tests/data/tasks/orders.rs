//! Runs the handlers of the `orders` example under faults. No step whose output was stored may run again, and
//! every order must end either shipped and paid for, or refunded.
//!
//! Besides ordinary workers, a *careless* one keeps running its handler after it has lost the task.

#[path = "../../../../../crates/atomix/examples/orders/shop.rs"]
mod shop;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix::queue::{Attempt, Failure, NoResult, TaskOptions, TaskState};
use atomix::resource::fencing::Fencing;
use atomix::{Atomix, DistributedTaskQueue, Index, QueueError, QueueSettings, Transaction};
use atomix_programs::simulate_known;
use atomix_sim::{Process, Result, Service, mark};
use tokio::time::sleep;

use self::shop::{PAID, Providers, Shop};

const ORDERS: u32 = 16;
const SECOND: Duration = Duration::from_secs(1);
const MARKS: [&str; 6] =
    ["order.shipped", "order.refunded", "order.aborted", "order.repeated", "order.unfinished", "order.late"];

/// What the providers know.
#[derive(Default)]
struct Books {
    /// The key of each purchase, by order and service.
    purchases: BTreeMap<(u32, &'static str), String>,
    voided: BTreeSet<String>,
    /// The receipts that are known to be stored, because a later step has used them. Each has the fencing token of
    /// the first attempt that did.
    stored: BTreeMap<(u32, &'static str), (String, Index)>,
    requests: u64,
}

impl Books {
    fn buy(
        &mut self,
        service: &'static str,
        order: u32,
        after: String,
        key: String,
        token: Index,
    ) -> Option<String> {
        if let Some([previous, _]) = PAID.array_windows().find(|[_, next]| *next == service) {
            let (first, _) = self.stored.entry((order, *previous)).or_insert((after.clone(), token));
            assert_eq!(*first, after, "the output of {previous} has changed in order {order}");
        }
        // The request of an older attempt may have been delayed.
        let is_stored = self.stored.get(&(order, service)).is_some_and(|(_, since)| *since <= token);
        assert!(!is_stored, "{service} runs again in order {order}, although its output was stored");
        if self.voided.contains(&key) {
            return None;
        }
        if let Some(earlier) = self.purchases.insert((order, service), key.clone()) {
            assert_eq!(earlier, key, "order {order} has paid twice for {service}");
            mark("order.repeated");
        }
        // Every response differs, so that an output that is replaced stands out.
        self.requests += 1;
        Some(format!("{service}-{order}-{}", self.requests))
    }

    fn paid_by(&self, order: u32) -> usize {
        self.purchases.iter().filter(|((of, _), key)| *of == order && !self.voided.contains(*key)).count()
    }
}

/// The providers, as one attempt reaches them.
struct Fake {
    books: Service<Books>,
    attempt: Attempt,
}

impl Providers for Fake {
    async fn buy(
        &self,
        service: &'static str,
        order: u32,
        after: &str,
        key: &str,
    ) -> Result<String, Failure> {
        if service == "label" && order % 8 == 1 {
            return Err(Failure::permanent("no carrier serves this address"));
        }
        let (after, key, token) = (after.to_owned(), key.to_owned(), self.attempt.fencing_token().token);
        let buy = move |books: &mut Books| (books.buy(service, order, after, key, token), books.requests);
        let (receipt, number) = self.books.call(buy).await;
        // Some responses are lost, and some come after the attempt's time limit.
        sleep(if number % 7 == 0 { 4 * SECOND } else { SECOND / 10 }).await;
        Ok(receipt.filter(|_| number % 11 != 0).ok_or("the provider didn't respond")?)
    }

    async fn void(&self, key: &str) -> Result<(), Failure> {
        let key = key.to_owned();
        let void = move |books: &mut Books| {
            books.voided.insert(key);
            books.requests += 1;
            !books.requests.is_multiple_of(5)
        };
        if self.books.call(void).await {
            Ok(())
        } else {
            Err(Failure::permanent("the provider didn't respond"))
        }
    }
}

async fn open(atomix: &Atomix) -> Result<(DistributedTaskQueue<u32>, Shop)> {
    let settings = QueueSettings::default().attempts(3).time_limit(2 * SECOND);
    let orders = atomix.task_queue("/orders", settings.group_concurrency(2).keep_results(3_600 * SECOND));
    Ok((orders.await?, Shop::open(atomix).await?))
}

async fn work(process: Process, books: Service<Books>) -> Result {
    let (orders, shop) = open(&process.atomix().await?).await?;
    let (refunder, refunds) = (shop.clone(), books.clone());
    let worker = orders.worker().returning().undo(async move |order, attempt, history| {
        if history.unfinished().any(|step| !step.is_sleep) {
            mark("order.unfinished");
        }
        refunder.refund(&Fake { books: refunds, attempt: attempt.clone() }, order, &attempt, &history).await
    });
    let handler = async move |order, attempt: Attempt| {
        shop.fulfill(&Fake { books, attempt: attempt.clone() }, order, &attempt).await
    };
    match worker.run_spawned(handler).await? {}
}

async fn work_carelessly(process: Process, books: Service<Books>) -> Result {
    let (orders, shop) = open(&process.atomix().await?).await?;
    loop {
        let task = match orders.take().await {
            Err(QueueError::Resource(error)) if error.is_transient() => {
                sleep(SECOND).await;
                continue;
            }
            taken => taken?,
        };
        let providers = Fake { books: books.clone(), attempt: task.attempt().clone() };
        if let Err(failure) = shop.fulfill(&providers, *task, task.attempt()).await
            && task.fail(failure).await == Ok(false)
        {
            mark("order.late");
        }
    }
}

/// Aborts some of the orders that have been charged.
async fn change_minds(process: Process, ids: Vec<Index>) -> Result {
    let (orders, _) = open(&process.atomix().await?).await?;
    loop {
        sleep(SECOND / 2).await;
        for id in ids.iter().step_by(3) {
            let Ok(Some(history)) = orders.history(*id).await else { continue };
            if history.step("charge").is_some()
                && process.random(0..3) == 0
                && orders.abort(*id).await == Ok(true)
            {
                mark("order.aborted");
            }
        }
    }
}

/// Waits until every order has ended. Returns whether each one was shipped.
async fn audit(process: Process, ids: Vec<Index>) -> Result<Vec<bool>> {
    let (orders, shop) = open(&process.atomix().await?).await?;
    let mut shipped = Vec::new();
    for (order, id) in (0..).zip(ids) {
        let result = orders.result::<String>(id).await;
        while orders.status(id).await?.and_then(|status| status.undo).is_some_and(|undo| !undo.is_done) {
            sleep(SECOND).await;
        }
        let ending = shop.endings.get(&order).await?;
        match (&result, ending.as_deref()) {
            (Ok(label), Some("shipped")) if label.starts_with(&format!("label-{order}-")) => {
                mark("order.shipped")
            }
            (Err(QueueError::NoResult(NoResult::Dead(_) | NoResult::Removed)), Some("refunded")) => {
                mark("order.refunded");
            }
            _ => panic!("order {order} has the result {result:?}, but has ended as {ending:?}"),
        }
        shipped.push(result.is_ok());
    }
    // Give the careless worker time to do its damage.
    sleep(10 * SECOND).await;
    let count = shipped.iter().filter(|is_shipped| **is_shipped).count() as i64;
    assert_eq!(shop.reserved.get().await?, count, "the books don't balance: the stock is wrong");
    assert!(orders.list(TaskState::Waiting, None).await?.is_empty());
    Ok(shipped)
}

/// `ATOMIX_SEEDS=1000..1200` runs other seeds.
// Rule: L35 L36
#[test]
fn every_order_ends_shipped_or_refunded() {
    simulate_known(&MARKS, 200, &[1], |world| {
        world.cluster(3);
        let books = world.service("providers", Books::default());
        let (first, second) = (books.clone(), books.clone());
        world.processes(["alice", "bob"], async move |process| work(process, first.clone()).await);
        let ids = world.complete("customer", 60 * SECOND, async |process| {
            let (orders, _) = open(&process.atomix().await?).await?;
            while !orders.has_undo_handler().await? {
                sleep(SECOND).await;
            }
            let txn = Transaction::new();
            let options =
                |order: u32| TaskOptions::new().group((order % 4).to_string()).delay(order * SECOND);
            let tasks = Vec::from_iter(
                (0..ORDERS).map(|order| orders.within(&txn).submit_with(&order, options(order))),
            );
            txn.commit().await?;
            Ok(tasks.into_iter().map(|task| task.get().map(|task| task.id)).collect::<Result<Vec<_>, _>>()?)
        });
        world.processes(["careless"], async move |process| work_carelessly(process, second.clone()).await);
        let regretted = ids.clone();
        world.processes(["fickle"], async move |process| change_minds(process, regretted.clone()).await);
        world.run_with_faults(25 * SECOND);
        let shipped = world.complete("auditor", 900 * SECOND, async move |process| audit(process, ids).await);
        for (order, is_shipped) in (0..).zip(shipped) {
            let paid = books.inspect(|books| books.paid_by(order));
            assert_eq!(
                paid,
                if is_shipped { PAID.len() } else { 0 },
                "the books don't balance: order {order}"
            );
        }
    });
}
