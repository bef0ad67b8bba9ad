//! Tests of current clients together with legacy clients, which support only the first four frame types.

use std::collections::VecDeque;

use atomix_resource::encoding::Encoder;
use atomix_resource::{Bytes, Handle, Sharing, View};
use atomix_transport::Connection;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::*;
use crate::bus::handle::frame::{Body, End, Frame, VERSION};
use crate::bus::handle::limits::{QUEUE_BYTES, QUEUE_BYTES_PER_CALLER};
use crate::legacy::LEGACY_QUEUE;

const MS: Duration = Duration::from_millis(1);

async fn handle(world: &World) -> Handle<Bus> {
    Handle::open(&world.loopback.session(), "bus", &(), Sharing::Own).await.unwrap()
}

/// Starts a legacy consumer of `greet` with one connection. Each millisecond it answers so many requests with
/// their arrival's number.
async fn legacy_consumer(world: &World, pace: usize) -> Handle<Bus> {
    let mut listener = world.network.listen("legacy").await.unwrap();
    tokio::spawn(async move {
        let Connection { mut sender, mut receiver, .. } = listener.accept().await.unwrap();
        let mut frames = Vec::new();
        let mut replies = Vec::new();
        let mut queue = VecDeque::new();
        let mut answered = 0u32;
        while timeout(MS, receiver.receive(&mut frames)).await.is_ok_and(Result::unwrap) || frames.is_empty()
        {
            for frame in frames.drain(..) {
                match Frame::decode(&frame) {
                    Some(Frame::Hello { version: VERSION, .. }) => replies.push(Frame::Welcome.encode()),
                    Some(Frame::Request { number, .. }) if queue.len() < LEGACY_QUEUE => {
                        queue.push_back(number)
                    }
                    Some(Frame::Request { number, .. }) => {
                        replies.push(Frame::Reply { number, end: End::Busy }.encode());
                    }
                    // The connection ends.
                    _ => return,
                }
            }
            for number in queue.drain(..pace.min(queue.len())) {
                let answer = Encoder::new(64).value(&answered.to_string()).unwrap();
                replies.push(Frame::Reply { number, end: End::Answered(Body(&answer)) }.encode());
                answered += 1;
            }
            sender.send(&mut replies).await.unwrap();
            sleep(MS).await;
        }
    });
    let handle = handle(world).await;
    let place = Place { address: "legacy".into(), identity: 7, names: BTreeSet::from(["greet".into()]) };
    handle.command(&Show { place }).await.unwrap();
    handle
}

#[tokio::test(start_paused = true)]
async fn a_legacy_consumer_gets_a_burst_in_order_and_no_new_frame() {
    let world = World::new();
    let _place = legacy_consumer(&world, 10).await;
    let bus = world.open("one").await;
    let producer = bus.producer("greet");
    let calls: Vec<_> = (0..3_000).map(|_| producer.send::<_, String>("hello")).collect();
    drop(producer.send::<_, String>("one-way"));
    for (number, call) in calls.into_iter().enumerate() {
        assert_eq!(call.await, Ok(number.to_string()));
    }
    assert!(timeout(Duration::ZERO, producer.send::<_, String>("abandoned")).await.is_err());
    assert_eq!(greet(&bus).await, Ok("3002".into()));
}

#[tokio::test(start_paused = true)]
async fn a_stuck_legacy_consumer_takes_one_request_with_it() {
    let world = World::new();
    let _place = legacy_consumer(&world, 0).await;
    let one = world.open("one").await;
    let two = world.open("two").await;
    answer(&one, "one").await;
    let producer = two.producer("greet").with_timeout(500 * MS);
    let calls: JoinSet<_> = (0..3_000).map(|_| producer.send::<_, String>("hello")).collect();
    let errors: Vec<_> = calls.join_all().await.into_iter().filter_map(Result::err).collect();
    assert_eq!(errors, [BusError::TimedOut]);
}

#[tokio::test(start_paused = true)]
async fn a_legacy_producer_fills_the_queue_up_to_its_limit_and_its_requests_outlast_it() {
    let world = World::new();
    let one = world.open("one").await;
    let mut consumer = one.consumer::<String, String>("greet").await.unwrap();
    let places = View::new(handle(&world).await).await.unwrap().values();
    let to = places.values().next().unwrap().identity;
    let Connection { mut sender, mut receiver, .. } = world.network.connect("one").await.unwrap();
    let message = Encoder::new(2 << 20).value(&"x".repeat((2 << 20) - 300)).unwrap();
    let queued = ((QUEUE_BYTES + QUEUE_BYTES_PER_CALLER) / (2 << 20)) as u64;
    let request = |number| Frame::Request { number, name: "greet", message: Body(&message) }.encode();
    let hello = Frame::Hello { version: VERSION, to }.encode();
    sender.send(&mut [hello].into_iter().chain((1..=queued + 1).map(request)).collect()).await.unwrap();
    let mut frames: Vec<Bytes> = Vec::new();
    while timeout(1_000 * MS, receiver.receive(&mut frames)).await.is_ok() {}
    // A legacy client ignores a reply to a request that it does not know.
    let replies =
        [(0, End::NoConsumer), (queued + 1, End::Busy)].map(|(number, end)| Frame::Reply { number, end });
    assert!(frames.iter().filter_map(Frame::decode).eq([Frame::Welcome].into_iter().chain(replies)));

    drop((sender, receiver));
    sleep(1_000 * MS).await;
    for _ in 0..queued {
        assert!(!consumer.next().await.unwrap().is_abandoned());
    }
}
