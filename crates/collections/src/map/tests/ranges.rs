//! Tests of ranges, TTLs, value comparisons and copying between maps, some of which use a reference model.

use std::ops::{Bound, RangeBounds};
use std::time::Duration;

use super::*;
use crate::register::bulk_loopback;

type Numbers = DistributedMap<u16, u16>;
/// The value of each key, and when it expires.
type Model = BTreeMap<u16, (u16, Option<u64>)>;
type Keys = (Bound<u16>, Bound<u16>);

#[derive(Clone, Debug)]
enum Step {
    /// The third field is the time to live, in seconds.
    Put(u16, u16, Option<u64>),
    PutIfAbsent(u16, u16, Option<u64>),
    ReplaceValue(u16, u16, u16),
    RemoveValue(u16, u16),
    /// Adds to the value, or removes it if it is odd.
    Update(u16),
    RemoveRange(Keys),
    Clear,
    /// This many seconds pass.
    Wait(u64),
    Range(Keys, bool, u64),
    /// The servers restore a snapshot.
    Restore,
}

fn key() -> impl Strategy<Value = u16> {
    // These have encodings of three lengths.
    prop_oneof![Just(0u16), Just(7), Just(200), Just(300), Just(301)]
}

fn keys() -> impl Strategy<Value = Keys> {
    let bound = || {
        prop_oneof![key().prop_map(Bound::Included), key().prop_map(Bound::Excluded), Just(Bound::Unbounded)]
    };
    (bound(), bound())
}

fn step() -> impl Strategy<Value = Step> {
    let value = || 0u16..4;
    let ttl = || proptest::option::of(1u64..4);
    prop_oneof![
        6 => (key(), value(), ttl()).prop_map(|(key, value, ttl)| Step::Put(key, value, ttl)),
        2 => (key(), value(), ttl()).prop_map(|(key, value, ttl)| Step::PutIfAbsent(key, value, ttl)),
        2 => (key(), value(), value()).prop_map(|(key, old, new)| Step::ReplaceValue(key, old, new)),
        2 => (key(), value()).prop_map(|(key, value)| Step::RemoveValue(key, value)),
        2 => key().prop_map(Step::Update),
        1 => keys().prop_map(Step::RemoveRange),
        1 => Just(Step::Clear),
        2 => (1u64..3).prop_map(Step::Wait),
        3 => (keys(), any::<bool>(), 0u64..5).prop_map(|(keys, back, limit)| Step::Range(keys, back, limit)),
        1 => Just(Step::Restore),
    ]
}

fn check(loopback: &Loopback, map: &Numbers, model: &mut Model, now: &mut u64, step: &Step) {
    let with =
        |ttl: Option<u64>| ttl.map_or_else(|| map.clone(), |ttl| map.with_ttl(Duration::from_secs(ttl)));
    let held = |model: &Model, key: u16| model.get(&key).map(|(value, _)| *value);
    match step.clone() {
        Step::Put(key, value, ttl) => {
            assert_eq!(ready(with(ttl).put(&key, &value)), Ok(held(model, key)));
            model.insert(key, (value, ttl.map(|ttl| *now + ttl)));
        }
        Step::PutIfAbsent(key, value, ttl) => {
            assert_eq!(ready(with(ttl).put_if_absent(&key, &value)), Ok(held(model, key)));
            model.entry(key).or_insert((value, ttl.map(|ttl| *now + ttl)));
        }
        Step::ReplaceValue(key, old, new) => {
            let is_equal = held(model, key) == Some(old);
            assert_eq!(ready(map.replace_value(&key, &old, &new)), Ok(is_equal));
            model.extend(is_equal.then_some((key, (new, None))));
        }
        Step::RemoveValue(key, old) => {
            let is_equal = held(model, key) == Some(old);
            assert_eq!(ready(map.remove_value(&key, &old)), Ok(is_equal));
            model.retain(|held, _| !is_equal || *held != key);
        }
        Step::Update(key) => {
            let change = |value: Option<u16>| match value {
                Some(value) if value % 2 == 1 => None,
                value => Some(value.unwrap_or(0) + 3),
            };
            let new = change(held(model, key));
            assert_eq!(ready(map.update(&key, change)), Ok(new));
            let deadline = model.remove(&key).and_then(|(_, deadline)| deadline);
            model.extend(new.map(|new| (key, (new, deadline))));
        }
        Step::RemoveRange(keys) => {
            let before = model.len();
            model.retain(|key, _| !keys.contains(key));
            assert_eq!(ready(map.remove_range(keys)), Ok(before - model.len()));
        }
        Step::Clear => {
            ready(map.clear()).unwrap();
            model.clear();
        }
        Step::Wait(seconds) => {
            loopback.advance(Duration::from_secs(seconds));
            *now += seconds;
            model.retain(|_, (_, until)| until.is_none_or(|until| until > *now));
        }
        Step::Range(keys, is_backwards, limit) => {
            let mut expected: Vec<_> = model.iter().map(|(key, (value, _))| (*key, *value)).collect();
            expected.retain(|(key, _)| keys.contains(key));
            let mut found = map.range(keys).limit(limit);
            if is_backwards {
                expected.reverse();
                found = found.backwards();
            }
            expected.truncate(limit as usize);
            assert_eq!(ready(found.all()), Ok(expected));
        }
        Step::Restore => drop(loopback.snapshot_and_restore(register(Registry::new()))),
    }
}

/// What a stream has told adds up to what the range holds.
fn follow(stream: &mut MapStream<u16, u16>, copy: &mut BTreeMap<u16, u16>) {
    for change in taken(stream) {
        match change.unwrap() {
            MapChange::Current { key, entry } | MapChange::Added { key, entry } => {
                assert_eq!(copy.insert(key, entry.value), None);
            }
            MapChange::Updated { key, old, new } => {
                assert_eq!(copy.insert(key, new.value), Some(old.value));
            }
            MapChange::Removed { key, old, .. } => assert_eq!(copy.remove(&key), Some(old.unwrap().value)),
            MapChange::Cleared { .. } => copy.clear(),
        }
    }
}

proptest! {
    // Rule: L11 L13
    #[test]
    fn maps_match_a_reference_model(
        watched in keys(),
        steps in proptest::collection::vec((any::<bool>(), step()), 1..test_sizes::pick(30_usize, 60)),
    ) {
        let loopback = loopback();
        let maps = [(), ()].map(|()| ready(Numbers::open(&loopback.session(), "/map")).unwrap());
        let views = maps.each_ref().map(|map| ready(map.view()).unwrap());
        let mut model = Model::new();
        let mut now = 0;
        let mut copy = BTreeMap::new();
        let mut stream = ready(maps[0].watch_range(watched)).unwrap().current_first();
        for (client, step) in &steps {
            check(&loopback, &maps[usize::from(*client)], &mut model, &mut now, step);
            let entries: Vec<_> = model.iter().map(|(key, (value, _))| (*key, *value)).collect();
            for view in &views {
                prop_assert_eq!(view.entries().unwrap(), entries.clone(), "after {:?}", step);
            }
            follow(&mut stream, &mut copy);
            let expected = entries.into_iter().filter(|(key, _)| watched.contains(key));
            prop_assert_eq!(copy.clone(), expected.collect::<BTreeMap<_, _>>(), "after {:?}", step);
        }
        // Each entry goes by itself: `clear` would reset the counters.
        for key in model.keys() {
            ready(maps[0].remove(key)).unwrap();
        }
        loopback.assert_undone();
    }
}

#[test]
fn more_entries_than_one_page_holds_are_read_in_both_directions_and_removed() {
    let session = bulk_loopback().session();
    let map = ready(Numbers::open(&session, "/map")).unwrap();
    let all: Vec<(u16, u16)> = (0..20_000).map(|key| (key, key)).collect();
    for (key, value) in &all {
        ready(map.put(key, value)).unwrap();
    }
    assert_eq!(ready(map.entries()).unwrap(), all);
    assert!(ready(map.range(..).backwards().all()).unwrap().iter().rev().eq(&all));
    assert_eq!(ready(map.range(5_000u16..).limit(15_000).all()).unwrap(), all[5_000..]);
    assert_eq!(ready(map.remove_range(100u16..)), Ok(19_900));
    assert_eq!(ready(map.entries()).unwrap(), all[..100]);
}

#[test]
fn text_is_found_by_what_it_begins_with() {
    let session = loopback().session();
    let map: DistributedMap<String, u8> = ready(DistributedMap::open(&session, "/map")).unwrap();
    let keys = ["", "a", "a\0", "a\0b", "ab", "a\u{10ffff}", "b", "é", "日本"];
    for key in keys {
        ready(map.put(key, &1)).unwrap();
    }
    for prefix in keys {
        let found = ready(map.starting_with(prefix).all()).unwrap();
        let mut expected: Vec<_> = keys.iter().filter(|key| key.starts_with(prefix)).collect();
        expected.sort_unstable();
        assert!(found.iter().map(|(key, _)| key).eq(expected), "{prefix:?}: {found:?}");
    }
}

#[test]
fn a_map_of_the_first_release_names_the_remedy_and_moves() {
    let session = bulk_loopback().session();
    let old = map::<u8>(&session);
    for n in 0..2_000 {
        ready(old.put(&n.to_string(), &1)).unwrap();
    }
    let refused = [
        ready(old.put_for("k", &1, Duration::from_secs(1))).unwrap_err(),
        ready(old.starting_with("k").all()).unwrap_err(),
        ready(old.remove_range(..)).unwrap_err(),
        ready(old.watch_range(..)).unwrap_err(),
    ];
    for error in refused {
        assert!(error.is_not_done() && error.to_string().contains("/map uses the map format of"), "{error}");
        assert!(error.to_string().contains("`copy_from`"), "{error}");
    }
    assert_eq!(ready(old.update("1", |_| Some(2))), Ok(Some(2)), "this needs no new operation");

    let new: DistributedMap<String, u8> = ready(DistributedMap::open(&session, "/new")).unwrap();
    let mut copying = ready(new.copy_from(&old)).unwrap();
    assert_eq!(ready(new.len()), Ok(2_000));
    ready(old.clear()).unwrap();
    ready(old.put("last", &7)).unwrap();
    assert_eq!(ready(copying.catch_up()), Ok(2_001));
    ready(old.put("last", &8)).unwrap();
    ready(copying.finish()).unwrap();
    assert_eq!(ready(new.entries()), Ok(vec![("last".to_owned(), 8)]));
}

#[test]
fn a_value_that_was_written_without_a_new_field_is_equal() {
    #[derive(Serialize, serde::Deserialize)]
    struct Old {
        name: String,
    }
    #[derive(Serialize, serde::Deserialize)]
    struct New {
        name: String,
        #[serde(default)]
        age: u8,
    }
    let session = loopback().session();
    let old: DistributedMap<u8, Old> = ready(DistributedMap::open(&session, "/map")).unwrap();
    let new: DistributedMap<u8, New> = ready(DistributedMap::open(&session, "/map")).unwrap();
    ready(old.put(&1, &Old { name: "ada".into() })).unwrap();
    let ada = |age| New { name: "ada".into(), age };
    assert_eq!(ready(new.replace_value(&1, &ada(1), &ada(2))), Ok(false));
    assert_eq!(ready(new.replace_value(&1, &ada(0), &ada(2))), Ok(true));
    assert_eq!(ready(new.remove_value(&1, &ada(2))), Ok(true));
}

#[test]
fn a_copy_that_failed_half_way_brings_no_removed_key_back() {
    let session = loopback().session();
    let open = |path| ready(DistributedMap::<u8, u8>::open(&session, path)).unwrap();
    let (old, new) = (open("/old"), open("/new"));
    let mut copying = ready(new.copy_from(&old)).unwrap();
    ready(old.put(&1, &1)).unwrap();
    let words: DistributedMap<u8, String> = ready(DistributedMap::open(&session, "/old")).unwrap();
    ready(words.put(&2, "no number")).unwrap();
    ready(copying.catch_up()).unwrap_err();
    assert_eq!(ready(new.entries()), Ok(vec![(1, 1)]));
    ready(old.clear()).unwrap();
    ready(copying.finish()).unwrap();
    assert_eq!(ready(new.entries()), Ok(vec![]));
}
