//! A value against a naive model, and the bytes of its operations.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::management::delete;
use atomix_resource::stream::{Stream, StreamEnd};
use atomix_resource::{Bytes, Index, Registry, Resource, Sequence, Session, StreamItem, Ttl};
use atomix_testkit::loopback::ready;
use proptest::{collection::vec, prelude::*};

use super::op::*;
use super::*;
use crate::register::loopback;

#[derive(Clone, Debug)]
enum Step {
    /// With a time to live in seconds.
    Set(u8, Option<u64>),
    GetAndSet(u8),
    CompareAndSet(Option<u8>, Option<u8>),
    Clear,
    Update,
    /// An update that keeps the deadline, with the time to live of a new value.
    Keep(Option<u64>),
    /// `None` ends the deadline.
    Renew(Option<u64>),
    Wait(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let value = || 0u8..3;
    prop_oneof![
        3 => (value(), proptest::option::of(1u64..4)).prop_map(|(value, ttl)| Step::Set(value, ttl)),
        1 => value().prop_map(Step::GetAndSet),
        3 => (proptest::option::of(value()), proptest::option::of(value()))
            .prop_map(|(old, new)| Step::CompareAndSet(old, new)),
        1 => Just(Step::Clear),
        1 => Just(Step::Update),
        2 => proptest::option::of(1u64..4).prop_map(Step::Keep),
        2 => proptest::option::of(1u64..4).prop_map(Step::Renew),
        2 => (1u64..3).prop_map(Step::Wait),
    ]
}

proptest! {
    #[test]
    fn a_value_does_what_its_model_does(steps in vec(step(), 1..40)) {
        let loopback = loopback();
        let value: DistributedValue<u8> = ready(DistributedValue::open(&loopback.session(), "/v")).unwrap();
        let mut values = ready(value.watch()).unwrap();
        prop_assert_eq!(ready(values.next()), Ok(None));
        let mut model = None;
        let mut until = None;
        let mut now = 0;
        for step in steps {
            let before = model;
            let mut is_written = true;
            match step {
                Step::Set(new, None) => {
                    ready(value.set(&new)).unwrap();
                    (model, until) = (Some(new), None);
                }
                Step::Set(new, Some(ttl)) => {
                    ready(value.set_for(&new, Duration::from_secs(ttl))).unwrap();
                    (model, until) = (Some(new), Some(now + ttl));
                }
                Step::GetAndSet(new) => {
                    prop_assert_eq!(ready(value.get_and_set(&new)), Ok(before));
                    (model, until) = (Some(new), None);
                }
                Step::CompareAndSet(old, new) => {
                    is_written = old == before;
                    prop_assert_eq!(ready(value.compare_and_set(old.as_ref(), new.as_ref())), Ok(is_written));
                    if is_written {
                        (model, until) = (new, None);
                    }
                }
                Step::Clear => {
                    ready(value.clear()).unwrap();
                    (model, until) = (None, None);
                }
                Step::Update => {
                    let change = |value: Option<u8>| value.map_or(Some(1), |value| value.checked_sub(1));
                    (model, until) = (change(before), None);
                    prop_assert_eq!(ready(value.update(change)), Ok(model));
                }
                Step::Keep(ttl) => {
                    let keeping = value.keeping_ttl();
                    let keeping = ttl.map_or(keeping.clone(), |ttl| keeping.with_ttl(Duration::from_secs(ttl)));
                    prop_assert_eq!(ready(keeping.update(|_| Some(1))), Ok(Some(1)));
                    (model, until) = (Some(1), if before.is_some() { until } else { ttl.map(|ttl| now + ttl) });
                }
                Step::Renew(ttl) => {
                    let exists = match ttl {
                        Some(ttl) => ready(value.renew(Duration::from_secs(ttl))),
                        None => ready(value.persist()),
                    };
                    prop_assert_eq!(exists, Ok(before.is_some()));
                    (until, is_written) = (before.and(ttl).map(|ttl| now + ttl), false);
                }
                Step::Wait(seconds) => {
                    loopback.advance(Duration::from_secs(seconds));
                    now += seconds;
                    is_written = until.is_some_and(|until| until <= now);
                    if is_written {
                        (model, until) = (None, None);
                    }
                }
            }
            prop_assert_eq!(ready(value.get()), Ok(model));
            let left = until.map(|until| Ttl::Remaining(Duration::from_secs(until - now)));
            prop_assert_eq!(ready(value.ttl()), Ok(model.map_or(Ttl::Absent, |_| left.unwrap_or(Ttl::Unlimited))));
            if is_written && (before.is_some() || model.is_some()) {
                prop_assert_eq!(ready(values.next()), Ok(model));
            }
            loopback.snapshot_and_restore(crate::register(Registry::new()));
        }
        ready(value.clear()).unwrap();
        loopback.assert_undone();
    }
}

#[test]
fn a_value_of_another_type_is_reported_and_not_replaced() {
    let session = loopback().session();
    let words: DistributedValue<String> = ready(DistributedValue::open(&session, "/v")).unwrap();
    let numbers: DistributedValue<u8> = ready(DistributedValue::open(&session, "/v")).unwrap();
    let mut values = ready(numbers.watch()).unwrap();
    ready(words.set("a word")).unwrap();
    assert!(matches!(ready(numbers.get()), Err(ValueError::Unreadable(_))));
    assert!(matches!(ready(numbers.update(|_| Some(1))), Err(ValueError::Unreadable(_))));
    assert!(matches!(ready(numbers.compare_and_set(Some(&1), None)), Err(ValueError::Unreadable(_))));
    assert_eq!(ready(words.get()), Ok(Some("a word".to_owned())));
    assert_eq!(ready(values.next()), Ok(None));
    assert!(matches!(ready(values.next()), Err(ValueError::Unreadable(_))));
    ready(numbers.set(&1)).unwrap();
    assert_eq!(ready(values.next()), Ok(Some(1)));
    ready(delete(&session, "/v", false)).unwrap();
    assert_eq!(ready(values.next()), Err(ValueError::Ended(StreamEnd::Ended)));
}

#[test]
fn the_values_are_a_stream_that_goes_on_behind_an_unreadable_one() {
    let session = loopback().session();
    let words: DistributedValue<String> = ready(DistributedValue::open(&session, "/v")).unwrap();
    ready(words.set("a word")).unwrap();
    let mut values = ready(ready(DistributedValue::<u8>::open(&session, "/v")).unwrap().watch()).unwrap();
    ready(words.clear()).unwrap();
    ready(delete(&session, "/v", false)).unwrap();
    let mut next = || ready(poll_fn(|cx| Pin::new(&mut values).poll_next(cx)));
    assert!(matches!(next(), Some(Err(ValueError::Unreadable(_)))));
    assert_eq!([next(), next(), next()], [Some(Ok(None)), Some(Err(StreamEnd::Ended.into())), None]);
}

#[test]
fn a_stream_of_an_unwritten_value_goes_on_after_a_recovery() {
    let loopback = loopback();
    let client = loopback.recovering();
    let session: Arc<dyn Session> = client.clone();
    let value: DistributedValue<u8> = ready(DistributedValue::open(&session, "/v")).unwrap();
    let mut values = ready(value.watch()).unwrap().resubscribing();
    assert_eq!(ready(values.next()), Ok(StreamItem::Value(None)));
    loopback.expire(client.id());
    loopback.recover(&client);
    ready(value.set(&1)).unwrap();
    assert_eq!([(); 2].map(|()| ready(values.next())), [Ok(StreamItem::Gap), Ok(StreamItem::Value(Some(1)))]);
}

#[test]
fn released_operations_never_change() {
    assert_eq!(ValueOperations::LIST, include_str!("operations.txt"));
    assert_eq!(Value::KIND, "std/value");
    let value = Bytes::from_static(b"v");
    let asked = (
        Set { value: Some(value.clone()), when: When::Version(Index(300)), keep_ms: Some(1) },
        (Watch {}, Unwatch { watch: Sequence(7) }, Get {}),
    );
    assert_eq!(postcard::to_allocvec(&asked).unwrap(), b"\x01\x01v\x02\xac\x02\x01\x01\x07");
    let keeping = SetKeeping { value: Some(value.clone()), when: When::Always, keep_ms: Some(1) };
    let asked =
        (keeping, Renew { keep_ms: Some(300) }, TimeLeft {}, EndTurn { turn: Sequence(7) }, GetToUpdate {});
    assert_eq!(postcard::to_allocvec(&asked).unwrap(), b"\x01\x01v\x00\x01\x01\x01\xac\x02\x07");
    let reply = Written { is_done: true, before: Some(Held { value: value.clone(), version: Index(300) }) };
    assert_eq!(postcard::to_allocvec(&reply).unwrap(), b"\x01\x01\x01v\xac\x02");
    let events = (ValueEvent::Value(Some(value)), ValueEvent::Deleted);
    assert_eq!(postcard::to_allocvec(&events).unwrap(), b"\x00\x01\x01v\x01");
}
