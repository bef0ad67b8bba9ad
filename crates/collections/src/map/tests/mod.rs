//! Tests of maps, including comparisons with a reference model and checks of the wire format.

mod batches;
mod current;
mod drops;
mod fencing;
mod golden;
mod model;
mod own_writes;
mod ranges;
mod recovery;
mod reservations;
mod set;
mod slow;
mod streams;
mod table_model;
mod ttl;
mod unknown_fields;
mod unwritten;
mod views;
mod watching;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use atomix_resource::{
    Caller, Consistency, Handle, Index, InstanceId, NotDone, Registry, ResourceError, Session, SessionId,
    Sharing, StateMachine, limits,
};
use atomix_testkit::loopback::{Loopback, ready};
use bytes::Bytes;
use proptest::prelude::*;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::*;
use crate::legacy::map::MapState;
use crate::legacy::map::op::{Entries, *};
use crate::register;
use crate::register::loopback;

/// A map of the first release.
fn map<V: Serialize + DeserializeOwned>(session: &Arc<dyn Session>) -> DistributedMap<String, V> {
    DistributedMap::from_legacy(handle(session))
}

fn handle(session: &Arc<dyn Session>) -> Handle<MapState> {
    ready(Handle::open(session, "/map", &(), Sharing::Shared)).unwrap()
}

#[test]
fn a_legacy_map_opens_but_none_is_created_while_an_upgrade_is_held() {
    let loopback = Loopback::new(register(Registry::new()).as_of("std/map", 0));
    let session = loopback.session();
    ready(map::<u8>(&session).put("k", &1)).unwrap();
    let existing = ready(DistributedMap::<String, u8>::open(&session, "/map")).unwrap();
    assert_eq!(ready(existing.get("k")), Ok(Some(1)));

    let mut opening = std::pin::pin!(DistributedMap::<String, u8>::open(&session, "/new"));
    let opened = (0..300).find_map(|_| {
        loopback.advance(std::time::Duration::from_millis(20));
        if let Poll::Ready(opened) = poll_once(opening.as_mut()) { Some(opened) } else { None }
    });
    let error = opened.expect("the wait should end").unwrap_err();
    assert!(error.is_not_done() && error.to_string().contains("`atomix upgrade finish`"), "{error}");
    assert_eq!(ready(atomix_resource::management::exists(&session, "/new")), Ok(None));
}

fn bytes(bytes: &'static [u8]) -> Bytes {
    Bytes::from_static(bytes)
}

/// Versions can be kept outside the map: they are serde types.
fn serde_version(index: u64) -> Version {
    postcard::from_bytes(&postcard::to_allocvec(&index).unwrap()).unwrap()
}

fn poll_once<F: Future>(future: F) -> Poll<F::Output> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

/// Returns what a stream yields without waiting, including its end.
fn taken<K, V>(stream: &mut MapStream<K, V>) -> Vec<Result<MapChange<K, V>, WatchEnd>>
where
    K: DeserializeOwned,
    V: DeserializeOwned,
{
    let mut taken = Vec::new();
    while let Poll::Ready(change) = poll_once(stream.next()) {
        taken.push(change);
        if taken.last().is_some_and(Result::is_err) {
            break;
        }
    }
    taken
}

/// Returns the watches of the map at `/map`, from the replicated state.
fn watches(loopback: &Loopback) -> BTreeMap<Caller, Scope> {
    let snapshot = loopback.snapshot();
    // The state of both kinds begins with the entries and the watches.
    let behind = |place: &[u8]| {
        let found = snapshot.windows(place.len()).rposition(|bytes| bytes == place);
        found.map(|start| start + place.len())
    };
    let place = behind(b"\x04/map\x07std/map").or_else(|| behind(b"\x04/map\x03map")).unwrap();
    let (state, _) =
        postcard::take_from_bytes::<(BTreeMap<Bytes, Entry>, BTreeMap<Caller, Scope>)>(&snapshot[place..])
            .unwrap();
    state.1
}

/// Watches all keys with a plain command. No handle ends this watch.
fn watch_by_hand(handle: &Handle<MapState>) -> Result<Option<Entry>, MapRefusal> {
    ready(handle.command(&Watch { scope: Scope::All })).unwrap().1
}

/// Encodes an operation: tag, instance, number and body.
fn envelope(instance: InstanceId, number: u8, body: &[u8]) -> Bytes {
    let instance = u8::try_from(instance.0).unwrap();
    Bytes::from([&[2, instance, number], body].concat())
}

proptest! {
    #[test]
    fn any_operation_gets_a_reply_and_refused_ones_change_nothing(
        number in 0u8..80,
        body in proptest::collection::vec(prop_oneof![0u8..4, any::<u8>()], 0..24),
    ) {
        let loopback = loopback();
        let session = loopback.session();
        let handle = handle(&session);
        let map = DistributedMap::<String, u8>::from_legacy(handle.clone());
        ready(map.put("k", &1)).unwrap();
        let bytes = envelope(handle.instance(), number, &body);
        let answer = ready(session.query(bytes.clone(), Consistency::Linearizable)).unwrap();
        prop_assert!(answer.body[0] != 0 || (32..=35).contains(&number));
        let reply = ready(session.submit(bytes, &mut |_| ())).unwrap();
        prop_assert!(reply.body[0] != 0 || (1..=9).contains(&number) || (64..=70).contains(&number));
        if reply.body[0] != 0 {
            prop_assert_eq!(ready(map.entries()), Ok(vec![("k".to_owned(), 1)]));
        }
        loopback.snapshot_and_restore(register(Registry::new()));
    }
}

#[test]
fn a_key_of_the_longest_length_is_kept_and_one_longer_is_refused() {
    let session = loopback().session();
    let map = map::<u8>(&session);
    // Three bytes of length come before a string of this size.
    let longest = "k".repeat(limits::KEY_BYTES - 3);
    assert_eq!(ready(map.put(&longest, &1)), Ok(None));
    let longer = longest + "k";
    let refused = MapError::Refused(MapRefusal::KeyTooLong);
    assert!(refused.is_not_done());
    assert_eq!(ready(map.put(&longer, &1)), Err(refused.clone()));
    assert_eq!(ready(map.put_if_absent(&longer, &1)), Err(refused));
    assert_eq!(ready(map.get(&longer)), Ok(None));
    assert_eq!(ready(map.replace(&longer, &1)), Ok(None));
    assert_eq!(ready(map.len()), Ok(1));
}

#[test]
fn a_command_beyond_the_limit_is_not_done() {
    let session = loopback().session();
    let map = map::<String>(&session);
    let large = "v".repeat(limits::COMMAND_BYTES);
    let error = ready(map.put("k", &large)).unwrap_err();
    assert_eq!(error, MapError::Resource(ResourceError::NotDone(NotDone::TooLarge)));
    assert!(error.is_not_done() && !error.is_unknown());
    assert_eq!(ready(map.is_empty()), Ok(true));
}

#[test]
fn entries_are_read_in_pages_that_fit_into_a_frame() {
    let session = loopback().session();
    let map = map::<String>(&session);
    // The largest values that fit into a command, and many small ones around them.
    let large = "v".repeat(limits::COMMAND_BYTES - 64);
    for n in 0..2_000 {
        let value = if n % 500 == 0 { large.as_str() } else { "a small value, of which a page holds many" };
        ready(map.put(&format!("{n:04}"), value)).unwrap();
    }
    let entries = ready(map.entries()).unwrap();
    let expected: Vec<_> = (0..2_000).map(|n| format!("{n:04}")).collect();
    assert!(entries.iter().map(|(key, _)| key).eq(&expected));

    let handle = handle(&session);
    let mut after = None;
    let mut pages = 0;
    loop {
        let (_, page) = ready(handle.query(&Entries { after }, Consistency::Linearizable)).unwrap();
        pages += 1;
        assert!(postcard::to_allocvec(&page).unwrap().len() < limits::FRAME_BYTES / 2);
        if !page.more {
            break;
        }
        after = page.entries.last().map(|(key, _)| key.clone());
    }
    assert!(pages > 4, "{pages} pages");
}

#[test]
fn writes_take_effect_in_the_order_of_calls() {
    let session = loopback().session();
    let map = map::<u8>(&session);
    let (first, second) = (map.put("k", &1), map.put("k", &2));
    let read = map.get("k");
    drop(map.put("k", &3));
    assert_eq!(ready(second), Ok(Some(1)));
    assert_eq!(ready(first), Ok(None));
    assert_eq!(ready(read), Ok(Some(2)));
    assert_eq!(ready(map.get("k")), Ok(Some(3)));
}

#[test]
fn a_value_of_another_type_is_reported_and_the_write_is_done() {
    let session = loopback().session();
    let words = map::<String>(&session);
    let numbers = map::<u8>(&session);
    ready(words.put("k", "a word")).unwrap();
    let error = ready(numbers.get("k")).unwrap_err();
    assert_eq!(error, MapError::Resource(ResourceError::Undecodable));
    assert!(!error.is_not_done() && !error.is_unknown());
    assert!(ready(numbers.put("k", &1)).is_err());
    assert_eq!(ready(numbers.get("k")), Ok(Some(1)));
}

#[test]
fn an_entry_that_does_not_decode_is_an_error_of_that_entry_alone() {
    let session = loopback().session();
    let words: DistributedMap<String, String> = ready(DistributedMap::open(&session, "/new")).unwrap();
    let numbers: DistributedMap<String, u8> = ready(DistributedMap::open(&session, "/new")).unwrap();
    ready(numbers.put("a", &1)).unwrap();
    ready(words.put("b", "a word")).unwrap();
    ready(numbers.put("c", &3)).unwrap();

    let Err(MapError::Unreadable(unreadable)) = ready(numbers.get("b")) else { panic!("it is no number") };
    assert_eq!((unreadable.key(), unreadable.value()), ("\"b\"", "\"a word\""));
    assert!(unreadable.reason().to_string().contains("expected u8"), "{unreadable}");
    assert_eq!(ready(numbers.entries()), Err(MapError::Unreadable(unreadable.clone())));
    let occupied = ready(numbers.put_if_absent("b", &2)).unwrap_err();
    assert!(occupied == MapError::Occupied(unreadable.clone()) && occupied.is_not_done());
    assert_eq!(ready(words.get("b")), Ok(Some("a word".to_owned())));

    let mut changes = ready(numbers.watch()).unwrap().current_first();
    assert!(matches!(ready(changes.next()), Ok(MapChange::Current { key, .. }) if key == "a"));
    assert_eq!(ready(changes.next()), Err(WatchEnd::Unreadable(unreadable)));
    assert!(matches!(ready(changes.next()), Ok(MapChange::Current { key, .. }) if key == "c"));
    ready(words.put("b", "another")).unwrap();
    assert!(matches!(ready(changes.next()), Err(WatchEnd::Unreadable(_))));
    assert_eq!(ready(numbers.put("b", &2)), Ok(None), "an unreadable old value fails no put");
    assert!(matches!(ready(changes.next()), Ok(MapChange::Added { key, .. }) if key == "b"));
}

#[test]
fn entries_outlive_the_session_that_wrote_them() {
    let loopback = loopback();
    let (ada, bob) = (loopback.session(), loopback.session());
    ready(map::<u8>(&ada).put("k", &1)).unwrap();
    loopback.expire(ada.id());
    loopback.settle();
    assert_eq!(ready(map::<u8>(&bob).get("k")), Ok(Some(1)));
    let ended = ready(DistributedMap::<String, u8>::open(&ada, "/map")).unwrap_err();
    assert_eq!(ended, ResourceError::NotDone(NotDone::SessionEnded));
}

#[test]
fn a_large_frame_is_not_kept_alive_by_a_small_entry() {
    // A command as it arrives: a slice of a read buffer that also holds other data.
    let frame = Bytes::from([&b"\x01k\x03val"[..], &[0; 4096]].concat());
    let put: Put = postcard::from_bytes(&frame.slice(..6)).unwrap();
    let buffer = frame.as_ptr_range();
    assert!(!buffer.contains(&put.key.as_ptr()) && !buffer.contains(&put.value.as_ptr()));
}

#[test]
fn each_read_has_the_consistency_of_its_handle() {
    let slow = slow::Slow::new(&loopback(), false);
    let map = slow.ready(DistributedMap::<u8, u8>::open(&slow.session(), "/map")).unwrap();
    let replica = map.with_consistency(Consistency::Sequential);
    for (map, expected) in [(replica, Consistency::Sequential), (map, Consistency::Linearizable)] {
        slow.ready(map.get(&0)).unwrap();
        assert_eq!(slow.consistency(), Some(expected));
        slow.ready(map.contains_key(&0)).unwrap();
        assert_eq!(slow.consistency(), Some(expected));
        slow.ready(map.len()).unwrap();
        assert_eq!(slow.consistency(), Some(expected));
    }
}

#[test]
fn handles_and_futures_can_be_sent_between_threads() {
    fn shared<T: Clone + Send + Sync + 'static>(_: &T) {}
    fn sent<T: Send + 'static>(_: T) {}
    let session = loopback().session();
    let handle = ready(Handle::open(&session, "/map", &(), Sharing::Shared)).unwrap();
    let map = DistributedMap::<String, std::rc::Rc<str>>::from_legacy(handle);
    shared(&map);
    assert_eq!(session.id(), SessionId(1));
    let numbers = self::map::<u8>(&session);
    sent((numbers.put("k", &1), numbers.get("k"), numbers.entries(), numbers.get_or_default("k", 1)));
}
