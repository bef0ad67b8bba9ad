//! Tests the message bus with stuck consumers, callers that give up, bursts of requests and multiple handles.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use atomix::messaging::bus::{Consumer, Producer};
use atomix::{Atomix, BusError, Cluster, DistributedMessageBus, Error};
use atomix_sim::{Fault, Result, Simulation};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// The messages that a consumer has taken.
type Seen = Arc<Mutex<Vec<u32>>>;

async fn open(cluster: &Cluster, name: &str) -> Result<(Atomix, DistributedMessageBus)> {
    let client = cluster.client().await?;
    let bus = client.bus("/bus").await?;
    bus.open(&format!("{name}:9000")).await?;
    Ok((client, bus))
}

/// Returns a cluster with two consumers of one name, and a producer.
async fn two_consumers() -> Result<(Cluster, [Consumer<u32, u32>; 2], Producer)> {
    let cluster = atomix_sim::cluster(1).await?;
    let one = open(&cluster, "one").await?.1.consumer("price").await?;
    let other = open(&cluster, "other").await?.1.consumer("price").await?;
    let producer = open(&cluster, "caller").await?.1.producer("price").with_timeout(500 * MS);
    Ok((cluster, [one, other], producer))
}

/// Answers one request after the other, each after `work`.
fn serve(mut consumer: Consumer<u32, u32>, work: Duration) -> Seen {
    let seen = Seen::default();
    let taken = seen.clone();
    tokio::spawn(async move {
        while let Ok(request) = consumer.next().await {
            let number = *request.message();
            taken.lock().expect("the bus works").push(number);
            if !work.is_zero() {
                sleep(work).await;
            }
            request.reply(&number).expect("the bus works");
        }
    });
    seen
}

/// Sends requests at once. Returns how many have failed.
async fn failures(producer: &Producer, requests: u32) -> usize {
    let calls: JoinSet<_> = (0..requests).map(|number| producer.send::<_, u32>(&number)).collect();
    calls.join_all().await.iter().filter(|answer| answer.is_err()).count()
}

#[tokio::test]
async fn a_stuck_consumer_gets_no_share_until_it_works_again() -> Result {
    let (_cluster, [stuck, idle], producer) = two_consumers().await?;
    serve(idle, Duration::ZERO);
    for _ in 0..6 {
        assert_eq!(failures(&producer, 500).await, 0);
        sleep(200 * MS).await;
    }
    let seen = serve(stuck, Duration::ZERO);
    sleep(10 * MS).await;
    for _ in 0..20 {
        assert_eq!(failures(&producer, 1).await, 0);
    }
    assert_eq!(seen.lock().unwrap().len(), 10);
    Ok(())
}

#[tokio::test]
async fn a_handler_that_hangs_or_panics_takes_no_other_request_with_it() -> Result {
    for panics in [false, true] {
        let (_cluster, [mut broken, idle], producer) = two_consumers().await?;
        serve(idle, Duration::ZERO);
        tokio::spawn(async move {
            for _ in 0..100 {
                broken.next().await.unwrap().reply(&0).unwrap();
            }
            let _request = broken.next().await;
            assert!(!panics, "a bug of the handler");
            pending::<()>().await;
        });
        assert_eq!(failures(&producer, 2_000).await, 1);
        assert_eq!(failures(&producer, 500).await, 0);
    }
    Ok(())
}

#[tokio::test]
async fn a_consumer_that_takes_all_requests_and_answers_none_gets_few() -> Result {
    for keeps_them in [false, true] {
        let (_cluster, [mut broken, idle], producer) = two_consumers().await?;
        serve(idle, MS);
        tokio::spawn(async move {
            let mut kept = Vec::new();
            while let Ok(request) = broken.next().await {
                kept.extend(keeps_them.then_some(request));
            }
        });
        let mut failed = 0;
        for _ in 0..20 {
            failed += failures(&producer, 100).await;
        }
        assert!(failed <= 3, "{failed} of 2,000 requests have failed");
    }
    Ok(())
}

#[tokio::test]
async fn a_stuck_consumer_holds_up_no_other_one_of_its_client() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (_, bus) = open(&cluster, "one").await?;
    let mut stuck = bus.consumer::<u32, u32>("price").await?;
    assert!(timeout(MS, stuck.next()).await.is_err());
    let (one, other) = (bus.consumer("price"), bus.consumer("price"));
    let seen = [serve(one.await?, Duration::ZERO), serve(other.await?, Duration::ZERO)];
    for _ in 0..10 {
        assert_eq!(failures(&bus.producer("price"), 1).await, 0);
    }
    assert_eq!(seen.map(|seen| seen.lock().unwrap().len()), [5, 5], "the others take turns");
    assert_eq!(failures(&bus.producer("price"), 3_000).await, 0);
    Ok(())
}

#[test]
fn a_paused_process_takes_few_requests_with_it() {
    Simulation::seeds(test_sizes::seeds(0..2)).check(|world| {
        world.cluster(1);
        world.processes(["one", "other"], async |process| {
            let bus = process.atomix().await?.bus("/bus").await?;
            bus.open(&format!("{}:9000", process.name())).await?;
            serve(bus.consumer("price").await?, Duration::ZERO);
            pending().await
        });
        world.run_for(3 * SECOND);
        let failed = Arc::new(Mutex::new(Vec::new()));
        let counts = failed.clone();
        world.processes(["caller"], async move |process| {
            let bus = process.atomix().await?.bus("/bus").await?;
            bus.open("caller:9000").await?;
            loop {
                let failed = failures(&bus.producer("price").with_timeout(500 * MS), 100).await;
                counts.lock().unwrap().push(failed);
                sleep(200 * MS).await;
            }
        });
        world.run_for(SECOND);
        world.inject("one", Fault::Pause, 3 * SECOND);
        world.run_for(4 * SECOND);
        let failed = failed.lock().unwrap();
        assert!(failed.len() > 10 && failed.iter().sum::<usize>() <= 10, "failures by round: {failed:?}");
    });
}

#[tokio::test]
async fn requests_that_no_caller_waits_for_give_way() -> Result {
    for ending in ["dropped", "timed out", "caller gone"] {
        let cluster = atomix_sim::cluster(1).await?;
        let (_, bus) = open(&cluster, "one").await?;
        let seen = serve(bus.consumer("price").await?, SECOND);
        let (client, caller) = open(&cluster, "caller").await?;
        let limit = if ending == "timed out" { 30 * MS } else { Duration::MAX };
        let producer = caller.producer("price").with_timeout(limit);
        let mut calls: JoinSet<_> = (0..2_000).map(|number| producer.send::<_, u32>(&number)).collect();
        sleep(50 * MS).await;
        match ending {
            "dropped" => calls.abort_all(),
            "caller gone" => client.close().await?,
            _ => {}
        }
        sleep(50 * MS).await;
        let wanted = if ending == "caller gone" { &bus } else { &caller };
        assert_eq!(
            wanted.producer("price").with_timeout(3 * SECOND).send(&9_999).await,
            Ok(9_999),
            "{ending}"
        );
        sleep(5 * SECOND).await;
        assert_eq!(
            *seen.lock().unwrap(),
            [0, 9_999],
            "{ending}: no request follows one that has overtaken it"
        );
    }
    Ok(())
}

#[tokio::test]
async fn a_handler_learns_that_its_caller_has_given_up() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let mut consumer = open(&cluster, "one").await?.1.consumer::<u32, u32>("price").await?;
    let (client, caller) = open(&cluster, "caller").await?;
    drop(caller.producer("price").send::<_, u32>(&0));
    let call = tokio::spawn(caller.producer("price").send::<_, u32>(&1));
    let (one_way, awaited) = (consumer.next().await?, consumer.next().await?);
    assert!(timeout(SECOND, awaited.abandoned()).await.is_err());
    call.abort();
    timeout(SECOND, awaited.abandoned()).await?;
    assert!(timeout(MS, caller.producer("price").send::<_, u32>(&2)).await.is_err());
    client.close().await?;
    sleep(SECOND).await;
    assert!(!one_way.is_abandoned());
    assert!(timeout(SECOND, consumer.next()).await??.is_abandoned(), "an idle consumer still gets it");
    Ok(())
}

#[tokio::test]
async fn one_way_requests_take_effect_in_order_after_their_time_and_their_client() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (_, bus) = open(&cluster, "one").await?;
    let seen = serve(bus.consumer("price").await?, 20 * MS);
    let (client, caller) = open(&cluster, "caller").await?;
    let producer = caller.producer("price").with_timeout(SECOND);
    (0..100).for_each(|number| drop(producer.send::<_, u32>(&number)));
    assert_eq!(caller.producer("price").send(&100).await, Ok(100));
    (101..200).for_each(|number| drop(producer.send::<_, u32>(&number)));
    client.close().await?;
    sleep(100 * MS).await;
    assert_eq!(bus.producer("price").with_timeout(100 * MS).send(&999).await, Ok(999), "clients take turns");
    sleep(5 * SECOND).await;
    assert!(seen.lock().unwrap().iter().copied().filter(|number| *number != 999).eq(0..200));
    Ok(())
}

#[tokio::test]
async fn closing_reports_one_way_requests_that_were_rejected() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (client, caller) = open(&cluster, "caller").await?;
    let producer = caller.producer("nobody");
    // The application already knows about the failure of a request that it awaited.
    assert!(producer.send::<_, ()>(&0).await.is_err());
    drop(producer.send::<_, ()>(&1));
    drop(producer.send::<_, ()>(&"x".repeat(3 << 20)));
    let dropped_late = producer.send::<_, ()>(&2);
    sleep(SECOND).await;
    drop(dropped_late);
    let closed = client.close().await;
    assert!(matches!(closed, Err(Error::MessagesLost(3))), "{closed:?}");
    Ok(())
}

#[tokio::test]
async fn a_one_way_request_is_not_lost_just_because_its_handler_is_slow() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let seen = serve(open(&cluster, "one").await?.1.consumer("price").await?, 60 * SECOND);
    let (client, caller) = open(&cluster, "caller").await?;
    drop(caller.producer("price").send::<_, u32>(&1));
    sleep(20 * SECOND).await;
    client.close().await?;
    assert_eq!(*seen.lock().unwrap(), [1]);
    Ok(())
}

#[test]
fn closing_reports_one_way_requests_to_a_consumer_that_is_cut_off() {
    atomix_programs::simulate(&[], 1, |world| {
        world.cluster(1);
        world.processes(["shop"], async |process| {
            let bus = process.atomix().await?.bus("/bus").await?;
            bus.open("shop:9000").await?;
            serve(bus.consumer("price").await?, Duration::ZERO);
            pending().await
        });
        world.run_for(3 * SECOND);
        let closed = Arc::new(Mutex::new(None));
        let shared = closed.clone();
        world.processes(["job"], async move |process| {
            let atomix = process.atomix().await?;
            let bus = atomix.bus("/bus").await?;
            bus.open("job:9000").await?;
            bus.producer("price").send::<_, u32>(&0).await?;
            sleep(3 * SECOND).await;
            (1..4).for_each(|number| drop(bus.producer("price").send::<_, u32>(&number)));
            // Unlike those requests, this one times out before the client closes.
            drop(bus.producer("price").with_timeout(SECOND).send::<_, u32>(&4));
            sleep(2 * SECOND).await;
            let result = atomix.close().await;
            *shared.lock().expect("no panic") = Some(result);
            pending().await
        });
        world.run_for(2 * SECOND);
        world.inject("shop", Fault::Isolate, 60 * SECOND);
        world.run_for(30 * SECOND);
        let closed = closed.lock().expect("no panic").take();
        assert!(matches!(closed, Some(Err(Error::MessagesLost(4)))), "{closed:?}");
    });
}

#[tokio::test]
async fn a_burst_waits_and_keeps_its_order() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (_, bus) = open(&cluster, "one").await?;
    let seen = serve(bus.consumer("price").await?, Duration::ZERO);
    for caller in [open(&cluster, "caller").await?.1, bus] {
        assert_eq!(failures(&caller.producer("price"), 5_000).await, 0);
        assert!(seen.lock().unwrap().drain(..).eq(0..5_000));
    }
    Ok(())
}

#[tokio::test]
async fn the_largest_messages_wait_for_a_slow_consumer_up_to_a_limit_in_bytes() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let mut consumer = open(&cluster, "one").await?.1.consumer::<(u32, String), String>("echo").await?;
    let producer = open(&cluster, "caller").await?.1.producer("echo").with_buffer(81 << 20);
    let large = "x".repeat((2 << 20) - 16);
    let mut calls: Vec<_> =
        (0..41).map(|number| producer.send::<_, String>(&(number, large.clone()))).collect();
    assert_eq!(calls.pop().unwrap().await, Err(BusError::Busy));
    sleep(2 * SECOND).await;
    // The consumer answers only when it has all requests.
    let mut requests = Vec::new();
    for number in 0..40 {
        requests.push(timeout(SECOND, consumer.next()).await??);
        assert_eq!(requests[number as usize].message().0, number);
    }
    requests.into_iter().try_for_each(|request| request.reply(&large))?;
    for call in calls {
        assert!(call.await? == large);
    }
    Ok(())
}

#[tokio::test]
async fn large_answers_end_no_connection() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let mut consumer = open(&cluster, "one").await?.1.consumer::<u32, String>("report").await?;
    let producer = open(&cluster, "caller").await?.1.producer("report");
    tokio::spawn(async move {
        let large = "x".repeat((2 << 20) - 16);
        while let Ok(request) = consumer.next().await {
            request.reply(&large).unwrap();
        }
    });
    let calls = (0..140).map(|number| producer.send::<u32, String>(&number));
    let lengths: JoinSet<_> = calls.map(|call| async { call.await.map(|answer| answer.len()) }).collect();
    assert_eq!(lengths.join_all().await, vec![Ok((2 << 20) - 16); 140]);
    Ok(())
}

#[tokio::test]
async fn two_handles_of_a_bus_agree() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let client = cluster.client().await?;
    let (early, first) = (client.bus("/bus").await?, client.bus("/bus").await?);
    first.open("one:9000").await?;
    let late = client.bus("/bus").await?;
    let mut consumer = early.consumer::<u32, u32>("price").await?;
    assert_eq!(late.open("one:9000").await?, "one:9000");
    drop(first);
    let call = tokio::spawn(late.producer("price").send::<_, u32>(&1));
    consumer.next().await?.reply(&2)?;
    assert_eq!(call.await?, Ok(2));

    drop((early, late, consumer));
    sleep(SECOND).await;
    let fresh = client.bus("/bus").await?;
    assert_eq!(fresh.producer("price").send::<_, u32>(&1).await, Err(BusError::NotOpen));
    assert_eq!(fresh.open("one:9000").await?, "one:9000");
    Ok(())
}

#[tokio::test]
async fn cancelled_openings_and_registrations_leave_nothing() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (_, observer) = open(&cluster, "observer").await?;
    let bus = cluster.client().await?.bus("/bus").await?;
    for polls in 1.. {
        if poll_times(polls, bus.open("one:9000")).await.transpose()?.is_some() {
            break;
        }
    }
    for polls in 0.. {
        let is_complete = poll_times(polls, bus.consumer::<u32, u32>("price")).await.is_some();
        sleep(SECOND).await;
        let answer = observer.producer("price").send::<_, u32>(&1).await;
        assert_eq!(answer, Err(BusError::NoConsumer("price".into())));
        if is_complete {
            break;
        }
    }
    Ok(())
}

/// Drops a future at its wake after this many polls.
async fn poll_times<T>(mut polls: u32, future: impl Future<Output = T>) -> Option<T> {
    let mut future = std::pin::pin!(future);
    std::future::poll_fn(|cx| match polls.checked_sub(1) {
        Some(left) => {
            polls = left;
            future.as_mut().poll(cx).map(Some)
        }
        None => std::task::Poll::Ready(None),
    })
    .await
}

#[test]
fn a_consumer_that_is_added_between_two_sessions_is_known_to_its_own_client() {
    Simulation::seeds(test_sizes::seeds(0..3)).must_reach(["answered"]).check(|world| {
        world.cluster(1);
        world.processes(["one"], async |process| {
            let client = process.client().wait_for_recovery().connect(process.servers()).await?;
            let bus = client.bus("/bus").await?;
            bus.open("one:9000").await?;
            let mut states = client.session().await?.client().ok_or("it recovers")?.current().states();
            states.wait_for(|state| state.is_final()).await?;
            serve(bus.consumer("price").await.unwrap(), Duration::ZERO);
            assert_eq!(bus.producer("price").send(&7).await, Ok(7));
            atomix_sim::mark("answered");
            pending().await
        });
        world.run_for(3 * SECOND);
        world.end_session("one");
        world.run_for(10 * SECOND);
    });
}

#[test]
fn clients_dial_the_advertised_address_also_after_a_recovery() {
    atomix_programs::simulate(&[], 3, |world| {
        world.coarse_timers();
        world.cluster(1);
        world.processes(["shop"], async |process| {
            let atomix = process.atomix().await?;
            for (name, listen, advertise) in [
                ("fixed", "0.0.0.0:9000", "shop:9000"),
                ("chosen", "0.0.0.0:0", "shop:0"),
                ("wrong", "shop:9001", "shop:9002"),
            ] {
                let bus = atomix.bus("/bus").await?;
                for unusable in ["0.0.0.0:9000", "[::]:0", ""] {
                    let refused = bus.open_advertising(listen, unusable).await;
                    assert!(matches!(refused, Err(BusError::CannotListen(_))), "{unusable}: {refused:?}");
                }
                let address = bus.open_advertising(listen, advertise).await?;
                assert_eq!(address == advertise, name != "chosen", "{address}");
                assert_eq!(bus.open_advertising(listen, advertise).await, Err(BusError::IsOpen(address)));
                serve(bus.consumer(name).await?, Duration::ZERO);
            }
            pending().await
        });
        for caller in ["before", "after"] {
            world.run_for(10 * SECOND);
            world.complete(caller, 30 * SECOND, async move |process| {
                let bus = process.atomix().await?.bus("/bus").await?;
                bus.open(&format!("{caller}:0")).await?;
                let ask = |name| bus.producer(name).with_timeout(SECOND).send::<u32, u32>(&7);
                assert_eq!([ask("fixed").await?, ask("chosen").await?], [7, 7]);
                assert_eq!(ask("wrong").await, Err(BusError::Unreachable("wrong".into())));
                Ok(())
            });
            world.end_session("shop");
        }
    });
}
