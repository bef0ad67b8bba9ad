//! Tests long and slow transaction closures that compete with concurrent writers.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use atomix::{Transaction, TransactionError};
use atomix_sim::Result;
use tokio::time::{Instant, sleep, timeout};

use super::{Numbers, Rival, two_handles};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

async fn set_all(map: &Numbers, number: i64) -> std::result::Result<(), TransactionError> {
    let txn = Transaction::new();
    (0..20).for_each(|key| _ = map.within(&txn).put(&key.to_string(), &number));
    txn.commit().await.map(drop)
}

/// Reads all keys one by one. The rival writes them all after each read, and the server may restart before the last one.
async fn runs_of_a_reader(restarts: bool) -> Result<u32> {
    let cluster = atomix_sim::cluster(1).await?;
    let (_, own, other) = two_handles(&cluster).await?;
    let cluster = tokio::sync::Mutex::new(cluster);
    let (runs, writes, restarts) = (Cell::new(0), Cell::new(0), Cell::new(restarts));
    let rival = Rival::default();
    let run = Transaction::run(async |txn| {
        runs.set(runs.get() + 1);
        let first = own.within(&txn).get("0").await?;
        for key in 1..20 {
            if key == 19 && restarts.take() {
                let mut cluster = cluster.lock().await;
                cluster.kill(0).await.expect("the server runs");
                cluster.restart(0).await.expect("it starts again");
            }
            rival.interfere().await;
            assert_eq!(own.within(&txn).get(&key.to_string()).await?, first, "the closure sees two states");
        }
        Ok(())
    });
    rival.beside(Box::pin(run), async || set_all(&other, writes.replace(writes.get() + 1)).await).await?;
    Ok(runs.get())
}

#[tokio::test]
async fn m17_a_closure_that_only_reads_ends_beside_any_writer() -> Result {
    assert_eq!(runs_of_a_reader(false).await?, 3);
    Ok(())
}

#[tokio::test]
async fn m17_a_closure_runs_again_after_its_snapshot_is_lost() -> Result {
    assert_eq!(runs_of_a_reader(true).await?, 4);
    Ok(())
}

#[tokio::test]
async fn a_snapshot_hides_no_write_of_the_reader_itself() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (_, own, _) = two_handles(&cluster).await?;
    let read_on = async |txn: &Transaction, number| {
        for key in 0..10 {
            own.within(txn).get(&key.to_string()).await?;
        }
        let map = own.clone();
        let write = tokio::spawn(async move { map.put("own", &number).await });
        write.await.expect("no panic").expect("the write succeeds");
        own.within(txn).get("own").await
    };
    assert_eq!(read_on(&Transaction::new(), 1).await?, Some(1));
    assert_eq!(Transaction::run(async |txn| read_on(&txn, 2).await).await?, Some(2));
    Ok(())
}

/// Raises a key in a closure every 20 ms, and notes the longest that this has taken.
async fn book(
    map: &Numbers,
    key: &str,
    longest: &Cell<Duration>,
) -> std::result::Result<Infallible, TransactionError> {
    loop {
        let begun = Instant::now();
        let booking = Transaction::run(async |txn| {
            let held = map.within(&txn).get(key).await?.unwrap_or(0);
            map.within(&txn).put(key, &(held + 1));
            Ok(())
        });
        // A delay that outlasts the test would never be noted.
        timeout(3 * SECOND, booking).await.expect("a reservation delays others for less than 3 s")?;
        longest.set(longest.get().max(begun.elapsed()));
        sleep(20 * MS).await;
    }
}

#[tokio::test]
async fn m17_a_slow_closure_gets_a_reservation_that_delays_only_closures_at_its_keys() -> Result {
    // The closure hangs for well over the three seconds for which it may delay others.
    let limit = Duration::from_secs(test_sizes::pick(6, 15));
    for hangs in [false, true] {
        let cluster = atomix_sim::cluster(1).await?;
        let (_, own, other) = two_handles(&cluster).await?;
        let runs = Cell::new(0);
        let slow = Transaction::run(async |txn| {
            runs.set(runs.get() + 1);
            let held = own.within(&txn).get("hot").await?.unwrap_or(0);
            sleep(if hangs && runs.get() == 4 { 60 * SECOND } else { 200 * MS }).await;
            own.within(&txn).put("hot", &(held + 1_000));
            Ok(())
        });
        let (at_hot, elsewhere) = Default::default();
        tokio::select! {
            ended = timeout(limit, slow) => assert_eq!(ended.ok(), (!hangs).then_some(Ok(()))),
            Err(error) = book(&other, "hot", &at_hot) => return Err(error.into()),
            Err(error) = book(&other, "cold", &elsewhere) => return Err(error.into()),
        }
        assert_eq!(runs.get(), 4);
        assert!(at_hot.get() < 3 * SECOND && elsewhere.get() < 50 * MS, "{at_hot:?}, {elsewhere:?}");
    }
    Ok(())
}
