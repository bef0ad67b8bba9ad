//! Checks that guards remain valid as long as there is no fault, no matter how busy the holder's client is.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use atomix::{Atomix, Consistency, Delivery};
use atomix_programs::{PROGRAMS, coarse_if_small, deploy_with_timeout, simulate};
use atomix_sim::{Result, mark};
use tokio::time::sleep;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Each program holds a lock of its own while it runs the workload. The seed chooses the pause between two
/// steps of the workload.
fn holders_stay_valid(workload: impl AsyncFn(&Atomix, Duration) -> Result + Send + 'static) {
    simulate(&["held throughout"], 3, |world| {
        coarse_if_small(world);
        // The programs stay busy for more than two session timeouts.
        let busy = Duration::from_secs(test_sizes::per_seed(5, 8));
        let pause = Duration::from_millis(world.random(20..150));
        let done = Rc::new(Cell::new(0));
        let count = done.clone();
        deploy_with_timeout(
            world,
            |kinds| kinds,
            TIMEOUT,
            async move |process, atomix| {
                let guard = atomix.lock(&format!("/held/{}", process.name())).await?.lock().await?;
                tokio::select! {
                    biased;
                    loss = guard.lost() => panic!("a healthy client has lost its lock: {loss:?}"),
                    ended = workload(&atomix, pause) => panic!("the workload has ended: {ended:?}"),
                    () = sleep(busy) => {}
                }
                mark("held throughout");
                count.set(count.get() + 1);
                std::future::pending().await
            },
        );
        world.run_until(busy * 3, || done.get() == PROGRAMS.len());
    });
}

#[test]
fn subscribers_of_atomic_messages_keep_their_locks() {
    holders_stay_valid(async |atomix, pause| {
        let topic = atomix.topic::<u32>("/changes").await?.with(Delivery::Atomic);
        let mut messages = topic.on_message().await?;
        tokio::spawn(async move { while messages.next().await.is_ok() {} });
        loop {
            topic.publish(&1).await?;
            sleep(pause).await;
        }
    });
}

#[test]
fn clients_that_follow_a_changing_group_keep_their_locks() {
    holders_stay_valid(async |atomix, pause| {
        let group = atomix.group::<()>("/workers").await?;
        let _view = group.view().await?;
        loop {
            _ = group.join().await?;
            sleep(pause).await;
            group.leave().await?;
        }
    });
}

#[test]
fn watchers_that_write_and_read_in_bursts_keep_their_locks() {
    holders_stay_valid(async |atomix, pause| {
        let map = atomix.map::<u32, String>("/stock").await?;
        let weak = map.with_consistency(Consistency::Sequential);
        let _view = map.view().await?;
        let value = "x".repeat(1_000);
        loop {
            let calls =
                Vec::from_iter((0..5).map(|key| (map.put(&key, &value), map.get(&key), weak.get(&key))));
            for (put, read, weak_read) in calls {
                tokio::try_join!(put, read, weak_read)?;
            }
            sleep(pause).await;
        }
    });
}
