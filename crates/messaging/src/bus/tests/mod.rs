//! Tests of bus clients over an in-process network, and of the wire format of the bus's operations.

mod deadlines;
mod places;
mod second_occurrence;
mod sender;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::stream::StreamEnd;
use atomix_resource::{InstanceId, Resource, Sequence, Session, SessionId};
use atomix_testkit::loopback::Loopback;
use atomix_transport::{MemoryNetwork, Transport};
use tokio::time::timeout;

use super::op::*;
use super::*;
use crate::register::loopback;

/// Clients of one cluster, and their network.
struct World {
    loopback: Loopback,
    network: Arc<dyn Transport>,
}

impl World {
    fn new() -> Self {
        let loopback = loopback();
        World { loopback, network: Arc::new(MemoryNetwork::new()) }
    }

    async fn find(&self, session: &Arc<dyn Session>) -> DistributedMessageBus {
        DistributedMessageBus::find(session, "bus", self.network.clone()).await.unwrap()
    }

    async fn open(&self, address: &str) -> DistributedMessageBus {
        let bus = self.find(&self.loopback.session()).await;
        assert_eq!(bus.open(address).await, Ok(address.into()));
        bus
    }
}

/// Answers every request with the message and a name.
async fn answer(bus: &DistributedMessageBus, name: &'static str) {
    let mut consumer = bus.consumer::<String, String>("greet").await.unwrap();
    tokio::spawn(async move {
        while let Ok(request) = consumer.next().await {
            let answer = format!("{} from {name}", request.message());
            request.reply(&answer).unwrap();
        }
    });
}

async fn greet(bus: &DistributedMessageBus) -> Result<String, BusError> {
    timeout(Duration::from_secs(60), bus.producer("greet").send("hello")).await.expect("each request ends")
}

#[tokio::test(start_paused = true)]
async fn the_send_method_returns_the_response_of_the_receiver() {
    let world = World::new();
    let (one, two) = (world.open("one").await, world.open("two").await);
    answer(&one, "one").await;
    assert_eq!(greet(&two).await.unwrap(), "hello from one");
    assert_eq!(greet(&one).await.unwrap(), "hello from one", "it also asks itself");
}

#[tokio::test(start_paused = true)]
async fn all_other_instances_will_be_notified_before_the_open_operation_completes() {
    let world = World::new();
    let watcher = world.loopback.session();
    let watching = world.find(&watcher).await;
    watching.open("watcher").await.unwrap();
    world.loopback.mute(watcher.id());
    let joining = world.find(&world.loopback.session()).await;
    let open = joining.open("new");
    assert!(timeout(Duration::from_secs(1), open).await.is_err(), "a live client does not know yet");
    world.loopback.unmute(watcher.id());
    assert_eq!(joining.open("new").await, Ok("new".into()), "the address is free at once");
}

#[tokio::test(start_paused = true)]
async fn a_consumer_waits_for_the_others_even_if_its_name_is_already_registered() {
    let world = World::new();
    let watcher = world.loopback.session();
    let watching = world.find(&watcher).await;
    watching.open("watcher").await.unwrap();
    let bus = world.open("one").await;
    world.loopback.mute(watcher.id());
    let _first = bus.consumer::<String, String>("greet");
    let mut second = Box::pin(bus.consumer::<String, String>("greet"));
    assert!(timeout(Duration::from_secs(1), &mut second).await.is_err(), "a live client does not know yet");
    world.loopback.unmute(watcher.id());
    drop(second.await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn all_instances_have_been_notified_of_the_new_consumer_registration() {
    let world = World::new();
    let (one, two) = (world.open("one").await, world.open("two").await);
    assert_eq!(greet(&two).await, Err(BusError::NoConsumer("greet".into())));
    for _ in 0..20 {
        let mut consumer = one.consumer::<String, String>("greet").await.unwrap();
        // The other one knows the name, so the request arrives.
        let (answer, request) =
            tokio::join!(greet(&two), async { consumer.next().await.unwrap().reply(&"yes".into()) });
        assert_eq!((answer, request), (Ok("yes".into()), Ok(())));
        drop(consumer);
        assert_eq!(greet(&two).await, Err(BusError::NoConsumer("greet".into())));
    }
}

#[tokio::test(start_paused = true)]
async fn consumers_of_a_name_take_turns() {
    let world = World::new();
    let clients = [world.open("one").await, world.open("two").await, world.open("three").await];
    answer(&clients[0], "one").await;
    answer(&clients[1], "two").await;
    let mut answers = Vec::new();
    for _ in 0..6 {
        answers.push(greet(&clients[2]).await.unwrap());
    }
    let from_one = answers.iter().filter(|answer| answer.ends_with("one")).count();
    assert_eq!(from_one, 3, "{answers:?}");
}

// Rule: L10
#[tokio::test(start_paused = true)]
async fn another_client_is_tried_if_one_is_not_reached() {
    let world = World::new();
    let (one, two, three) = (world.open("one").await, world.open("two").await, world.open("three").await);
    answer(&one, "one").await;
    // A place whose process is gone, and whose session has not ended yet.
    let gone = world.loopback.session();
    let handle = atomix_resource::Handle::<Bus>::open(&gone, "bus", &(), atomix_resource::Sharing::Shared)
        .await
        .unwrap();
    let place = |address: &str| Place {
        address: address.into(),
        identity: 7,
        names: BTreeSet::from(["greet".into()]),
    };
    handle.command(&Show { place: place("gone") }).await.unwrap();
    for _ in 0..4 {
        assert_eq!(greet(&two).await.unwrap(), "hello from one");
    }
    // Another process listens at its address now, and refuses.
    handle.command(&Show { place: place("three") }).await.unwrap();
    for _ in 0..4 {
        assert_eq!(greet(&two).await.unwrap(), "hello from one");
    }
    drop((one, three));
}

#[tokio::test(start_paused = true)]
async fn another_process_at_the_address_of_a_consumer_gets_none_of_its_requests() {
    let world = World::new();
    let caller = world.open("caller").await;
    let elsewhere = DistributedMessageBus::find(&world.loopback.session(), "other", world.network.clone());
    let stranger = elsewhere.await.unwrap();
    stranger.open("reused").await.unwrap();
    answer(&stranger, "stranger").await;
    // The process that had the address before is gone, and its session has not ended yet.
    let gone = world.loopback.session();
    let handle = atomix_resource::Handle::<Bus>::open(&gone, "bus", &(), atomix_resource::Sharing::Shared);
    let handle = handle.await.unwrap();
    let place = Place { address: "reused".into(), identity: 7, names: BTreeSet::from(["greet".into()]) };
    handle.command(&Show { place }).await.unwrap();
    assert!(greet(&caller).await.unwrap_err().is_not_done());
}

#[tokio::test(start_paused = true)]
async fn a_finished_request_frees_its_room_in_the_buffer() {
    let world = World::new();
    let (one, caller) = (world.open("one").await, world.open("caller").await);
    answer(&one, "one").await;
    let producer = caller.producer("greet").with_buffer(1);
    let greet = || producer.send::<_, String>("hello");
    for _ in 0..3 {
        let (first, second) = (greet(), greet());
        assert_eq!((first.await, second.await), (Ok("hello from one".into()), Err(BusError::Busy)));
    }
}

// Rule: L10
#[tokio::test(start_paused = true)]
async fn a_request_without_an_answer_ends_with_the_reason() {
    let world = World::new();
    let (one, two) = (world.open("one").await, world.open("two").await);
    let mut consumer = one.consumer::<String, String>("greet").await.unwrap();
    let producer = two.producer("greet");

    let refused = tokio::select! {
        refused = producer.send::<_, String>(&5) => refused.unwrap_err(),
        request = consumer.next() => panic!("{request:?}"),
    };
    assert!(matches!(refused, BusError::Unreadable(_)) && refused.is_not_done(), "{refused}");
    let (dropped, _) = tokio::join!(greet(&two), async { drop(consumer.next().await) });
    assert_eq!(dropped, Err(BusError::Unanswered));
    let (unreadable, _) = tokio::join!(producer.send::<_, u64>("hello"), async {
        consumer.next().await.unwrap().reply(&"no number".into()).unwrap();
    });
    assert!(matches!(unreadable, Err(BusError::UnreadableAnswer(_))));
    assert!(matches!(producer.send::<_, String>(&"x".repeat(3 << 20)).await, Err(BusError::TooLarge(_))));

    // The consumer takes no requests, so the last one never leaves its producer.
    let quick = producer.clone().with_timeout(Duration::from_secs(1));
    let large = "x".repeat(1 << 20);
    let mut ends: Vec<_> = (0..6).map(|_| tokio::spawn(quick.send::<_, String>(&large))).collect();
    let last = ends.pop().unwrap().await.unwrap();
    assert_eq!(last, Err(BusError::Busy));
    assert_eq!(ends.remove(0).await.unwrap(), Err(BusError::TimedOut));
}

// Rule: L10
#[tokio::test(start_paused = true)]
async fn a_request_in_the_hands_of_a_client_that_ends_may_have_been_handled() {
    let world = World::new();
    let session = world.loopback.session();
    let one = world.find(&session).await;
    let two = world.open("two").await;
    one.open("one").await.unwrap();
    let mut consumer = one.consumer::<String, String>("greet").await.unwrap();
    let waiting = tokio::spawn(two.producer("greet").send::<_, String>("hello"));
    let _request = consumer.next().await.unwrap();
    world.loopback.close(session.id());
    assert_eq!(waiting.await.unwrap(), Err(BusError::Disconnected));
}

#[tokio::test(start_paused = true)]
async fn a_bus_is_opened_once_and_at_a_free_address() {
    let world = World::new();
    let one = world.open("one").await;
    assert_eq!(one.open("two").await, Err(BusError::IsOpen("one".into())));
    let other = world.find(&world.loopback.session()).await;
    assert!(matches!(other.open("one").await, Err(BusError::CannotListen(_))));
    assert_eq!(greet(&other).await, Err(BusError::NotOpen));
    other.open("two").await.unwrap();
    assert_eq!(greet(&other).await, Err(BusError::NoConsumer("greet".into())));
}

#[tokio::test(start_paused = true)]
async fn a_bus_closes_with_its_session_and_goes_on_with_the_next_one() {
    let world = World::new();
    let session = world.loopback.session();
    let one = world.find(&session).await;
    let two = world.open("two").await;
    one.open("one").await.unwrap();
    let mut consumer = one.consumer::<String, String>("greet").await.unwrap();
    world.loopback.close(session.id());
    assert_eq!(consumer.next().await.unwrap_err(), StreamEnd::Ended);
    assert_eq!(greet(&one).await, Err(BusError::NotOpen));
    assert_eq!(greet(&two).await, Err(BusError::NoConsumer("greet".into())));

    let client = world.loopback.recovering();
    let three = world.find(&(client.clone() as Arc<dyn Session>)).await;
    three.open("three").await.unwrap();
    answer(&three, "three").await;
    world.loopback.expire(client.id());
    world.loopback.settle();
    assert_eq!(greet(&two).await, Err(BusError::NoConsumer("greet".into())));
    world.loopback.recover(&client);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(greet(&two).await.unwrap(), "hello from three");
}

#[tokio::test(start_paused = true)]
async fn handles_of_one_client_do_not_disturb_each_other() {
    let world = World::new();
    let session = world.loopback.session();
    let two = world.open("two").await;
    let (one, other) = (world.find(&session).await, world.find(&session).await);
    one.open("one").await.unwrap();
    answer(&one, "one").await;
    other.open("other").await.unwrap();
    let late = other.consumer::<String, String>("late").await.unwrap();
    assert_eq!(greet(&two).await.unwrap(), "hello from one");
    drop(other);
    let third = world.find(&session).await;
    third.open("third").await.unwrap();
    answer(&third, "third").await;
    drop((one, late));
    world.loopback.settle();
    tokio::time::sleep(Duration::from_secs(1)).await;
    for _ in 0..4 {
        assert!(greet(&two).await.unwrap().starts_with("hello from "));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn consumers_that_are_registered_at_the_same_time_are_all_known() {
    let world = World::new();
    let (one, two) = (world.open("one").await, world.open("two").await);
    for _ in 0..300 {
        let gate = Arc::new(std::sync::Barrier::new(2));
        let register = |name: &'static str| {
            let one = one.clone();
            let gate = gate.clone();
            tokio::spawn(async move {
                gate.wait();
                one.consumer::<String, String>(name).await.unwrap()
            })
        };
        let (first, second) = (register("a"), register("b"));
        for (name, registered) in [("a", first), ("b", second)] {
            let mut consumer = registered.await.unwrap();
            let answered = async {
                let request = consumer.next().await.unwrap();
                request.reply(&format!("from {name}")).unwrap();
                std::future::pending().await
            };
            let asked = two.producer(name).send::<_, String>("hello");
            let answer = tokio::select! { answer = asked => answer, () = answered => unreachable!() };
            assert_eq!(answer.unwrap(), format!("from {name}"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_may_have_no_limit() {
    let world = World::new();
    let (one, two) = (world.open("one").await, world.open("two").await);
    answer(&one, "one").await;
    let asked = two.producer("greet").with_timeout(Duration::MAX).send::<_, String>("hello").await;
    assert_eq!(asked.unwrap(), "hello from one");
}

#[tokio::test(start_paused = true)]
async fn an_address_that_other_clients_can_not_reach_is_refused() {
    let world = World::new();
    for address in ["0.0.0.0:5000", "[::]:5000"] {
        let refused = world.find(&world.loopback.session()).await.open(address).await;
        assert!(matches!(refused, Err(BusError::CannotListen(_))), "{refused:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_in_the_queue_of_a_dropped_consumer_go_to_another_one() {
    let world = World::new();
    let (one, two, three) = (world.open("one").await, world.open("two").await, world.open("three").await);
    let consumer = one.consumer::<String, String>("greet").await.unwrap();
    let ask = || tokio::spawn(three.producer("greet").send::<_, String>("hello"));
    let asked = [ask(), ask(), ask()];
    tokio::time::sleep(Duration::from_millis(100)).await;
    answer(&two, "two").await;
    drop(consumer);
    for asked in asked {
        assert_eq!(asked.await.unwrap().unwrap(), "hello from two");
    }
}

#[tokio::test(start_paused = true)]
async fn a_bus_that_closes_refuses_requests_at_once() {
    let world = World::new();
    let session = world.loopback.session();
    let one = world.find(&session).await;
    one.open("one").await.unwrap();
    let mut consumer = one.consumer::<String, String>("greet").await.unwrap();
    let _silent = world.network.connect("one").await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    world.loopback.close(session.id());
    assert_eq!(consumer.next().await.unwrap_err(), StreamEnd::Ended);
    let begin = tokio::time::Instant::now();
    assert_eq!(greet(&one).await, Err(BusError::NotOpen));
    assert_eq!(begin.elapsed(), Duration::ZERO);
}

/// A place that takes connections and greets so many of them, and says nothing else.
async fn silent_place(world: &World, greetings: usize) -> atomix_resource::Handle<Bus> {
    let mut listener = world.network.listen("silent").await.unwrap();
    tokio::spawn(async move {
        let mut held = Vec::new();
        while let Ok(mut connection) = listener.accept().await {
            if held.len() < greetings {
                let welcome = handle::frame::Frame::Welcome.encode();
                connection.sender.send(&mut vec![welcome]).await.unwrap();
            }
            held.push(connection);
        }
    });
    let session = world.loopback.session();
    let handle = atomix_resource::Handle::<Bus>::open(&session, "bus", &(), atomix_resource::Sharing::Own);
    let handle = handle.await.unwrap();
    let place = Place { address: "silent".into(), identity: 7, names: BTreeSet::from(["greet".into()]) };
    handle.command(&Show { place }).await.unwrap();
    handle
}

#[tokio::test(start_paused = true)]
async fn a_client_that_falls_silent_costs_others_few_requests() {
    for greetings in [0, 1] {
        let world = World::new();
        let (one, two) = (world.open("one").await, world.open("two").await);
        answer(&one, "one").await;
        let _place = silent_place(&world, greetings).await;
        let producer = two.producer("greet").with_timeout(Duration::from_millis(700));
        let mut answered = 0;
        for _ in 0..40 {
            answered += u32::from(producer.send::<_, String>("hello").await.is_ok());
        }
        assert!(answered >= 36, "{answered} of 40 after {greetings} greetings");
    }
}

#[test]
fn released_operations_never_change() {
    assert_eq!(BusOperations::LIST, include_str!("../operations.txt"));
    assert_eq!(Bus::KIND, "std/bus");
    let place = Place { address: "a".into(), identity: 300, names: BTreeSet::from(["n".into()]) };
    let client = (SessionId(1), InstanceId(2));
    let asked = (
        Show { place: place.clone() },
        Leave {},
        Watch {},
        Unwatch { watch: Sequence(7) },
        Places { after: Some(client) },
    );
    assert_eq!(postcard::to_allocvec(&asked).unwrap(), b"\x01a\xac\x02\x01\x01n\x07\x01\x01\x02");
    let events = (BusEvent::Place(client, Some(place)), BusEvent::Place(client, None), BusEvent::Deleted);
    assert_eq!(
        postcard::to_allocvec(&events).unwrap(),
        b"\0\x01\x02\x01\x01a\xac\x02\x01\x01n\0\x01\x02\0\x01"
    );
}
