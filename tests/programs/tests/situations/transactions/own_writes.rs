//! Tests closures that write outside their own transaction, through a spawned task or a different client.

use std::cell::Cell;
use std::fmt::Debug;
use std::time::Duration;

use atomix::{Error, ResourceError, Transaction, TransactionError, Within};
use atomix_sim::Result;
use tokio::time::sleep;

use super::tally::{DistributedTally, Tally};
use super::{Numbers, Rival, refusal, two_handles};

type Outcome<T = ()> = std::result::Result<T, Error>;

/// Evaluates `$body` in a new task, with clones of the handles.
macro_rules! spawned {
    ($($handle:ident),* => $body:expr) => {{
        $(let $handle = $handle.clone();)*
        tokio::spawn(async move { $body }).await.expect("no panic")
    }};
}

/// Like [`raise`], but in a new task.
async fn raise_apart(map: &Numbers, key: &'static str) -> std::result::Result<(), TransactionError> {
    spawned!(map => raise(&map, key).await)
}

async fn commit_apart(txn: Transaction) -> Outcome {
    Ok(spawned!(=> txn.commit().await).map(drop)?)
}

/// Adds one to a key, in a transaction of its own.
async fn raise(map: &Numbers, key: &str) -> std::result::Result<(), TransactionError> {
    Transaction::run(async |txn| {
        let map = map.within(&txn);
        map.put(key, &(map.get(key).await?.unwrap_or(0) + 1));
        Ok(())
    })
    .await
}

/// Runs a closure that does `body`, and then writes the key `done`. Returns the result, and the number of
/// runs.
async fn run(map: &Numbers, body: impl AsyncFn(&Transaction) -> Outcome) -> (Outcome, u32) {
    let runs = Cell::new(0);
    let result = Transaction::try_run(async |txn| {
        runs.set(runs.get() + 1);
        body(&txn).await?;
        map.within(&txn).put("done", &1);
        Ok(())
    })
    .await;
    (result, runs.get())
}

/// As [`run`], with a read of the key `a` before `body`.
async fn after_read(map: &Numbers, body: impl AsyncFn() -> Outcome) -> (Outcome, u32) {
    run(map, async |txn| {
        map.within(txn).get("a").await?;
        body().await
    })
    .await
}

#[track_caller]
fn assert_own_conflict<T: Debug>((result, runs): (Outcome<T>, u32)) {
    let error = result.expect_err("the closure has caused a conflict");
    assert!(error.is_unknown() && error.to_string().contains("the closure made a write"), "{error}");
    assert_eq!(runs, 1);
}

#[track_caller]
fn assert_refused((result, runs): (Outcome, u32)) {
    let error = result.expect_err("the nested transaction is refused");
    assert!(error.is_not_done() && error.to_string().contains("this nested transaction"), "{error}");
    assert_eq!(runs, 1);
}

#[tokio::test]
async fn m8_a_nested_transaction_that_would_cause_a_conflict_is_refused() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (_, own, _) = two_handles(&cluster).await?;
    let outer = Transaction::run(async |txn| {
        own.within(&txn).get("a").await?;
        raise_apart(&own, "a").await
    });
    assert_eq!(
        refusal(outer.await),
        "not done: part 2 (`put` of \"a\" at /map): this nested transaction would change the result of \
         part 1 (`get` of \"a\" at /map), causing a conflict in the enclosing closure; use `within` to \
         add its operations to the outer transaction, or commit it outside the closure"
    );
    let by_hand = async || {
        let txn = Transaction::new();
        own.within(&txn).put("b", &1).put("a", &1);
        commit_apart(txn).await
    };
    assert_refused(after_read(&own, by_hand).await);
    let two_levels_down = async || run(&own, async |_| Ok(raise_apart(&own, "a").await?)).await.0;
    assert_refused(after_read(&own, two_levels_down).await);
    assert_eq!(own.entries().await?, []);
    Ok(())
}

#[tokio::test]
async fn a_refusal_after_an_earlier_write_is_partly_done() -> Result {
    let map: Numbers = atomix_sim::atomix().await.map("/map").await?;
    let (result, runs) = after_read(&map, async || {
        raise_apart(&map, "b").await?;
        Ok(raise_apart(&map, "a").await?)
    })
    .await;
    let error = result.expect_err("the second one is refused");
    assert!(error.is_unknown() && error.to_string().contains("earlier writes were kept"), "{error}");
    assert_eq!((runs, map.entries().await?), (1, vec![("b".into(), 1)]));
    Ok(())
}

#[tokio::test]
async fn m8_a_closure_does_not_run_again_for_its_own_write() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (atomix, own, _) = two_handles(&cluster).await?;
    let (result, runs) =
        after_read(&own, async || Ok(spawned!(own => own.put("a", &1).await).map(drop)?)).await;
    assert_eq!(
        result.as_ref().expect_err("a conflict").to_string(),
        "partly done: the closure made a write outside the transaction, and that write changed the result of \
         part 1 (`get` of \"a\" at /map). The write was kept, but the transaction wrote nothing and won't \
         be retried. To fix this, add the write to the transaction with `within`, or move the write out \
         of the closure"
    );
    assert_own_conflict((result, runs));
    let not_awaited = async || {
        spawned!(own => drop(own.put("a", &2)));
        Ok(())
    };
    assert_own_conflict(after_read(&own, not_awaited).await);
    let update = async || Ok(spawned!(own => own.update("a", |_| Some(4)).await).map(drop)?);
    assert_own_conflict(after_read(&own, update).await);
    let guard = atomix.lock("/lock").await?.lock().await?;
    let fenced = own.fenced(&guard);
    let put = async || Ok(spawned!(fenced => fenced.put("a", &5).await).map(drop)?);
    assert_own_conflict(after_read(&own, put).await);
    let found_by_a_later_read = async |txn: &Transaction| {
        own.within(txn).entries().await?;
        spawned!(own => own.clear().await)?;
        Ok(own.within(txn).get("b").await.map(drop)?)
    };
    assert_own_conflict(run(&own, found_by_a_later_read).await);
    assert_eq!(own.entries().await?, []);
    Ok(())
}

#[tokio::test]
async fn a_closure_may_stage_one_conflict_through_another_client() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (_, own, other) = two_handles(&cluster).await?;
    let is_first = Cell::new(true);
    let once = async || if is_first.replace(false) { Ok(raise(&other, "a").await?) } else { Ok(()) };
    assert_eq!(after_read(&own, once).await, (Ok(()), 2));

    let (result, runs) = after_read(&own, async || Ok(raise(&other, "a").await?)).await;
    let error = result.expect_err("the second nested transaction is refused");
    assert!(error.is_unknown() && error.to_string().contains("earlier writes were kept"), "{error}");
    assert_eq!((runs, own.get("a").await?), (2, Some(2)));

    let (result, runs) = after_read(&own, async || Ok(other.put("a", &3).await.map(drop)?)).await;
    assert_own_conflict((result, runs - 1));
    Ok(())
}

#[tokio::test]
async fn each_standard_kind_is_protected() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (atomix, map, _) = two_handles(&cluster).await?;
    /// Checks a plain write, and then a nested one.
    macro_rules! check {
        ($handle:expr, $read:ident($($key:expr)?), $write:ident($($first:expr),*),
         $nested:ident($($second:expr),*)) => {
            let handle = $handle.await?;
            let plain = async |txn: &Transaction| {
                handle.within(txn).$read($($key)?).await?;
                spawned!(handle => handle.$write($($first),*).await)?;
                Ok(())
            };
            assert_own_conflict(run(&map, plain).await);
            let nested = async |txn: &Transaction| {
                handle.within(txn).$read($($key)?).await?;
                let inner = Transaction::new();
                handle.within(&inner).$nested($($second),*);
                commit_apart(inner).await
            };
            assert_refused(run(&map, nested).await);
        };
    }
    check!(atomix.long("/long"), get(), add_and_get(1), add(1));
    check!(atomix.value::<u8>("/value"), get(), set(&1), clear());
    check!(atomix.set::<u8>("/set"), len(), add(&1), add(&2));
    check!(atomix.multimap::<u8, u8>("/multimap"), get(&1), put(&1, &1), remove(&1, &1));
    check!(atomix.queue::<u8>("/queue"), len(), push(&1), pop());
    Ok(())
}

#[tokio::test]
async fn a_nested_write_to_an_own_kind_is_never_refused_and_never_repeated() -> Result {
    let cluster = atomix_sim::cluster(1).registry(|registry| registry.with::<Tally>()).await?;
    let (atomix, map, _) = two_handles(&cluster).await?;
    let tally = atomix.get::<DistributedTally>("/tally").await?;
    let nested = async || -> Outcome {
        let inner = Transaction::new();
        tally.within(&inner).raise();
        commit_apart(inner).await
    };
    let harmless = async |txn: &Transaction| {
        tally.within(txn).is_huge().await?;
        nested().await
    };
    assert_eq!(run(&map, harmless).await, (Ok(()), 1));
    let harmful = async |txn: &Transaction| {
        tally.within(txn).count().await?;
        nested().await
    };
    assert_own_conflict(run(&map, harmful).await);
    assert_eq!(tally.count().await?, 2);
    Ok(())
}

#[tokio::test]
async fn a_nested_push_is_refused_only_if_it_changes_the_first_item() -> Result {
    let atomix = atomix_sim::atomix().await;
    let (map, queue): (Numbers, _) = (atomix.map("/map").await?, atomix.queue::<u8>("/queue").await?);
    let body = async |txn: &Transaction| {
        queue.within(txn).peek().await?;
        let inner = Transaction::new();
        queue.within(&inner).push(&2);
        commit_apart(inner).await
    };
    assert_refused(run(&map, &body).await);
    queue.push(&1).await?;
    assert_eq!(run(&map, &body).await, (Ok(()), 1));
    Ok(())
}

#[tokio::test]
async fn a_nested_write_that_leaves_a_number_or_a_queue_as_it_is_passes() -> Result {
    let atomix = atomix_sim::atomix().await;
    let map: Numbers = atomix.map("/map").await?;
    let (long, queue) = (atomix.long("/long").await?, atomix.queue::<u8>("/queue").await?);
    long.set(300).await?;
    let body = async |txn: &Transaction, number| {
        long.within(txn).get().await?;
        queue.within(txn).len().await?;
        let inner = Transaction::new();
        long.within(&inner).set(number);
        queue.within(&inner).pop();
        commit_apart(inner).await
    };
    assert_eq!(run(&map, async |txn| body(txn, 300).await).await, (Ok(()), 1));
    assert_refused(run(&map, async |txn| body(txn, 301).await).await);
    Ok(())
}

/// A program opens its handle on first use, which happens to be in a closure. Other tasks use it too.
#[tokio::test]
async fn a_handle_that_a_closure_has_opened_serves_other_tasks() -> Result {
    let atomix = atomix_sim::atomix().await;
    let done: Numbers = atomix.map("/done").await?;
    // The handle of a set is made from a copy of the opened one.
    let (shared, rival) = (tokio::sync::OnceCell::new(), Rival::default());
    let has_interfered = Cell::new(false);
    let body = async |txn: &Transaction| {
        let set = shared.get_or_try_init(|| async { atomix.set::<u8>("/set").await }).await?;
        set.within(txn).len().await?;
        if !has_interfered.replace(true) {
            rival.interfere().await;
        }
        Ok(())
    };
    let other_task = async || shared.get().expect("it is open").add(&1).await;
    assert_eq!(rival.beside(run(&done, body), other_task).await, (Ok(()), 2));
    Ok(())
}

#[tokio::test]
async fn a_nested_write_that_left_the_length_alone_is_not_blamed_for_it() -> Result {
    let map: Numbers = atomix_sim::atomix().await.map("/map").await?;
    map.put("present", &0).await?;
    let (rival, has_interfered) = (Rival::default(), Cell::new(false));
    let body = async |txn: &Transaction| {
        map.within(txn).len().await?;
        raise_apart(&map, "present").await?;
        if !has_interfered.replace(true) {
            rival.interfere().await;
        }
        Ok(())
    };
    assert_eq!(rival.beside(run(&map, body), async || map.put("new", &1).await).await, (Ok(()), 2));
    Ok(())
}

#[tokio::test]
async fn writes_that_cause_no_conflict_pass() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (atomix, own, other) = two_handles(&cluster).await?;
    let same_path_elsewhere: Numbers = atomix_sim::atomix().await.map("/map").await?;
    let second: Numbers = atomix.map("/second").await?;
    own.put("present", &0).await?;
    let body = async |txn: &Transaction| {
        let map = own.within(txn);
        raise_apart(&own, "before").await?;
        assert_eq!(map.get("before").await?, Some(1));
        map.get("a").await?;
        map.range("m".."n").await?;
        map.contains_key("present").await?;
        raise_apart(&own, "b").await?;
        raise_apart(&second, "a").await?;
        raise(&same_path_elsewhere, "a").await?;
        map.len().await?;
        // Neither the presence of this key nor the number of keys changes.
        raise_apart(&own, "present").await?;
        raise(&other, "present").await?;
        let removal = Transaction::new();
        own.within(&removal).remove("a").remove("middle");
        commit_apart(removal).await
    };
    assert_eq!(run(&own, body).await, (Ok(()), 1));
    assert_eq!(own.get("present").await?, Some(2));
    Ok(())
}

#[tokio::test]
async fn a_real_conflict_is_retried_beside_harmless_writes() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (_, own, other) = two_handles(&cluster).await?;
    for rivals_map in [&own, &other] {
        let (rival, runs) = (Rival::default(), Cell::new(0));
        let body = async |txn: &Transaction| {
            // The second run has the replies of the first one, which lack this write.
            runs.set(runs.get() + 1);
            let map = own.within(txn);
            other.put("mine", &runs.get()).await?;
            assert_eq!(map.get("mine").await?, Some(runs.get()));
            own.within(txn).get("a").await?;
            spawned!(own => own.put("b", &1).await)?;
            if runs.get() == 1 {
                rival.interfere().await;
            }
            Ok(own.within(txn).get("c").await.map(drop)?)
        };
        let outcome = rival.beside(run(&own, body), async || raise(rivals_map, "a").await).await;
        assert_eq!(outcome, (Ok(()), 2));
    }
    Ok(())
}

#[tokio::test]
async fn a_real_conflict_does_not_hide_an_own_one() -> Result {
    let map: Numbers = atomix_sim::atomix().await.map("/map").await?;
    let rival = Rival::default();
    let body = async |txn: &Transaction| {
        map.within(txn).get("a").await?;
        map.within(txn).get("b").await?;
        rival.interfere().await;
        Ok(spawned!(map => map.put("b", &1).await).map(drop)?)
    };
    assert_own_conflict(rival.beside(run(&map, body), async || map.put("a", &1).await).await);
    Ok(())
}

#[tokio::test]
async fn transactions_that_are_joined_in_one_task_retry() -> Result {
    let map: Numbers = atomix_sim::atomix().await.map("/map").await?;
    let three = async || {
        let joined = spawned!(map => tokio::try_join!(raise(&map, "b"), raise(&map, "b"), raise(&map, "b")));
        Ok(joined.map(drop)?)
    };
    three().await?;
    assert_eq!(after_read(&map, three).await, (Ok(()), 1));
    assert_eq!(map.get("b").await?, Some(6));
    Ok(())
}

#[tokio::test]
async fn endless_conflicts_after_outside_writes_are_partly_done() -> Result {
    let map: Numbers = atomix_sim::atomix().await.map("/map").await?;
    let rival = Rival::default();
    let body = async || {
        raise_apart(&map, "b").await?;
        sleep(Duration::from_secs(10)).await;
        rival.interfere().await;
        Ok(())
    };
    let (result, runs) = rival.beside(after_read(&map, body), async || map.put("a", &1).await).await;
    let error = result.expect_err("the conflicts never end");
    assert!(error.is_unknown() && error.to_string().contains("may have repeated those writes"), "{error}");
    assert_eq!(map.get("b").await?, Some(runs.into()));
    Ok(())
}

#[tokio::test]
async fn m8_an_update_does_not_run_again_for_its_own_write() -> Result {
    let atomix = atomix_sim::atomix().await;
    let (map, value) = (atomix.map::<u8, u8>("/map").await?, atomix.value::<u8>("/value").await?);
    let runs = Cell::new(0);
    let counted = |write: &dyn Fn()| {
        runs.set(runs.get() + 1);
        assert!(runs.get() < 10, "the closure runs again and again");
        write();
        Some(9)
    };
    let result = map.update(&1, |_| counted(&|| drop(map.put(&1, &1)))).await;
    assert_own_conflict((result.map_err(Error::from), runs.take()));
    let result = value.update(|_| counted(&|| drop(value.set(&1)))).await;
    assert_own_conflict((result.map_err(Error::from), runs.take()));
    assert_eq!((map.get(&1).await?, value.get().await?), (Some(1), Some(1)));

    let mut nested = None;
    let with_nested = |_| {
        let txn = Transaction::new();
        map.within(&txn).put(&1, &2);
        nested = Some(txn.commit());
        counted(&|| drop(map.put(&2, &2)))
    };
    assert_eq!((map.update(&1, with_nested).await?, runs.take()), (Some(9), 1));
    let refused = nested.expect("the closure has run").await.expect_err("it would cause a conflict");
    assert!(matches!(refused, TransactionError::Failed(_, ResourceError::Declined(_))), "{refused}");
    assert_eq!(map.entries().await?, [(1, 9), (2, 2)]);
    Ok(())
}
