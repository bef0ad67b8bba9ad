//! Tests the cluster time that reads observe, and the order in which reads complete relative to writes.

use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use atomix::queue::TaskOptions;
use atomix::{Atomix, Consistency};
use atomix_programs::{coarse_if_small, simulate_known};
use atomix_sim::Result;
use tokio::task::unconstrained;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

/// Runs a program three times, with a client that reads from another server each time.
fn at_each_server(program: impl AsyncFn(&Atomix, &str) -> Result + Send + 'static) {
    simulate_known(&[], 2, &[0], |world| {
        coarse_if_small(world);
        world.cluster(3);
        world.complete("service", 600 * SECOND, async move |process| {
            for (number, server) in process.servers().into_iter().enumerate() {
                let atomix = process.client().read_from(server).connect(process.servers()).await?;
                program(&atomix, &format!("/case-{number}")).await?;
            }
            Ok(())
        });
    });
}

#[test]
fn a_delayed_task_becomes_due_and_older_without_any_write() {
    at_each_server(async |atomix, path| {
        let jobs = atomix.task_queue::<u32>(path, Default::default()).await?;
        let id = jobs.submit_with(&1, TaskOptions::new().delay(SECOND)).await?.id;
        sleep(3 * SECOND).await;
        assert_eq!(jobs.counts().await?.due, 1);
        sleep(10 * SECOND).await;
        assert!(jobs.get(id).await?.is_some_and(|task| task.age >= Some(12 * SECOND)));
        Ok(())
    });
}

#[test]
fn reads_end_before_the_write_behind_them_and_never_go_back() {
    at_each_server(async |atomix, path| {
        let number = atomix.long(path).await?;
        let levels = [Consistency::Sequential, Consistency::Linearizable, Consistency::Causal];
        for round in 0..20 {
            let first = (round % 2 == 0).then(|| number.increment_and_get());
            let reads = levels.map(|level| number.with_consistency(level).get());
            let last = number.increment_and_get().await?;
            let mut seen = if let Some(first) = first { first.await? } else { last - 1 };
            for read in reads {
                let outcome = pin!(unconstrained(read)).poll(&mut Context::from_waker(Waker::noop()));
                let Poll::Ready(value) = outcome else { panic!("a read ends after a later write") };
                let value = value?;
                assert!((seen..=last).contains(&value), "{value} after {seen}");
                seen = value;
            }
        }
        Ok(())
    });
}
