//! Tests what closing a client does with the one-way messages that its bus hasn't delivered yet.

use std::time::Duration;

use atomix::messaging::bus::Consumer;
use atomix::{Atomix, BusError, Cluster, DistributedMessageBus};
use atomix_sim::Result;
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

async fn open(cluster: &Cluster, name: &str) -> Result<(Atomix, DistributedMessageBus)> {
    let client = cluster.client().await?;
    let bus = client.bus("/bus").await?;
    bus.open(&format!("{name}:9000")).await?;
    Ok((client, bus))
}

/// Sends more one-way messages than a producer leaves waiting at a consumer.
fn send_backlog(bus: &DistributedMessageBus, within: Duration) {
    let producer = bus.producer("jobs").with_timeout(within);
    (0..8).for_each(|number| drop(producer.send::<(u32, String), ()>(&(number, "x".repeat(1 << 20)))));
}

#[tokio::test]
async fn a_short_job_delivers_its_message() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let mut consumer: Consumer<bool, ()> = open(&cluster, "one").await?.1.consumer("jobs").await?;
    for drops_bus in [false, true] {
        let (client, bus) = open(&cluster, "job").await?;
        drop(bus.producer("jobs").send::<_, ()>(&drops_bus));
        let _bus = (!drops_bus).then_some(bus);
        timeout(SECOND, client.close()).await??;
        let request = timeout(Duration::ZERO, consumer.next()).await??;
        assert_eq!((*request.message(), request.is_abandoned()), (drops_bus, false));
    }
    Ok(())
}

#[tokio::test]
async fn a_message_reaches_a_consumer_of_the_closing_client() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (client, bus) = open(&cluster, "one").await?;
    let mut consumer: Consumer<(u32, String), ()> = bus.consumer("jobs").await?;
    send_backlog(&bus, 10 * SECOND);
    timeout(SECOND, client.close()).await??;
    for number in 0..8 {
        assert_eq!(consumer.next().await?.message().0, number);
    }
    Ok(())
}

#[tokio::test]
async fn a_backlog_delays_closing_but_neither_locks_nor_callers() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (other, others_bus) = open(&cluster, "one").await?;
    let mut consumer: Consumer<(u32, String), ()> = others_bus.consumer("jobs").await?;
    let (client, bus) = open(&cluster, "job").await?;
    let _idle: Consumer<u32, u32> = bus.consumer("idle").await?;
    let call = others_bus.producer("idle").send::<u32, u32>(&0);
    let _guard = client.lock("/lock").await?.lock().await?;
    send_backlog(&bus, 10 * SECOND);
    let closing = tokio::spawn(async move { client.close().await });

    drop(timeout(SECOND, other.lock("/lock").await?.lock()).await??);
    assert_eq!(timeout(SECOND, call).await?, Err(BusError::Disconnected));
    sleep(3 * SECOND).await;
    assert!(!closing.is_finished());
    for number in 0..8 {
        assert_eq!(timeout(SECOND, consumer.next()).await??.message().0, number);
    }
    Ok(timeout(SECOND, closing).await???)
}

#[tokio::test]
async fn a_stuck_consumer_delays_closing_only_until_the_timeout() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let mut stuck: Consumer<(u32, String), ()> = open(&cluster, "one").await?.1.consumer("jobs").await?;
    let (client, bus) = open(&cluster, "job").await?;
    send_backlog(&bus, 9 * SECOND);
    let begun = Instant::now();
    let closed = client.close().await;
    assert!((8 * SECOND..11 * SECOND).contains(&begun.elapsed()), "{:?}", begun.elapsed());
    let mut missing = 8;
    while timeout(SECOND, stuck.next()).await.is_ok() {
        missing -= 1;
    }
    assert!(matches!(closed, Err(atomix::Error::MessagesLost(lost)) if lost == missing), "{closed:?}");
    Ok(())
}

/// A bus's task never finishes if the application no longer drives the runtime on which it opened the bus.
#[tokio::test]
async fn a_task_that_never_finishes_delays_closing_only_briefly() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let client = cluster.client().await?;
    let _delay = client.session().await?.locals().expect("a client has them").delay_closing();
    Ok(timeout(6 * SECOND, client.close()).await??)
}
