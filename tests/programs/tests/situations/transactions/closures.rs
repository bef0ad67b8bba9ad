//! Tests transactions that run a closure, which reads data and then decides what to write.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use atomix::{Error, Transaction, TransactionError};
use atomix_sim::Result;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Numbers, Rival, refusal, two_handles};

async fn set_both(map: &Numbers, number: i64) -> std::result::Result<(), TransactionError> {
    let txn = Transaction::new();
    map.within(&txn).put("a", &number).put("b", &number);
    txn.commit().await.map(drop)
}

#[tokio::test]
async fn m8_a_closure_never_sees_two_states() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (_, own, other) = two_handles(&cluster).await?;
    set_both(&other, 1).await?;
    let seen = RefCell::new(Vec::new());
    let attempts = Cell::new(0);
    let rival = Rival::default();
    let run = Transaction::run(async |txn| {
        let a = own.within(&txn).get("a").await?;
        if attempts.replace(attempts.get() + 1) == 0 {
            rival.interfere().await;
        }
        // Not even an error shows the conflict.
        let b = own.within(&txn).get("b").await;
        seen.borrow_mut().push((a, b));
        Ok(())
    });
    rival.beside(run, async || set_both(&other, 2).await).await?;
    assert_eq!((attempts.get(), seen.take()), (2, vec![(Some(2), Ok(Some(2)))]));
    Ok(())
}

#[tokio::test]
async fn m8_each_kind_of_read_is_checked_at_the_commit() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (_, own, other) = two_handles(&cluster).await?;
    for kind in 0..5 {
        other.clear().await?;
        let txn = Transaction::new();
        let map = own.within(&txn);
        match kind {
            0 => _ = map.get("k").await?,
            1 => _ = map.contains_key("k").await?,
            2 => _ = map.len().await?,
            3 => _ = map.range("j".."l").await?,
            _ => _ = map.entries().await?,
        }
        map.put("written", &1);
        other.put("k", &1).await?;
        assert!(
            matches!(txn.commit().await, Err(TransactionError::Conflict(part)) if part.number() == 1),
            "{kind}"
        );
        assert!(!other.contains_key("written").await?);
    }
    Ok(())
}

#[tokio::test]
async fn a_change_of_another_key_is_no_conflict() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (_, own, other) = two_handles(&cluster).await?;
    let txn = Transaction::new();
    own.within(&txn).range("a".."c").await?;
    own.within(&txn).put("a", &1);
    other.put("c", &1).await?;
    txn.commit().await?;
    Ok(())
}

#[tokio::test]
async fn many_tasks_on_one_key_all_get_through() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (_, own, other) = two_handles(&cluster).await?;
    let mut tasks = JoinSet::new();
    for map in [own.clone(), other].into_iter().cycle().take(40) {
        // The closure borrows, and its future can be spawned all the same.
        tasks.spawn(async move {
            Transaction::run(async |txn| {
                let map = map.within(&txn);
                let all = map.entries().await?;
                map.put("count", &(all.first().map_or(0, |(_, count)| *count) + 1));
                Ok(())
            })
            .await
        });
    }
    tasks.join_all().await.into_iter().collect::<std::result::Result<(), _>>()?;
    assert_eq!(own.get("count").await?, Some(40));
    Ok(())
}

#[tokio::test]
async fn closures_of_one_client_need_two_attempts_each() -> Result {
    let long = atomix_sim::atomix().await.long("/long").await?;
    let attempts = Arc::new(AtomicU32::new(0));
    let mut tasks = JoinSet::new();
    for _ in 0..300 {
        let (long, attempts) = (long.clone(), attempts.clone());
        tasks.spawn(async move {
            Transaction::run(async |txn| {
                attempts.fetch_add(1, Relaxed);
                long.within(&txn).set(long.within(&txn).get().await? + 1);
                Ok(())
            })
            .await
        });
    }
    tasks.join_all().await.into_iter().collect::<std::result::Result<(), _>>()?;
    assert_eq!(long.get().await?, 300);
    assert!(attempts.load(Relaxed) <= 600, "{attempts:?}");
    Ok(())
}

#[tokio::test]
async fn reads_one_by_one_end_beside_a_writer_that_never_rests() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (_, own, other) = two_handles(&cluster).await?;
    let attempts = Cell::new(0);
    let rival = Rival::default();
    let run = Transaction::run(async |txn| {
        attempts.set(attempts.get() + 1);
        for key in 0..20 {
            own.within(&txn).get(&key.to_string()).await?;
            rival.interfere().await;
        }
        Ok(())
    });
    rival.beside(run, async || other.put("0", &1).await).await?;
    // The third attempt reads from a snapshot.
    assert_eq!(attempts.get(), 3);
    Ok(())
}

#[tokio::test]
async fn endless_conflicts_end_as_not_done_and_name_the_read() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (_, own, other) = two_handles(&cluster).await?;
    let rival = Rival::default();
    let run = Transaction::run(async |txn| {
        own.within(&txn).get("hot").await?;
        own.within(&txn).put("written", &1);
        sleep(Duration::from_secs(5)).await;
        rival.interfere().await;
        Ok(())
    });
    assert_eq!(
        refusal(rival.beside(run, async || other.put("hot", &1).await).await),
        "not done: the result of part 1 (`get` of \"hot\" at /map) changed after the transaction read it"
    );
    assert!(!own.contains_key("written").await?);
    Ok(())
}

#[tokio::test]
async fn an_error_of_the_closure_abandons_its_effects() -> Result {
    let map = atomix_sim::atomix().await.map::<u8, u8>("/map").await?;
    let run = Transaction::try_run(async |txn| {
        map.within(&txn).put(&1, &1);
        Err::<(), _>(Error::Refused("no".into()))
    });
    assert_eq!(run.await, Err(Error::Refused("no".into())));
    let run = Transaction::run(async |txn| {
        map.within(&txn).put(&1, &1);
        let _ = txn.commit().await;
        Ok(())
    });
    assert!(refusal(run.await).contains("commits automatically"));
    assert!(map.is_empty().await?);
    Ok(())
}

#[tokio::test]
async fn a_read_that_is_not_polled_again_delays_no_other() -> Result {
    let map = atomix_sim::atomix().await.map::<u8, u8>("/map").await?;
    let txn = Transaction::new();
    let mut first = std::pin::pin!(map.within(&txn).get(&1));
    let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
    assert!(first.as_mut().poll(&mut cx).is_pending());
    assert_eq!(map.within(&txn).get(&2).await?, None);
    assert_eq!(first.await?, None);
    Ok(())
}

#[tokio::test]
async fn a_read_of_a_queue_after_its_effect_is_refused() -> Result {
    let queue = atomix_sim::atomix().await.queue::<u8>("/queue").await?;
    queue.push(&1).await?;
    let run = Transaction::run(async |txn| {
        queue.within(&txn).pop();
        queue.within(&txn).peek().await
    });
    assert!(refusal(run.await).ends_with("move the read before the writes"));
    let popped = Transaction::run(async |txn| Ok([(); 2].map(|()| queue.within(&txn).pop()))).await?;
    assert_eq!([popped[0].get()?, popped[1].get()?], [Some(1), None]);
    Ok(())
}

#[tokio::test]
async fn a_conflict_in_a_large_range_is_no_error() -> Result {
    let map = atomix_sim::atomix().await.map::<u8, String>("/map").await?;
    for key in 1..=50 {
        map.put(&key, &"x".repeat(200_000)).await?;
    }
    // First all pages change. Then a new key shifts them, so the pages of two attempts exceed the limit.
    let attempts = Cell::new(0);
    let rival = Rival::default();
    let run = Transaction::run(async |txn| {
        let keys = map.within(&txn).entries().await?.len();
        map.within(&txn).put(&99, "written");
        if attempts.replace(attempts.get() + 1) < 2 {
            rival.interfere().await;
        }
        Ok(keys)
    });
    let change = async || {
        for key in if attempts.get() == 1 { 1..=50 } else { 0..=0 } {
            map.put(&key, &"y".repeat(200_000)).await?;
        }
        <Result>::Ok(())
    };
    assert_eq!((rival.beside(run, change).await?, attempts.get()), (51, 3));
    Ok(())
}

#[tokio::test]
async fn a_read_of_another_task_ends_with_its_transaction() -> Result {
    let map = atomix_sim::atomix().await.map::<u8, u8>("/map").await?;
    let txn = Transaction::new();
    let read = map.within(&txn).get(&1);
    let mut txn = Some(txn);
    // The read waits in a task of its own, and its transaction ends before the answer can arrive.
    let reader = tokio::spawn(async move {
        let mut read = std::pin::pin!(read);
        std::future::poll_fn(|cx| {
            let polled = read.as_mut().poll(cx);
            drop(txn.take().map(Transaction::commit));
            polled
        })
        .await
    });
    assert_eq!(refusal(reader.await?), "not done: the transaction has ended");
    Ok(())
}
