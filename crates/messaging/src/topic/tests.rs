//! Checks a topic's guarantees against a simple model, and tests the wire format of its operations and
//! events.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use atomix_resource::management::delete;
use atomix_resource::stream::StreamEnd;
use atomix_resource::{
    Bytes, Registry, Resource, ResourceError, Sequence, Session, StateSize, Transaction, limits,
};
use atomix_testkit::loopback::ready;

use super::op::*;
use super::*;
use crate::register::{bulk_loopback, loopback};

type Numbers = DistributedTopic<u64>;

fn open(session: &Arc<dyn Session>) -> Numbers {
    ready(Numbers::open(session, "topic")).unwrap()
}

fn poll<T>(future: &mut Pin<&mut impl Future<Output = T>>) -> Poll<T> {
    future.as_mut().poll(&mut Context::from_waker(Waker::noop()))
}

/// The messages that have arrived.
fn arrived(messages: &mut Messages<u64>) -> Vec<u64> {
    std::iter::from_fn(|| match poll(&mut pin!(messages.next())) {
        Poll::Ready(message) => Some(message.unwrap()),
        Poll::Pending => None,
    })
    .collect()
}

// Rule: L9
#[test]
fn a_message_is_committed_and_then_asynchronously_sent_to_all_available_subscribers() {
    let loopback = loopback();
    let (ada, bob) = (loopback.session(), loopback.session());
    let mut streams = [&ada, &bob].map(|session| ready(open(session).on_message()).unwrap());
    loopback.mute(ada.id());
    assert_eq!(ready(open(&bob).publish(&1)), Ok(2), "it waits for no subscriber");
    assert_eq!(streams.each_mut().map(arrived), [vec![], vec![1]]);
    loopback.unmute(ada.id());
    assert_eq!(arrived(&mut streams[0]), [1]);
}

// Rule: L9
#[test]
fn atomic_messages_are_sent_to_all_subscribers_before_the_publish_operation_completes() {
    let loopback = loopback();
    let (ada, bob) = (loopback.session(), loopback.session());
    let mut messages = ready(open(&ada).on_message()).unwrap();
    let topic = open(&bob).with(Delivery::Atomic);
    loopback.mute(ada.id());
    let mut publish = pin!(topic.publish(&1));
    assert!(poll(&mut publish).is_pending());
    loopback.unmute(ada.id());
    assert_eq!(arrived(&mut messages), [1]);
    assert_eq!(poll(&mut publish), Poll::Ready(Ok(1)));
    // A subscriber that does not answer delays it by its session timeout.
    loopback.mute(ada.id());
    let mut publish = pin!(topic.publish(&2));
    assert!(poll(&mut publish).is_pending());
    loopback.expire(ada.id());
    assert_eq!(poll(&mut publish), Poll::Ready(Ok(1)));
}

#[test]
fn a_transaction_waits_for_the_delivery_of_atomic_messages_alone() {
    let loopback = loopback();
    let subscriber = loopback.session();
    let mut messages = ready(open(&subscriber).on_message()).unwrap();
    let topic = open(&loopback.session());
    for (topic, waits) in [(topic.clone(), false), (topic.clone().with(Delivery::Atomic), true)] {
        loopback.mute(subscriber.id());
        let txn = Transaction::new();
        let _ = topic.within(&txn).publish(&1);
        let mut commit = pin!(txn.commit());
        assert_eq!(poll(&mut commit).is_pending(), waits);
        loopback.unmute(subscriber.id());
        assert_eq!(arrived(&mut messages), [1]);
        assert!(!waits || matches!(poll(&mut commit), Poll::Ready(Ok(_))));
    }
}

#[test]
fn a_slow_subscriber_loses_its_stream_and_nothing_else() {
    let loopback = bulk_loopback();
    let (slow, quick) = (loopback.session(), loopback.session());
    let topic = open(&slow);
    let publisher = open(&quick);
    let mut missed = ready(topic.on_message()).unwrap();
    let mut messages = ready(publisher.on_message()).unwrap();
    loopback.mute(slow.id());
    for number in 0..limits::ROOM_EVENTS + 10 {
        ready(publisher.publish(&number)).unwrap();
        assert_eq!(arrived(&mut messages), [number]);
    }
    assert_eq!(ready(publisher.subscriptions()), Ok(1), "the other one goes on");
    loopback.unmute(slow.id());
    let end = loop {
        if let Err(end) = ready(missed.next()) {
            break end;
        }
    };
    assert_eq!(end, MessageError::Ended(StreamEnd::Lagged));
    let mut again = ready(topic.on_message()).unwrap();
    ready(topic.publish(&7)).unwrap();
    assert_eq!(arrived(&mut again), [7], "its session goes on");
}

#[test]
fn a_new_stream_does_not_end_for_what_an_earlier_one_has_missed() {
    let loopback = bulk_loopback();
    let (slow, quick) = (loopback.session(), loopback.session());
    let topic = open(&slow);
    let publisher = open(&quick);
    let _missed = ready(topic.on_message()).unwrap();
    loopback.mute(slow.id());
    for number in 0..limits::ROOM_EVENTS + 10 {
        ready(publisher.publish(&number)).unwrap();
    }
    let mut subscribing = pin!(topic.on_message());
    let begun = poll(&mut subscribing);
    loopback.unmute(slow.id());
    let mut messages = match begun {
        Poll::Ready(messages) => messages.unwrap(),
        Poll::Pending => ready(subscribing).unwrap(),
    };
    ready(publisher.publish(&7)).unwrap();
    assert_eq!(arrived(&mut messages), [7]);
}

#[test]
fn one_message_that_does_not_decode_is_an_error_of_its_own() {
    let loopback = loopback();
    let session = loopback.session();
    let texts: DistributedTopic<String> = ready(DistributedTopic::open(&session, "topic")).unwrap();
    let mut numbers = ready(open(&session).on_message()).unwrap();
    ready(texts.publish("one")).unwrap();
    ready(open(&session).publish(&2)).unwrap();
    assert!(matches!(ready(numbers.next()), Err(MessageError::Unreadable(_))));
    assert_eq!(ready(numbers.next()), Ok(2));
}

#[test]
fn a_value_that_is_no_message_is_refused() {
    let session = loopback().session();
    // A program would read back something else.
    let refused = ready(open(&session).publish(&-1)).unwrap_err();
    assert!(matches!(refused, ResourceError::Refused(_)), "{refused}");
}

#[test]
fn a_stream_ends_when_the_topic_is_deleted_or_its_session_ends() {
    let loopback = loopback();
    let session = loopback.session();
    let mut messages = ready(open(&session).on_message()).unwrap();
    ready(delete(&loopback.session(), "/topic", false)).unwrap();
    assert_eq!(ready(messages.next()), Err(MessageError::Ended(StreamEnd::Ended)));
    let mut messages = ready(open(&session).on_message()).unwrap();
    loopback.close(session.id());
    assert_eq!(ready(messages.next()), Err(MessageError::Ended(StreamEnd::Ended)));
}

#[test]
fn an_unused_topic_leaves_nothing() {
    let loopback = loopback();
    let session = loopback.session();
    let before = loopback.snapshot().len();
    for number in 0..100 {
        let topic = ready(Numbers::open(&session, &format!("/topics/{number}"))).unwrap();
        ready(topic.publish(&number)).unwrap();
    }
    loopback.advance(Duration::from_secs(1));
    assert!(loopback.snapshot().len() < before + 100, "{} bytes after {before}", loopback.snapshot().len());
}

/// Subscribes in a new session. Only the number of that subscription may end it.
fn unsubscribe_by_number(
    loopback: &atomix_testkit::loopback::Loopback,
    step: &test_histories::Step,
    others: usize,
) {
    let session = loopback.session();
    let topic = open(&session);
    let mut current = Sequence::ZERO;
    ready(topic.handle.command_numbered(&Subscribe {}, |number| current = number)).unwrap();
    let subscription = step.request(Some(current));
    ready(topic.handle.command(&Unsubscribe { subscription })).unwrap();
    assert_eq!(ready(topic.subscriptions()), Ok(others as u64 + u64::from(subscription != current)));
    loopback.close(session.id());
}

// Rule: L9
#[test]
fn a_topic_does_what_its_model_does() {
    let weights = [("Publish", 6), ("Subscribe", 3), ("EndSession", 1)];
    test_histories::check(TopicOperations::LIST, &weights, |_, steps| {
        let loopback = loopback();
        let mut clients: BTreeMap<usize, (Arc<dyn Session>, Numbers)> = BTreeMap::new();
        // Each stream, and what it has to return.
        let mut streams: Vec<(usize, Messages<u64>, Vec<u64>)> = Vec::new();
        for (number, step) in steps.iter().enumerate() {
            let client = step.index(3);
            let number = number as u64;
            let (session, topic) = clients.entry(client).or_insert_with(|| {
                let session = loopback.session();
                let topic = open(&session);
                (session, topic)
            });
            match step.name {
                "Publish" => {
                    let delivery = step.pick(&[Delivery::Atomic, Delivery::Sequential]);
                    let published = ready(topic.with(delivery).publish(&number));
                    assert_eq!(published, Ok(streams.len() as u64));
                    streams.iter_mut().for_each(|(_, _, expected)| expected.push(number));
                }
                "Subscribe" => {
                    streams.push((client, ready(topic.on_message()).unwrap(), Vec::new()));
                }
                "Unsubscribe" if step.one_in(2) => unsubscribe_by_number(&loopback, step, streams.len()),
                "Unsubscribe" => {
                    if let Some(place) = streams.iter().position(|(of, ..)| *of == client) {
                        drop(streams.remove(place));
                    }
                }
                "EndSession" => {
                    loopback.close(session.id());
                    clients.remove(&client);
                    streams.retain(|(of, ..)| *of != client);
                }
                "Subscriptions" => assert_eq!(ready(topic.subscriptions()), Ok(streams.len() as u64)),
                _ => step.unknown(),
            }
            let snapshot = loopback.snapshot_and_restore(crate::register(Registry::new()));
            if let Some((session, _)) = clients.get(&client)
                && step.one_in(8)
            {
                let state = test_histories::State::<Topic>::read(&snapshot);
                assert_eq!(state.size(), StateSize::of_requests(streams.len()));
                let is_subscribed = streams.iter().any(|(of, ..)| *of == client);
                assert_eq!(state.participations(session.id()), usize::from(is_subscribed));
            }
            for (_, messages, expected) in &mut streams {
                assert_eq!(arrived(messages), std::mem::take(expected));
            }
        }
        loopback.assert_undone();
    });
}

#[test]
fn released_operations_never_change() {
    assert_eq!(TopicOperations::LIST, include_str!("operations.txt"));
    assert_eq!(Topic::KIND, "std/topic");
    let message = Bytes::from_static(b"m");
    let asked = (
        Publish { message: message.clone(), is_atomic: true },
        Subscribe {},
        Unsubscribe { subscription: Sequence(7) },
        Subscriptions {},
    );
    assert_eq!(postcard::to_allocvec(&asked).unwrap(), b"\x01m\x01\x07");
    let events = (TopicEvent::Message(message), TopicEvent::Deleted);
    assert_eq!(postcard::to_allocvec(&events).unwrap(), b"\0\x01m\x01");
}
