//! Compares a value with a simple model, and tests the wire format of its operations.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::encoding::encode_value;
use atomix_resource::management::delete;
use atomix_resource::stream::{Stream, StreamEnd};
use atomix_resource::{Bytes, Index, Registry, Resource, Sequence, Session, StreamItem, Ttl};
use atomix_testkit::loopback::ready;
use test_histories::{Client, PATH, ReservationModel, Step};

use super::op::*;
use super::*;
use crate::register::loopback;

#[derive(Default)]
struct Model {
    value: Option<u8>,
    /// Milliseconds until the value expires.
    left: Option<u64>,
    /// Whether the current step has an event for watchers.
    has_event: bool,
    greatest_token: Index,
    reservations: ReservationModel,
}

fn encoded(value: Option<u8>) -> Option<Bytes> {
    value.map(|value| encode_value(&value).unwrap())
}

impl Model {
    fn set(&mut self, new: Option<u8>, keep_ms: Option<u64>, is_keeping: bool) {
        self.has_event = self.value.or(new).is_some();
        self.left = new.and(if is_keeping && self.value.is_some() { self.left } else { keep_ms });
        self.value = new;
    }

    /// Writes through one of the methods of the handle.
    fn call(&mut self, handle: &DistributedValue<u8>, step: &Step, new: Option<u8>, keep_ms: Option<u64>) {
        let is_keeping = step.name == "SetKeeping";
        let ttl = keep_ms.map(Duration::from_millis);
        let handle = if is_keeping { handle.keeping_ttl() } else { handle.clone() };
        let value = ttl.map_or(handle.clone(), |ttl| handle.with_ttl(ttl));
        match (step.below(5), new, ttl) {
            (0, ..) => {
                assert_eq!(ready(value.update(|old| new.filter(|_| old == self.value))), Ok(new));
                return self.set(new, keep_ms, is_keeping || keep_ms.is_none());
            }
            (1, ..) => {
                let old = step.pick(&[None, Some(0), self.value]);
                assert_eq!(ready(value.compare_and_set(old.as_ref(), new.as_ref())), Ok(old == self.value));
                if old != self.value {
                    return;
                }
            }
            (2, Some(new), _) => assert_eq!(ready(value.get_and_set(&new)), Ok(self.value)),
            (_, Some(new), Some(ttl)) if !is_keeping => ready(handle.set_for(&new, ttl)).unwrap(),
            (_, Some(new), _) => ready(value.set(&new)).unwrap(),
            (_, None, _) => ready(value.clear()).unwrap(),
        }
        self.set(new, keep_ms, is_keeping);
    }

    /// Writes with a plain command and a condition.
    fn write(&mut self, client: &Client<Value>, step: &Step, new: Option<u8>, keep_ms: Option<u64>) {
        let before = client.ask(Get {});
        let version = before.as_ref().map_or(Index::ZERO, |held| held.version);
        let drawn = Index(step.around(version.0));
        let at_version = (When::Version(drawn), before.is_some() && drawn == version);
        let (when, is_done) = step.pick(&[
            (When::Always, true),
            (When::Absent, before.is_none()),
            at_version,
            at_version,
            at_version,
        ]);
        let is_keeping = step.unfenced() == "SetKeeping";
        let value = encoded(new);
        let written = if is_keeping {
            client.run_as(step, &mut self.greatest_token, SetKeeping { value, when, keep_ms })
        } else {
            client.run_as(step, &mut self.greatest_token, Set { value, when, keep_ms })
        };
        let Some(written) = written else { return };
        assert_eq!(written, Written { is_done, before });
        if is_done {
            self.set(new, keep_ms, is_keeping);
        }
    }

    fn take(&mut self, value: &DistributedValue<u8>, client: &Client<Value>, step: &Step) {
        let new = step.pick(&[None, Some(0), Some(1), Some(2)]);
        let keep_ms = step.pick(&[None, Some(1), Some(2), Some(3)]);
        match step.name {
            // An update of the handle would wait for the reservation.
            "Set" | "SetKeeping" if !self.reservations.is_taken() => self.call(value, step, new, keep_ms),
            "Set" | "SetKeeping" | "Fenced<Set>" | "Fenced<SetKeeping>" => {
                self.write(client, step, new, keep_ms)
            }
            "Swap" | "Fenced<Swap>" => {
                let old = step.pick(&[Some(0), self.value]).or(Some(1));
                let (previous, keeps_deadline) = (encoded(old).unwrap(), step.one_in(2));
                let swap = Swap { previous, value: encoded(new), keep_ms, keeps_deadline };
                let Some(is_done) = client.run_as(step, &mut self.greatest_token, swap) else { return };
                assert_eq!(is_done, old == self.value);
                if is_done {
                    self.set(new, keep_ms, keeps_deadline);
                }
            }
            "Renew" | "Fenced<Renew>" => {
                let exists = match keep_ms {
                    _ if step.is_fenced() => client.run_as(step, &mut self.greatest_token, Renew { keep_ms }),
                    Some(ttl) => Some(ready(value.renew(Duration::from_millis(ttl))).unwrap()),
                    None => Some(ready(value.persist()).unwrap()),
                };
                let Some(exists) = exists else { return };
                assert_eq!(exists, self.value.is_some());
                self.left = self.value.and(keep_ms);
            }
            "Watch" => assert_eq!(client.watch(Watch {}), encoded(self.value)),
            "Unwatch" => client.run(Unwatch { watch: client.draw_watch(step) }),
            "Reserve" => {
                let reservation = client.run(Reserve { request: ReservationModel::request(&[]) });
                assert_eq!(reservation, self.reservations.take(client.session(), client.sequence()));
            }
            "EndReservation" => {
                client.run(EndReservation { reservation: self.reservations.end(client.session(), step) })
            }
            "Get" | "GetToUpdate" | "TimeLeft" => self.compare(value, client),
            _ => step.unknown(),
        }
    }

    fn compare(&self, value: &DistributedValue<u8>, client: &Client<Value>) {
        assert_eq!(ready(value.get()), Ok(self.value));
        assert_eq!(client.ask(GetToUpdate {}), (client.ask(Get {}), self.reservations.is_taken()));
        let left = self.left.map_or(Ttl::Unlimited, |left| Ttl::Remaining(Duration::from_millis(left)));
        assert_eq!(ready(value.ttl()), Ok(self.value.map_or(Ttl::Absent, |_| left)));
    }
}

// Rule: L11
#[test]
fn a_value_does_what_its_model_does() {
    let weights =
        [("Set", 8), ("SetKeeping", 4), ("Renew", 2), ("Reserve", 2), ("Pass", 7), ("EndSession", 1)];
    test_histories::check(ValueOperations::LIST, &weights, |_, steps| {
        let loopback = loopback();
        let mut clients = [0; 2].map(|_| Client::<Value>::open(&loopback, &()));
        let value: DistributedValue<u8> = ready(DistributedValue::open(&loopback.session(), PATH)).unwrap();
        let mut values = ready(value.watch()).unwrap();
        assert_eq!(ready(values.next()), Ok(None));
        let mut model = Model::default();
        for step in steps {
            let client = &mut clients[step.index(2)];
            match step.name {
                "Pass" => {
                    loopback.advance(Duration::from_millis(1));
                    model.reservations.pass();
                    model.left = model.left.map(|left| left - 1);
                    if model.left == Some(0) {
                        model.set(None, None, false);
                    }
                }
                "EndSession" => {
                    loopback.close(client.session());
                    model.reservations.end_session(client.session());
                    *client = Client::open(&loopback, &());
                }
                _ => model.take(&value, client, step),
            }
            model.compare(&value, client);
            for client in &clients {
                let is_told = model.has_event && client.is_watching();
                assert_eq!(
                    client.events(),
                    Vec::from_iter(is_told.then(|| ValueEvent::Value(encoded(model.value))))
                );
            }
            if std::mem::take(&mut model.has_event) {
                assert_eq!(ready(values.next()), Ok(model.value));
            }
            loopback.snapshot_and_restore(crate::register(Registry::new()));
        }
        ready(value.clear()).unwrap();
        loopback.assert_undone();
    });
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
    let asked = (
        keeping,
        Renew { keep_ms: Some(300) },
        TimeLeft {},
        EndReservation { reservation: Sequence(7) },
        GetToUpdate {},
    );
    assert_eq!(postcard::to_allocvec(&asked).unwrap(), b"\x01\x01v\x00\x01\x01\x01\xac\x02\x07");
    let swap = Swap { previous: value.clone(), value: None, keep_ms: Some(1), keeps_deadline: true };
    assert_eq!(postcard::to_allocvec(&swap).unwrap(), b"\x01v\x00\x01\x01\x01");
    let reply = Written { is_done: true, before: Some(Held { value: value.clone(), version: Index(300) }) };
    assert_eq!(postcard::to_allocvec(&reply).unwrap(), b"\x01\x01\x01v\xac\x02");
    let events = (ValueEvent::Value(Some(value)), ValueEvent::Deleted);
    assert_eq!(postcard::to_allocvec(&events).unwrap(), b"\x00\x01\x01v\x01");
}
