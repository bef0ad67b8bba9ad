//! Tests a client that is under load, is between two sessions, or has guards that delay its session recovery.

use std::cell::RefCell;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use atomix::{Atomix, AtomixBuilder, ClientState, Limit, MapError, NotDone, ResourceError};
use atomix_programs::simulate;
use atomix_sim::{Fault, Process, Result, World};
use atomix_testkit::loopback::started;
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// Runs a program against one server, without faults.
#[track_caller]
fn calm(program: impl AsyncFnOnce(Process) -> Result + Send + 'static) {
    simulate(&[], 1, |world| {
        world.cluster(1);
        world.complete("alice", MINUTE, program);
    });
}

/// Runs a program whose machine is cut off after two seconds, for `outage`. Its session expires meanwhile.
#[track_caller]
fn with_outage(
    outage: Duration,
    set: fn(AtomixBuilder) -> AtomixBuilder,
    program: impl AsyncFn(Atomix) -> Result + Send + 'static,
) {
    simulate(&[], 2, |world: &mut World| {
        world.cluster(1);
        world.tolerate_panics("a destructor has a bug");
        let result = Rc::new(RefCell::new(None));
        let shared = result.clone();
        world.processes(["alice"], async move |process| {
            let atomix = set(process.client().session_timeout(2 * SECOND)).connect(process.servers()).await?;
            shared.replace(Some(program(atomix).await));
            pending().await
        });
        world.run_for(2 * SECOND);
        world.inject("alice", Fault::Isolate, outage);
        world.run_until(2 * MINUTE, || result.borrow().is_some());
        result.take().expect("the program has ended").expect("the program has no error");
    });
}

/// Waits until the client has left its link, so that it sends no further call in this session.
async fn cut_off(atomix: &Atomix) -> Result {
    let mut states = atomix.states();
    states.wait_for(|state| matches!(state, ClientState::Connected { .. })).await?;
    states.wait_for(|state| *state == ClientState::Suspended).await?;
    sleep(SECOND).await;
    Ok(())
}

async fn recovering(atomix: &Atomix) -> Result {
    atomix.states().wait_for(|state| matches!(state, ClientState::Recovering { .. })).await?;
    Ok(())
}

fn not_done(reason: NotDone) -> MapError {
    ResourceError::NotDone(reason).into()
}

#[test]
fn a_burst_of_writes_and_reads_keeps_its_order() {
    calm(async |process| {
        let map = process.atomix().await?.map::<u8, u32>("/map").await?;
        let calls: Vec<_> = (0..5_000).map(|number| (map.put(&0, &number), map.get(&0))).collect();
        for (number, (write, read)) in (0_u32..).zip(calls) {
            assert_eq!(write.await?, number.checked_sub(1));
            assert!(read.await? >= Some(number), "a read misses an earlier write");
        }
        Ok(())
    });
}

#[test]
fn a_burst_waits_for_the_limits_of_the_server() {
    simulate(&[], 1, |world| {
        world.cluster_with(1, |server| {
            server.limit(Limit::BytesInFlight, 50_000).limit(Limit::LogRate, 200_000)
        });
        world.complete("alice", MINUTE, async |process| {
            let map = process.atomix().await?.map::<u8, String>("/map").await?;
            let text = "x".repeat(20_000);
            for write in Vec::from_iter((0..30).map(|key| map.put(&key, &text))) {
                write.await?;
            }
            Ok(())
        });
    });
}

#[test]
fn beyond_the_limit_a_call_is_not_done_but_a_release_waits() {
    calm(async |process| {
        let atomix = process.client().waiting_bytes(10_000).connect(process.servers()).await?;
        let count = atomix.long("/count").await?;
        let lock = atomix.lock("/lock").await?;
        let guard = lock.lock().await?;
        let calls = Vec::from_iter((0..1_200).map(|_| count.increment_and_get()));
        guard.unlock().await?;
        let mut done = 0;
        for call in calls {
            match call.await {
                Ok(_) => done += 1,
                Err(error) => {
                    assert!(error.is_not_done() && error.to_string().contains("waiting_bytes"), "{error}")
                }
            }
        }
        assert!((1_025..1_100).contains(&done), "{done} calls were done");
        assert_eq!(count.get().await?, done);
        Ok(())
    });
}

#[test]
fn reads_that_their_callers_gave_up_make_room() {
    calm(async |process| {
        let atomix = process.client().waiting_bytes(10_000).connect(process.servers()).await?;
        let count = atomix.long("/count").await?;
        for _ in 0..5_000 {
            drop(count.get());
        }
        count.get().await?;
        Ok(())
    });
}

// Rule: S15
#[test]
fn a_batch_of_large_results_closes_no_connection() {
    calm(async |process| {
        let atomix = process.atomix().await?;
        let map = atomix.map::<u8, String>("/map").await?;
        let text = "x".repeat(900_000);
        for write in Vec::from_iter((0..90).map(|key| map.put(&key, &text))) {
            write.await?;
        }
        let states = atomix.states();
        for read in Vec::from_iter((0..90).map(|key| map.get(&key))) {
            assert_eq!(read.await?.map(|text| text.len()), Some(900_000));
        }
        for removal in Vec::from_iter((0..90).map(|key| map.remove(&key))) {
            assert_eq!(removal.await?.map(|text| text.len()), Some(900_000));
        }
        assert!(!states.has_changed()?, "the client has lost its connection");
        Ok(())
    });
}

// Rule: S14
#[test]
fn calls_wait_for_the_next_session_in_their_order() {
    with_outage(6 * SECOND, AtomixBuilder::wait_for_recovery, async |atomix| {
        let (one, other) = (atomix.map::<u8, u32>("/map").await?, atomix.map::<u8, u32>("/map").await?);
        let lock = atomix.lock("/lock").await?;
        one.put(&0, &0).await?;
        cut_off(&atomix).await?;
        let first = other.put(&0, &1);
        let locking = started(lock.lock());
        drop(one.put(&0, &2));
        recovering(&atomix).await?;
        drop(other.put(&0, &3));
        let last = one.put(&0, &4);
        let read = other.get(&0);
        assert_eq!((last.await?, read.await?, first.await?), (Some(3), Some(4), Some(0)));
        Ok(locking.await?.unlock().await?)
    });
}

#[test]
fn a_call_waits_for_the_next_session_only_within_its_time_limit() {
    simulate(&[], 2, |world| {
        world.cluster(1);
        world.complete("alice", MINUTE, async move |process| {
            let builder = process.client().wait_for_recovery().operation_timeout(3 * SECOND);
            let atomix = builder.connect(process.servers()).await?;
            let map = atomix.map::<u8, u32>("/map").await?;
            // A recovery that never completes.
            let client = atomix.session().await?.client().expect("it recovers");
            let _recovery = client.follow(client.current());
            let begun = Instant::now();
            let write = map.put(&0, &1);
            assert_eq!(write.await, Err(not_done(NotDone::Recovering)));
            assert_eq!(begun.elapsed().as_secs(), 3, "in simulated time");
            Ok(())
        });
    });
}

#[test]
fn a_short_time_limit_ends_a_call_before_the_next_keep_alive() {
    const LIMIT: Duration = Duration::from_millis(50);
    with_outage(
        SECOND,
        |builder| builder.operation_timeout(LIMIT),
        async |atomix| {
            let map = atomix.map::<u8, u32>("/map").await?;
            sleep(2 * SECOND).await;
            for _ in 0..3 {
                let begun = Instant::now();
                assert!(map.get(&0).await.is_err());
                assert!(begun.elapsed() < 2 * LIMIT, "{:?} of simulated time", begun.elapsed());
            }
            Ok(())
        },
    );
}

#[test]
fn a_write_that_is_sent_again_counts_as_a_retry() {
    with_outage(
        20 * SECOND,
        |builder| builder.session_timeout(MINUTE / 2),
        async |atomix| {
            let number = atomix.long("/number").await?;
            sleep(2 * SECOND).await;
            let before = atomix.retries();
            assert_eq!(number.increment_and_get().await?, 1);
            assert_eq!(atomix.retries(), before + 1);
            Ok(())
        },
    );
}

// Rule: S14
#[test]
fn a_write_under_a_lost_lock_does_not_wait_for_the_next_session() {
    with_outage(6 * SECOND, AtomixBuilder::wait_for_recovery, async |atomix| {
        let map = atomix.map::<u8, u32>("/map").await?;
        map.put(&0, &0).await?;
        let guard = atomix.lock("/lock").await?.lock().await?;
        cut_off(&atomix).await?;
        let protected = map.put(&0, &1);
        drop(guard);
        assert!(protected.await.is_err_and(|error| error.is_not_done()));
        assert_eq!(map.get(&0).await?, Some(0));
        Ok(())
    });
}

#[test]
fn errors_name_the_guard_that_holds_up_a_recovery() {
    with_outage(4 * SECOND, AtomixBuilder::recover, names_its_guard);
}

#[test]
fn calls_do_not_wait_long_for_a_guard() {
    with_outage(4 * SECOND, AtomixBuilder::wait_for_recovery, names_its_guard);
}

async fn names_its_guard(atomix: Atomix) -> Result {
    let map = atomix.map::<u8, u32>("/map").await?;
    let downloads = atomix.semaphore("/downloads", 9).await?;
    let permit = downloads.acquire(1).await?;
    let line = line!() - 1;
    recovering(&atomix).await?;
    let name = format!("\"/downloads\", acquired at {}:{line}", file!());
    let read = timeout(2 * SECOND, map.get(&0)).await?.expect_err("a guard is held");
    assert_eq!(read, not_done(NotDone::SessionEnded));
    assert!(read.to_string().contains(&name), "{read}");
    let opening = atomix.lock("/lock").await.expect_err("a guard is held");
    assert!(opening.to_string().contains(&name), "{opening}");
    drop(permit);
    atomix.lock("/lock").await?;
    assert!(!read.to_string().contains("guard"), "{read}");
    Ok(())
}

#[test]
fn a_client_can_recover_despite_guards_and_fencing_still_holds() {
    let set = |builder: AtomixBuilder| builder.recover_despite_guards().wait_for_recovery();
    with_outage(4 * SECOND, set, async |atomix| {
        let map = atomix.map::<u8, u32>("/map").await?;
        let guard = atomix.lock("/lock").await?.lock().await?;
        let fenced = map.fenced(&guard);
        recovering(&atomix).await?;
        assert_eq!(map.put(&0, &1).await?, None);
        assert!(guard.valid_for().is_zero());
        assert!(fenced.put(&0, &2).await.is_err_and(|error| error.is_not_done()));
        Ok(())
    });
}

#[test]
fn dropped_writes_that_wait_for_their_turn_go_on_in_the_next_session() {
    with_outage(6 * SECOND, AtomixBuilder::wait_for_recovery, async |atomix| {
        let count = atomix.long("/count").await?;
        let text = "x".repeat(1_000_000);
        let map = atomix.map::<u8, String>("/map").await?;
        // The outage has begun, but the client does not know that yet. These writes fill the bytes in flight.
        sleep(2 * SECOND).await;
        (0..5).for_each(|key| drop(map.put(&key, &text)));
        (0..3).for_each(|_| drop(count.increment_and_get()));
        assert_eq!(count.increment_and_get().await?, 4);
        Ok(())
    });
}

#[test]
fn the_wait_for_a_latch_goes_on_in_the_next_session() {
    with_outage(4 * SECOND, AtomixBuilder::wait_for_recovery, async |atomix| {
        let latch = atomix.latch("/ready", 1).await?;
        let count_down = async {
            recovering(&atomix).await?;
            Ok(latch.count_down(1).await?)
        };
        let (opened, left): (_, Result<_>) = tokio::join!(latch.wait(), count_down);
        assert_eq!((opened?, left?), ((), 0));
        Ok(())
    });
}

#[test]
fn a_worker_outlives_a_handler_that_panics_when_it_is_dropped() {
    struct Bomb;
    impl Drop for Bomb {
        fn drop(&mut self) {
            panic!("a destructor has a bug");
        }
    }
    with_outage(4 * SECOND, AtomixBuilder::recover, async |atomix| {
        let tasks = atomix.task_queue::<u8>("/tasks", atomix::QueueSettings::default()).await?;
        tasks.submit(&1).await?;
        let again = tokio::sync::Notify::new();
        let mut attempts = 0;
        let work = tasks.work(async |_| {
            attempts += 1;
            let _bomb = (attempts == 1).then(|| Bomb);
            if attempts > 1 {
                again.notify_one();
            }
            pending::<std::result::Result<(), ()>>().await
        });
        tokio::select! {
            ended = work => panic!("the worker has ended: {ended:?}"),
            () = again.notified() => Ok(()),
        }
    });
}
