//! Tests the workers that have to drain a cluster whose quota is full.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use atomix::queue::{Attempt, Dropped, NoResult};
use atomix::{
    Atomix, Cluster, Limit, NotDone, QueueError, QueueSettings, Rate, RateLimitError, ResourceError,
    Transaction,
};
use atomix_sim::Result;
use tokio::time::sleep;

const QUOTA: u64 = 200_000;
const TASKS: u32 = 40;
const MINUTE: Duration = Duration::from_secs(60);

async fn cluster(limit: Limit) -> Result<Cluster> {
    Ok(atomix_sim::cluster(1).configure(move |_, server| server.limit(limit, QUOTA)).await?)
}

/// Exceeds the quota by more than the reserve, and by more than the workers will free.
async fn fill(atomix: &Atomix) -> Result {
    let map = atomix.map::<u32, String>("/ballast").await?;
    map.put(&0, &"x".repeat(2 * QUOTA as usize)).await?;
    assert!(map.put(&1, "x").await.is_err());
    Ok(())
}

/// Starts after the quota was reached, and takes every step that a typical handler takes.
async fn work(atomix: Atomix, sent: Arc<AtomicU32>) -> Result {
    let orders = atomix.task_queue::<u32>("/orders", QueueSettings::default().attempts(3)).await?;
    let handler = async move |order: u32, attempt: Attempt| {
        let partner = atomix.rate_limiter("/partners", Rate::per_second(5)).await?;
        partner.acquire("acme", 1).await?;
        assert!(partner.acquire_for(&format!("tenant {order}"), 1, MINUTE).await?.is_permitted());
        assert!(
            partner.with_call_id(&order.to_string()).try_acquire(&order.to_string(), 1).await?.is_permitted()
        );
        let (tokens, tenant) =
            (atomix.rate_limiter("/tokens", Rate::per_second(100)).await?, order.to_string());
        let limits = [(&partner, &*format!("joint {order}"), 1), (&tokens, &*tenant, 10)];
        assert!(atomix::DistributedRateLimiter::try_acquire_all(&limits).await?.is_permitted());
        tokens.settle(&tenant, 10, u64::from(order % 20)).await?;
        let _lock = atomix.lock(&format!("/locks/{order}")).await?.lock().await?;
        let _permit = atomix.semaphore("/connections", 2).await?.acquire(1).await?;
        attempt.extend(MINUTE).await?;
        if order.is_multiple_of(10) && attempt.number() == 1 {
            return Err(atomix::queue::Failure::new("the partner is down"));
        }
        atomix.ids("/receipts").await?.next_id().await?;
        atomix.long("/sent").await?.add_and_get(1).await?;
        atomix.topic::<u32>("/shipped").await?.publish(&order).await?;
        let states = atomix.map::<u32, String>("/states").await?;
        states.update(&order, |_| Some("sent".into())).await?;
        if order.is_multiple_of(2) {
            let txn = Transaction::new();
            states.within(&txn).remove(&order);
            attempt.within(&txn).done();
            txn.commit().await?;
        }
        sent.fetch_add(1, Ordering::Relaxed);
        Ok(())
    };
    match orders.worker().concurrency(4).run(handler).await? {}
}

#[tokio::test]
async fn every_step_of_a_typical_worker_succeeds_at_the_quota() -> Result {
    for limit in [Limit::StateMemory, Limit::StateBytes] {
        let cluster = cluster(limit).await?;
        let atomix = cluster.client().await?;
        let orders = atomix.task_queue::<u32>("/orders", QueueSettings::default().attempts(3)).await?;
        let states = atomix.map::<u32, String>("/states").await?;
        for order in 0..TASKS {
            orders.submit(&order).await?;
            states.put(&order, "open").await?;
        }
        atomix.ids("/receipts").await?.next_id().await?;
        atomix.long("/sent").await?.add_and_get(1).await?;
        fill(&atomix).await?;

        let sent = Arc::new(AtomicU32::new(0));
        tokio::select! {
            ended = work(cluster.client().await?, sent.clone()) => panic!("the worker ended: {ended:?}"),
            () = sleep(MINUTE) => {}
        }
        let left = orders.counts().await?;
        assert_eq!(
            (sent.load(Ordering::Relaxed), left.due + left.delayed + left.in_hand + left.dead),
            (TASKS, 0),
            "{limit}"
        );
    }
    Ok(())
}

// Rule: L35
#[tokio::test]
async fn at_the_quota_steps_run_once_and_only_large_results_are_dropped() -> Result {
    for limit in [Limit::StateMemory, Limit::StateBytes] {
        let cluster = cluster(limit).await?;
        let atomix = cluster.client().await?;
        let tasks =
            atomix.task_queue::<u32>("/tasks", QueueSettings::default().keep_results(10 * MINUTE)).await?;
        // The steps of all tasks don't fit in the reserve at once.
        let submitted = tasks.submit_all(0..TASKS).await?;
        fill(&atomix).await?;
        let (steps, ends) = (AtomicU32::new(0), AtomicU32::new(0));
        let handler = async |task: u32, attempt: Attempt| {
            let work = async |_| {
                steps.fetch_add(1, Ordering::Relaxed);
                Ok("x".repeat(if task < 30 { 200_000 } else { 1 }))
            };
            attempt.step("work", work).await?;
            attempt.progress(&task).await?;
            attempt.sleep("rest", MINUTE).await?;
            ends.fetch_add(1, Ordering::Relaxed);
            let result = "y".repeat(if task < 30 { 1 } else { 10_000 });
            if task.is_multiple_of(2) {
                let txn = Transaction::new();
                attempt.within(&txn).done_with(&result);
                txn.commit().await?;
            }
            Ok(result)
        };
        let checks = async {
            sleep(MINUTE / 2).await;
            assert_eq!(steps.load(Ordering::Relaxed), 21, "{limit}: 4 MiB of steps fill the reserve");
            for (task, submitted) in (0..).zip(submitted) {
                let dropped = Err(QueueError::NoResult(NoResult::Dropped(Dropped::NoRoom)));
                let expected = if task < 30 { Ok("y".to_owned()) } else { dropped };
                assert_eq!(tasks.result(submitted.id).await, expected, "{limit}: task {task}");
            }
        };
        tokio::select! {
            ended = tasks.worker().returning().run(handler) => panic!("the worker ended: {ended:?}"),
            () = checks => {}
        }
        assert_eq!([steps, ends].map(AtomicU32::into_inner), [TASKS; 2], "{limit}");
    }
    Ok(())
}

#[tokio::test]
async fn a_flood_of_keys_ends_with_the_reserve_and_known_keys_still_pass() -> Result {
    for (limit, bytes_per_key) in [(Limit::StateMemory, 200), (Limit::StateBytes, 48)] {
        let cluster = cluster(limit).await?;
        let atomix = cluster.client().await?;
        fill(&atomix).await?;
        let rate = Rate::per_hour(2);
        let limiters = [atomix.rate_limiter("/a", rate).await?, atomix.rate_limiter("/b", rate).await?];
        let calls = (0..1_500).map(|key| tokio::spawn(limiters[key % 2].try_acquire(&key.to_string(), 1)));
        let mut results = Vec::new();
        for call in Vec::from_iter(calls) {
            results.push(call.await?);
        }
        let over_quota = Err(RateLimitError::Resource(ResourceError::NotDone(NotDone::OverQuota)));
        let admitted = results.iter().take_while(|result| result.is_ok()).count();
        assert!((100..=(65 << 10) / bytes_per_key).contains(&admitted), "{limit}: {admitted}");
        assert!(results[admitted..].iter().all(|result| *result == over_quota));
        assert!(limiters[0].try_acquire("0", 1).await?.is_permitted());

        atomix.delete("/b").await?;
        assert!(limiters[0].try_acquire("new", 1).await?.is_permitted());
    }
    Ok(())
}
