//! Transactions across resources: with a builder, and with closures.

use atomix::{Atomix, Deferred, DistributedMap, Effect, HasEffect, Transaction, TransactionError};

use crate::{HOUR, Result};

pub async fn builder(atomix: &Atomix) -> Result {
    let orders = atomix.map::<u64, String>("/orders").await?;
    let to_ship = atomix.task_queue::<u64>("/to-ship", Default::default()).await?;
    let count = atomix.long("/order-count").await?;
    let (buyers, by_buyer) =
        (atomix.set::<String>("/buyers").await?, atomix.multimap::<String, u64>("/by-buyer").await?);
    let (last, log) = (atomix.value::<u64>("/last-order").await?, atomix.queue::<u64>("/order-log").await?);
    let news = atomix.topic::<u64>("/order-news").await?;
    let guard = atomix.lock("/order-desk").await?.lock().await?;
    let order = || -> (Transaction, Deferred<i64>) {
        let txn = Transaction::new();
        txn.require_held(&guard);
        orders.within(&txn).require_absent(&7).put(&7, "3 apples");
        to_ship.within(&txn).submit(&7);
        buyers.within(&txn).add_for("ada", HOUR);
        by_buyer.within(&txn).put("ada", &7);
        last.within(&txn).set(&7);
        log.within(&txn).push(&7);
        news.within(&txn).publish(&7);
        let number = count.within(&txn).add(1);
        (txn, number)
    };

    let (txn, number) = order();
    let version = txn.commit().await?;
    assert_eq!(number.get()?, 1);
    assert_eq!(orders.get_versioned(&7).await?.ok_or("an order")?.version, atomix::Version::from(version));
    let error = order().0.commit().await.expect_err("the order is there already");
    assert!(matches!(error, TransactionError::Unmet(_)));
    assert_eq!(error.effect(), Effect::NotDone);
    assert_eq!((count.get().await?, last.get().await?, log.pop().await?), (1, Some(7), Some(7)));
    assert!(buyers.contains("ada").await? && by_buyer.contains("ada", &7).await?);

    // The task is done together with its result.
    let task = to_ship.take().await?;
    let txn = Transaction::new();
    orders.within(&txn).require_value(&7, "3 apples").put(&7, "shipped");
    task.within(&txn).done();
    txn.commit().await?;
    assert_eq!((orders.get(&7).await?.as_deref(), to_ship.inspect().await?.in_hand), (Some("shipped"), 0));
    Ok(guard.unlock().await?)
}

/// Returns whether `from` had the amount.
async fn transfer(
    bank: &DistributedMap<u32, u64>,
    from: u32,
    to: u32,
    amount: u64,
) -> std::result::Result<bool, TransactionError> {
    Transaction::run(async |txn| {
        let bank = bank.within(&txn);
        let Some(rest) = bank.get(&from).await?.unwrap_or(0).checked_sub(amount) else { return Ok(false) };
        bank.put(&from, &rest);
        let held = bank.get(&to).await?.unwrap_or(0);
        bank.put(&to, &(held + amount));
        Ok(true)
    })
    .await
}

pub async fn closures(ada: &Atomix, bob: &Atomix) -> Result {
    let (bank, theirs) = (ada.map::<u32, u64>("/bank").await?, bob.map::<u32, u64>("/bank").await?);
    bank.put(&1, &10).await?;
    let other = tokio::spawn(async move { transfer(&theirs, 1, 2, 7).await });
    assert_ne!(transfer(&bank, 1, 2, 7).await?, other.await??, "exactly one transfer has the money");

    // The first run meets another client's write.
    let theirs = bob.map::<u32, u64>("/bank").await?;
    Transaction::run(async |txn| {
        let held = bank.within(&txn).get(&2).await?.unwrap_or(0);
        if held == 7 {
            theirs.put(&2, &8).await.expect("a write of another client");
        }
        bank.within(&txn).put(&3, &held);
        Ok(())
    })
    .await?;

    let abandoned: Result = Transaction::try_run(async |txn| {
        bank.within(&txn).clear();
        Err("the program's own error".into())
    })
    .await;
    assert!(abandoned.is_err());
    let read = Transaction::run(async |txn| tokio::try_join!(bank.within(&txn).range(2..), bank.within(&txn).len()));
    assert_eq!(read.await?, (vec![(2, 8), (3, 8)], 3));
    Ok(())
}
