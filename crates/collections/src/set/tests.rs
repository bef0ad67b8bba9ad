//! Tests that compare sets and multimaps with the standard library's collections.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::{ResourceError, Session, StreamItem};
use atomix_testkit::loopback::ready;
use proptest::prelude::*;

use crate::register::loopback;
use crate::{DistributedMap, DistributedMultiMap, DistributedSet, SetChange, SyncItem};

proptest! {
    // Rule: L12
    #[test]
    fn a_set_does_what_one_of_the_standard_library_does(steps in proptest::collection::vec((0u8..4, 0u16..4), 1..40)) {
        let loopback = loopback();
        let set: DistributedSet<u16> = ready(DistributedSet::open(&loopback.session(), "/set")).unwrap();
        let mut changes = ready(set.watch()).unwrap();
        let mut model = BTreeSet::new();
        for (step, value) in steps {
            let expected = match step {
                0 | 1 => {
                    let is_new = model.insert(value);
                    prop_assert_eq!(ready(set.add(&value)), Ok(is_new));
                    is_new.then_some(SetChange::Added(value))
                }
                2 => {
                    let was_there = model.remove(&value);
                    prop_assert_eq!(ready(set.remove(&value)), Ok(was_there));
                    was_there.then_some(SetChange::Removed(value))
                }
                _ => {
                    prop_assert_eq!(ready(set.clear()), Ok(()));
                    let had_any = !model.is_empty();
                    model.clear();
                    had_any.then_some(SetChange::Cleared)
                }
            };
            if let Some(expected) = expected {
                prop_assert_eq!(ready(changes.next()), Ok(expected));
            }
            prop_assert_eq!(ready(set.contains(&value)), Ok(model.contains(&value)));
            prop_assert_eq!(ready(set.range(..).all()).unwrap(), model.iter().copied().collect::<Vec<_>>());
            prop_assert_eq!(ready(set.len()), Ok(model.len() as u64));
        }
        for value in &model {
            ready(set.remove(value)).unwrap();
        }
        loopback.assert_undone();
    }

    // Rule: L12
    #[test]
    fn a_multimap_is_a_set_of_pairs(
        steps in proptest::collection::vec((0u8..6, 0usize..4, 0u16..3), 1..test_sizes::pick(20_usize, 40)),
    ) {
        let keys = ["", "a", "a\0", "ab"];
        let loopback = loopback();
        let map: DistributedMultiMap<String, u16> =
            ready(DistributedMultiMap::open(&loopback.session(), "/map")).unwrap();
        let mut changes = ready(map.watch_key("a")).unwrap();
        let mut model = BTreeSet::new();
        for (step, key, value) in steps {
            let key = keys[key];
            let before = model.clone();
            match step {
                0..=3 => prop_assert_eq!(ready(map.put(key, &value)), Ok(model.insert((key, value)))),
                4 => prop_assert_eq!(ready(map.remove(key, &value)), Ok(model.remove(&(key, value)))),
                _ => {
                    let removed: Vec<u16> =
                        before.iter().filter(|(held, _)| *held == key).map(|(_, value)| *value).collect();
                    prop_assert_eq!(ready(map.remove_all(key)).unwrap(), removed);
                    model.retain(|(held, _)| *held != key);
                }
            }
            for (_, value) in before.difference(&model).filter(|(key, _)| *key == "a") {
                prop_assert_eq!(ready(changes.next()), Ok(SetChange::Removed(("a".to_owned(), *value))));
            }
            for (_, value) in model.difference(&before).filter(|(key, _)| *key == "a") {
                prop_assert_eq!(ready(changes.next()), Ok(SetChange::Added(("a".to_owned(), *value))));
            }
            let held: Vec<u16> = model.iter().filter(|(held, _)| *held == key).map(|(_, value)| *value).collect();
            prop_assert_eq!(ready(map.contains_key(key)), Ok(!held.is_empty()));
            prop_assert_eq!(ready(map.get(key)).unwrap(), held);
            prop_assert_eq!(ready(map.contains(key, &value)), Ok(model.contains(&(key, value))));
            prop_assert_eq!(ready(map.len()), Ok(model.len() as u64));
            prop_assert_eq!(ready(map.pairs().all()).unwrap().len(), model.len());
        }
        for key in keys {
            ready(map.remove_all(key)).unwrap();
        }
        loopback.assert_undone();
    }
}

#[test]
fn what_has_a_time_to_live_goes() {
    let loopback = loopback();
    let session = loopback.session();
    let set: DistributedSet<u8> = ready(DistributedSet::open(&session, "/set")).unwrap();
    let map: DistributedMultiMap<u8, u8> = ready(DistributedMultiMap::open(&session, "/map")).unwrap();
    let ttl = Duration::from_secs(1);
    assert_eq!(ready(set.with_ttl(ttl).add(&1)), Ok(true));
    assert_eq!(ready(map.with_ttl(ttl).put(&1, &1)), Ok(true));
    assert_eq!(ready(set.add(&1)), Ok(false), "it stays as it is");
    loopback.advance(ttl);
    assert_eq!((ready(set.len()), ready(map.contains_key(&1))), (Ok(0), Ok(false)));
}

#[test]
fn a_stream_of_pairs_goes_on_after_a_recovery_and_skips_heartbeats() {
    let loopback = loopback();
    let client = loopback.recovering();
    let session: Arc<dyn Session> = client.clone();
    let map: DistributedMultiMap<u8, u8> = ready(DistributedMultiMap::open(&session, "/map")).unwrap();
    let mut changes = ready(map.watch_key(&1)).unwrap().resubscribing();
    loopback.expire(client.id());
    loopback.recover(&client);
    assert_eq!(ready(changes.next()), Ok(StreamItem::Gap));
    for value in [2, 2, 3] {
        ready(map.put_for(&1, &value, Duration::from_secs(1))).unwrap();
    }
    for value in [2, 3] {
        assert_eq!(ready(changes.next()), Ok(StreamItem::Value(SetChange::Added((1, value)))));
    }
}

#[test]
fn each_kind_keeps_its_path() {
    let session = loopback().session();
    let _set: DistributedSet<u8> = ready(DistributedSet::open(&session, "/set")).unwrap();
    let error = ready(DistributedMap::<u8, u8>::open(&session, "/set")).unwrap_err();
    assert!(matches!(error, ResourceError::WrongKind { .. }), "{error}");
    assert!(error.to_string().contains("set"), "{error}");
}

#[test]
fn a_set_is_synced_again_after_it_lags() {
    let mut set: DistributedSet<u8> = ready(DistributedSet::open(&loopback().session(), "/set")).unwrap();
    set.0 = set.0.with_queue(1);
    let mut stream = ready(set.watch()).unwrap().syncing();
    let mut next = || ready(stream.next()).unwrap();
    assert_eq!([next(), next()], [SyncItem::Restart, SyncItem::Synced]);
    ready(set.add(&1)).unwrap();
    ready(set.add(&2)).unwrap();
    assert_eq!([next(), next()], [SyncItem::Change(SetChange::Added(1)), SyncItem::Restart]);
    assert_eq!([next(), next()], [1, 2].map(|value| SyncItem::Change(SetChange::Current(value))));
    assert_eq!(next(), SyncItem::Synced);
}
