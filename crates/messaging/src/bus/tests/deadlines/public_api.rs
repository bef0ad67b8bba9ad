//! Tests timeouts through the public API, which adds the driver's timer, the producer's buffer and the inbox.

use tokio::time::{Instant, sleep, timeout};

use crate::bus::BusError;
use crate::bus::tests::sender::{HOUR, NAME, SECOND};
use crate::bus::tests::{World, answer};

// Rule: L10
#[tokio::test(start_paused = true)]
async fn a_timeout_frees_the_buffer_and_only_unknown_and_one_way_requests_are_handled_later() {
    // Each row says whether the queue is full, the error if the request is awaited, and whether the consumer
    // eventually receives the request as an abandoned one, as a normal one, or not at all.
    for (is_full, error, is_abandoned) in [
        (false, Some(BusError::TimedOut), Some(true)),
        (false, None, Some(false)),
        (true, Some(BusError::Busy), None),
        (true, None, Some(false)),
    ] {
        let row = format!("full: {is_full}, error: {error:?}");
        let world = World::new();
        let (one, two) = (world.open("one").await, world.open("two").await);
        let mut consumer = one.consumer::<String, String>(NAME).await.unwrap();
        let producer = two.producer(NAME).with_timeout(HOUR);
        let fillers = if is_full { 4 } else { 0 };
        (0..fillers).for_each(|_| drop(producer.send::<_, String>(&"x".repeat(1 << 20))));
        sleep(SECOND).await;

        let started = Instant::now();
        let call = producer.clone().with_timeout(SECOND).send::<_, String>("late");
        if let Some(error) = error {
            assert_eq!((call.await, started.elapsed()), (Err(error), SECOND), "{row}");
        } else {
            drop(call);
        }
        sleep(25 * SECOND).await;
        for _ in 0..fillers {
            consumer.next().await.unwrap().reply(&String::new()).unwrap();
        }
        let late = timeout(SECOND, consumer.next()).await.ok().map(Result::unwrap);
        assert_eq!(late.as_ref().map(|request| request.is_abandoned()), is_abandoned, "{row}");

        // A request only fits into a one-byte buffer if it is the only unfinished one.
        sleep(10 * SECOND).await;
        let next = producer.with_buffer(1).with_timeout(SECOND).send::<_, String>("next");
        assert_eq!(next.await, Err(BusError::TimedOut), "{row}: the buffer is still in use");
    }
}

// Rule: L10
#[tokio::test(start_paused = true)]
async fn a_one_way_request_that_its_sender_has_forgotten_is_not_recalled() {
    for is_own in [false, true] {
        let world = World::new();
        let (one, two) = (world.open("one").await, world.open("two").await);
        let mut consumer = one.consumer::<String, String>(NAME).await.unwrap();
        let producer = if is_own { &one } else { &two }.producer(NAME);
        drop(producer.clone().with_timeout(SECOND).send::<_, String>("one-way"));
        sleep(2 * SECOND).await;
        let awaited = producer.send::<_, String>("awaited");
        sleep(SECOND).await;
        // The sender recalls one request from the stalled consumer as soon as there is another consumer.
        answer(&two, "two").await;
        sleep(SECOND).await;
        let request = timeout(SECOND, consumer.next()).await.ok().map(Result::unwrap);
        let message = request.as_ref().map(|request| request.message().as_str());
        assert_eq!(message, Some("one-way"), "own consumer: {is_own}: the one-way request was lost");
        assert_eq!(awaited.await, Ok("awaited from two".into()), "own consumer: {is_own}");
    }
}
