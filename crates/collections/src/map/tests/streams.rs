//! Tests of streams with large values or bursts of changes, and of resubscribing.

use std::time::Duration;

use atomix_resource::{Resubscribing, StreamItem, management};
use atomix_session::EVENT_ROOM;

use super::watching::short;
use super::*;
use crate::map::Prefix;

/// A value with which a write is just within the limit.
fn largest(letter: &str) -> String {
    letter.repeat(limits::COMMAND_BYTES - 100)
}

fn open(session: &Arc<dyn Session>, path: &str) -> DistributedMap<String, String> {
    ready(DistributedMap::open(session, path)).unwrap()
}

/// Opens a map of the current kind.
pub(super) fn table<V: Serialize + DeserializeOwned>(
    session: &Arc<dyn Session>,
) -> DistributedMap<String, V> {
    ready(DistributedMap::open(session, "/map")).unwrap()
}

#[test]
fn e7_the_change_of_the_largest_value_arrives_once_all_servers_have_room_for_it() {
    for level in [0, 1] {
        let map = open(&Loopback::new(register(Registry::new()).as_of(EVENT_ROOM, level)).session(), "/map");
        ready(map.put("key", &largest("a"))).unwrap();
        let mut changes = ready(map.watch()).unwrap();
        ready(map.put("key", &largest("b"))).unwrap();
        assert_eq!(ready(changes.next()).err(), (level == 0).then_some(WatchEnd::Lagged));
    }
}

#[test]
fn e7_large_values_of_several_maps_expire_without_ending_a_watch() {
    let loopback = loopback();
    let session = loopback.session();
    let maps = ["/a", "/b", "/c", "/d", "/e"].map(|path| open(&session, path));
    for map in &maps {
        ready(map.put_for("key", &largest("a"), Duration::from_secs(1))).unwrap();
    }
    ready(maps[0].put("other", &largest("a"))).unwrap();
    let mut streams = maps.each_ref().map(|map| ready(map.watch_key("key")).unwrap());
    let mut of_other = ready(maps[0].watch_key("other")).unwrap();
    loopback.advance(Duration::from_secs(2));
    ready(maps[0].put("other", &largest("b"))).unwrap();
    assert!(matches!(ready(of_other.next()), Ok(MapChange::Updated { .. })));
    for _ in &maps {
        loopback.advance(Duration::from_millis(1));
    }
    for stream in &mut streams {
        assert!(matches!(ready(stream.next()), Ok(MapChange::Removed { .. })));
    }
}

#[test]
fn a_stuck_reader_keeps_no_more_than_the_limit_in_bytes() {
    let map = open(&loopback().session(), "/map");
    let (mut stuck, mut quick) = (ready(map.watch()).unwrap(), ready(map.watch()).unwrap());
    for _ in 0..40 {
        ready(map.put("key", &largest("a"))).unwrap();
        ready(quick.next()).unwrap();
    }
    // Each change but the first has two values.
    assert_eq!(std::iter::from_fn(|| ready(stuck.next()).ok()).count(), limits::STREAM_BYTES / (2 << 20));
    assert_eq!(ready(stuck.next()), Err(WatchEnd::Lagged));
}

#[test]
fn handles_of_one_map_get_the_changes_of_their_own_scopes() {
    let loopback = loopback();
    let session = loopback.session();
    let prefixes = ["", "a", "ab", "ab", "b"];
    let mut streams: Vec<_> =
        prefixes.map(|prefix| ready(table::<u8>(&session).watch_range(Prefix(prefix))).unwrap()).into();
    // The first handle has made the dispatcher, and the others need it.
    drop(streams.remove(0));
    drop(streams.remove(1));
    loopback.snapshot_and_restore(register(Registry::new()));
    let writer = table::<u8>(&session);
    for key in ["abc", "a", "c"] {
        ready(writer.put(key, &1)).unwrap();
    }
    let changes: Vec<_> = streams.iter_mut().map(|stream| short(stream).join(" ")).collect();
    assert_eq!(changes, ["+abc1 +a1", "+abc1", ""]);
    ready(writer.remove_range(Prefix("a"))).unwrap();
    streams.drain(..2).for_each(drop);
    let mut others = ["c", "d"].map(|key| ready(writer.watch_key(key)).unwrap());
    ready(writer.clear()).unwrap();
    assert_eq!(others.each_mut().map(|stream| taken(stream).len()), [1, 0]);
}

/// Returns the items that have arrived, in short.
fn items(stream: &mut Resubscribing<MapChange<String, u8>, WatchEnd>) -> Vec<String> {
    let mut items = Vec::new();
    while let Poll::Ready(item) = poll_once(pin!(stream.next())) {
        match item {
            Ok(StreamItem::Gap) => items.push("gap".into()),
            Ok(StreamItem::Value(MapChange::Current { key, .. })) => items.push(format!("={key}")),
            Ok(StreamItem::Value(MapChange::Added { key, .. })) => items.push(format!("+{key}")),
            Ok(other) => panic!("{other:?}"),
            Err(end) => return [items, vec![format!("{end:?}")]].concat(),
        }
    }
    items
}

#[test]
fn s14_a_stream_subscribes_again_after_a_recovery_and_after_lagging() {
    let loopback = loopback();
    let client = loopback.recovering();
    let other = loopback.session();
    let writer = map::<u8>(&other);
    let reader = map::<u8>(&(client.clone() as Arc<dyn Session>)).with_queue(1);
    let put = |key| ready(writer.put(key, &1)).unwrap();
    let mut plain = ready(reader.watch()).unwrap().resubscribing();
    let mut current = ready(reader.watch()).unwrap().current_first().resubscribing();
    drop(reader);
    put("a");
    loopback.expire(client.id());
    put("b");
    assert_eq!([items(&mut plain), items(&mut current)], [["+a"], ["+a"]]);
    loopback.recover(&client);
    assert_eq!(items(&mut plain), ["gap"]);
    assert_eq!(items(&mut current), ["gap", "=a", "=b"]);
    drop(current);

    put("c");
    put("d");
    assert_eq!(items(&mut plain), ["+c", "gap"]);
    assert_eq!(watches(&loopback).len(), 1);

    loopback.expire(client.id());
    ready(management::delete(&other, "/map", false)).unwrap();
    loopback.recover(&client);
    assert_eq!([items(&mut plain), items(&mut plain)], [["Deleted"], ["Deleted"]]);
}

#[test]
fn a_resubscribing_stream_ends_with_a_client_that_does_not_recover() {
    let loopback = loopback();
    let session = loopback.session();
    let mut changes = ready(map::<u8>(&session).watch()).unwrap().resubscribing();
    loopback.expire(session.id());
    assert_eq!(items(&mut changes), ["SessionEnded"]);
}

#[test]
fn an_unreadable_old_value_hides_no_change() {
    let loopback = loopback();
    let map: DistributedMap<u8, u8> = ready(DistributedMap::open(&loopback.session(), "/map")).unwrap();
    let writer: DistributedMap<u16, u16> = ready(DistributedMap::open(&loopback.session(), "/map")).unwrap();
    for key in [1, 2, 300] {
        ready(writer.put(&key, &300)).unwrap();
    }
    let mut changes = ready(map.watch()).unwrap();
    ready(writer.put(&1, &7)).unwrap();
    assert!(matches!(ready(changes.next()), Ok(MapChange::Added { key: 1, entry }) if entry.value == 7));
    ready(writer.remove(&2)).unwrap();
    assert!(matches!(ready(changes.next()), Ok(MapChange::Removed { key: 2, old: None, .. })));
    // A change can't be reported without its key.
    ready(writer.remove(&300)).unwrap();
    assert!(matches!(ready(changes.next()), Err(WatchEnd::Unreadable(_))));
}
