//! Tests of `current_first` and `syncing`. The existing entries and the changes must fit together with no gap
//! or overlap, even if the map changes between pages.

use super::slow::Slow;
use super::*;
use crate::register::bulk_loopback;

#[derive(Clone, Debug)]
enum Step {
    /// Another client sets a key.
    Put(u8),
    Remove(u8),
    Clear,
    /// The next reply arrives.
    Arrive,
    /// The program takes this many changes from the stream.
    Take(u8),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0u8..6).prop_map(Step::Put),
        3 => (0u8..6).prop_map(Step::Remove),
        1 => Just(Step::Clear),
        4 => Just(Step::Arrive),
        5 => (1u8..4).prop_map(Step::Take),
    ]
}

/// Length of the padding in a value. Two values fill a page.
const PADDING: usize = 130 << 10;

type Value = (u64, String);

/// A copy of the map that is built only from what the stream returned.
#[derive(Default)]
struct Copy {
    held: BTreeMap<u8, (u64, Version)>,
    /// The last key that was returned as a current entry.
    shown: Option<u8>,
    /// Version of the last change.
    last: Option<Version>,
}

impl Copy {
    fn take(&mut self, change: MapChange<u8, Value>) {
        let short = |entry: Versioned<Value>| (entry.value.0, entry.version);
        let version = match change {
            MapChange::Current { key, entry } => {
                assert!(self.shown < Some(key), "{key} is shown once, and in order");
                self.shown = Some(key);
                assert_eq!(self.held.insert(key, short(entry)), None, "{key} is shown before it changes");
                return;
            }
            MapChange::Added { key, entry } => {
                let (value, version) = short(entry);
                assert_eq!(self.held.insert(key, (value, version)), None, "{key} is added");
                version
            }
            MapChange::Updated { key, old, new } => {
                let (value, version) = short(new);
                assert_eq!(self.held.insert(key, (value, version)), Some(short(old)), "{key} is updated");
                version
            }
            MapChange::Removed { key, old, version } => {
                assert_eq!(self.held.remove(&key), Some(short(old.unwrap())), "{key} is removed");
                version
            }
            MapChange::Cleared { version } => {
                self.held.clear();
                version
            }
        };
        assert!(self.last < Some(version), "changes come in order");
        self.last = Some(version);
    }
}

/// Takes at most `most` changes from the stream. Returns whether there were fewer.
fn take(stream: &mut MapStream<u8, Value>, copy: &mut Copy, most: u8) -> bool {
    (0..most).any(|_| match poll_once(stream.next()) {
        Poll::Ready(change) => {
            copy.take(change.unwrap());
            false
        }
        Poll::Pending => true,
    })
}

proptest! {
    #[test]
    fn entries_and_changes_add_up_to_the_current_map(
        before in proptest::collection::vec(0u8..6, 0..8),
        steps in proptest::collection::vec(step(), 0..40),
    ) {
        let loopback = bulk_loopback();
        let writer: DistributedMap<u8, Value> =
            ready(DistributedMap::open(&loopback.session(), "/map")).unwrap();
        let mut written = 0;
        let mut put = |key: u8| {
            written += 1;
            ready(writer.put(&key, &(written, "v".repeat(PADDING)))).unwrap();
        };
        before.into_iter().for_each(&mut put);
        let slow = Slow::new(&loopback, false);
        let map: DistributedMap<u8, Value> =
            slow.ready(DistributedMap::open(&slow.session(), "/map")).unwrap();
        let mut stream = slow.ready(map.watch()).unwrap().current_first();

        let mut copy = Copy::default();
        for step in steps {
            match step {
                Step::Put(key) => put(key),
                Step::Remove(key) => drop(ready(writer.remove(&key)).unwrap()),
                Step::Clear => ready(writer.clear()).unwrap(),
                Step::Arrive => drop(slow.arrive()),
                Step::Take(most) => drop(take(&mut stream, &mut copy, most)),
            }
        }
        while !take(&mut stream, &mut copy, u8::MAX) || slow.arrive() {}
        for key in 0u8..6 {
            let held = ready(writer.get_versioned(&key)).unwrap();
            let held = held.map(|held| (held.value.0, held.version));
            prop_assert_eq!(copy.held.get(&key).copied(), held, "{}", key);
        }
    }
}

/// Creates a map with three entries, two per page, and a stream that was not polled yet.
fn three() -> (DistributedMap<u8, Value>, Arc<Slow>, MapStream<u8, Value>) {
    let loopback = loopback();
    let writer: DistributedMap<u8, Value> = ready(DistributedMap::open(&loopback.session(), "/map")).unwrap();
    for key in 1..=3 {
        ready(writer.put(&key, &(0, "v".repeat(PADDING)))).unwrap();
    }
    let slow = Slow::new(&loopback, false);
    let map: DistributedMap<u8, Value> = slow.ready(DistributedMap::open(&slow.session(), "/map")).unwrap();
    let stream = slow.ready(map.watch()).unwrap().current_first();
    (writer, slow, stream)
}

/// Returns the kind and the key of each change that the stream yields.
fn kinds(stream: &mut MapStream<u8, Value>) -> Vec<(char, u8)> {
    let kind = |change| match change {
        Ok(MapChange::Current { key, .. }) => ('=', key),
        Ok(MapChange::Added { key, .. }) => ('+', key),
        Ok(MapChange::Updated { key, .. }) => ('~', key),
        Ok(MapChange::Removed { key, .. }) => ('-', key),
        Ok(MapChange::Cleared { .. }) => ('0', 0),
        Err(end) => panic!("{end}"),
    };
    taken(stream).into_iter().map(kind).collect()
}

#[test]
fn changes_that_a_page_includes_are_dropped_and_later_ones_are_returned() {
    let (writer, slow, mut stream) = three();
    let small = (1, String::new());
    // The servers have read the first page, but its reply has not arrived. These writes come later.
    ready(writer.put(&3, &small)).unwrap();
    ready(writer.put(&1, &small)).unwrap();
    assert_eq!(kinds(&mut stream), []);
    assert!(slow.arrive());
    // The second page is read after the first was returned, so it includes the write of key 3.
    assert_eq!(kinds(&mut stream), [('=', 1), ('=', 2)]);
    ready(writer.remove(&2)).unwrap();
    assert!(slow.arrive());
    assert_eq!(kinds(&mut stream), [('~', 1), ('=', 3), ('-', 2)]);
    assert!(!slow.arrive());
}

#[test]
fn a_clearing_is_returned_only_after_the_first_page() {
    let (writer, slow, mut stream) = three();
    assert!(slow.arrive());
    assert!(matches!(poll_once(stream.next()), Poll::Ready(Ok(MapChange::Current { key: 1, .. }))));
    ready(writer.clear()).unwrap();
    ready(writer.put(&9, &(1, String::new()))).unwrap();
    assert_eq!(kinds(&mut stream), [('=', 2)]);
    assert!(slow.arrive());
    assert_eq!(kinds(&mut stream), [('0', 0), ('=', 9)]);

    let (writer, slow, stream) = three();
    ready(writer.clear()).unwrap();
    // `current_first` starts again, and reads the first page after the clearing.
    let mut stream = stream.current_first();
    slow.arrive_all();
    assert_eq!(kinds(&mut stream), []);
}

#[test]
fn a_stream_can_lag_while_pages_are_read() {
    let (writer, slow, stream) = three();
    drop(stream);
    let map: DistributedMap<u8, Value> = slow.ready(DistributedMap::open(&slow.session(), "/map")).unwrap();
    let mut stream = slow.ready(map.with_queue(2).watch()).unwrap().current_first();
    for n in 0..3 {
        ready(writer.put(&1, &(n, String::new()))).unwrap();
    }
    assert_eq!(taken(&mut stream).len(), 0);
    slow.arrive_all();
    let first: Vec<_> = taken(&mut stream).into_iter().map(|change| change.is_ok()).collect();
    assert_eq!(first, [true, true]);
    slow.arrive_all();
    // The queue had room for two of the three changes. The stream does not know what it has missed, so it
    // ends.
    let rest = taken(&mut stream);
    assert_eq!(rest.last(), Some(&Err(WatchEnd::Lagged)));
}

#[test]
fn a_stream_ends_if_the_current_entries_cannot_be_read() {
    let loopback = loopback();
    let session = loopback.session();
    let stream = ready(map::<u8>(&session).watch()).unwrap();
    loopback.close(session.id());
    let mut stream = stream.current_first();
    assert_eq!(taken(&mut stream), [Err(WatchEnd::SessionEnded)]);
}

proptest! {
    #[test]
    fn at_the_marker_the_copy_is_a_state_that_the_map_had(
        before in proptest::collection::vec(0u8..6, 0..6),
        steps in proptest::collection::vec(step(), 0..25),
    ) {
        let loopback = bulk_loopback();
        let writer: DistributedMap<u8, Value> =
            ready(DistributedMap::open(&loopback.session(), "/map")).unwrap();
        let padding = "v".repeat(PADDING);
        let mut state = BTreeMap::new();
        for key in before {
            ready(writer.put(&key, &(0, padding.clone()))).unwrap();
            state.insert(key, 0);
        }
        let slow = Slow::new(&loopback, false);
        let map: DistributedMap<u8, Value> =
            slow.ready(DistributedMap::open(&slow.session(), "/map")).unwrap();
        let mut stream = slow.ready(map.watch()).unwrap().syncing();
        prop_assert_eq!(ready(stream.next()), Ok(SyncItem::Restart));

        let (mut copy, mut states, mut markers) = (Copy::default(), vec![state.clone()], 0);
        let drain = std::iter::repeat_n([Step::Arrive, Step::Take(u8::MAX)], 6).flatten();
        for (number, step) in (1..).zip(steps.into_iter().chain(drain)) {
            match step {
                Step::Put(key) => {
                    ready(writer.put(&key, &(number, padding.clone()))).unwrap();
                    state.insert(key, number);
                }
                Step::Remove(key) => drop((ready(writer.remove(&key)).unwrap(), state.remove(&key))),
                Step::Clear => {
                    ready(writer.clear()).unwrap();
                    state.clear();
                }
                Step::Arrive => drop(slow.arrive()),
                Step::Take(most) => for _ in 0..most {
                    let Poll::Ready(item) = poll_once(stream.next()) else { break };
                    match item.unwrap() {
                        SyncItem::Change(change) => copy.take(change),
                        SyncItem::Synced => markers += 1,
                        SyncItem::Restart => panic!("there is no gap"),
                    }
                    let held = BTreeMap::from_iter(copy.held.iter().map(|(key, held)| (*key, held.0)));
                    prop_assert!(markers == 0 || states.contains(&held), "{:?} isn't in {:?}", held, states);
                },
            }
            states.push(state.clone());
        }
        prop_assert_eq!(markers, 1);
    }
}

/// Returns a character for each item that the stream yields without waiting.
fn items(stream: &mut SyncStream<MapChange<u8, u8>>) -> String {
    let symbol = |item| match item {
        Ok(SyncItem::Restart) => '[',
        Ok(SyncItem::Change(MapChange::Current { .. })) => '=',
        Ok(SyncItem::Change(_)) => '~',
        Ok(SyncItem::Synced) => ']',
        Err(WatchEnd::Unreadable(_)) => '?',
        Err(end) => panic!("{end}"),
    };
    std::iter::from_fn(|| match poll_once(stream.next()) {
        Poll::Ready(item) => Some(symbol(item)),
        Poll::Pending => None,
    })
    .collect()
}

#[test]
fn the_marker_follows_the_existing_entries_at_the_start_and_after_a_gap() {
    let loopback = loopback();
    let client = loopback.recovering();
    let session: Arc<dyn Session> = client.clone();
    let map: DistributedMap<u8, u8> = ready(DistributedMap::open(&session, "/map")).unwrap();
    let writer: DistributedMap<u8, u16> = ready(DistributedMap::open(&loopback.session(), "/map")).unwrap();
    // The last value is unreadable as a `u8`.
    for (key, value) in [(1, 1), (2, 2), (3, 300)] {
        ready(writer.put(&key, &value)).unwrap();
    }
    let watches = [ready(map.watch()), ready(map.watch_key(&1)), ready(map.watch_range(7..))];
    let mut streams = watches.map(|watch| watch.unwrap().syncing());
    assert_eq!(streams.each_mut().map(items), ["[==?]", "[=]", "[]"]);
    ready(writer.put(&1, &0)).unwrap();
    assert_eq!(streams.each_mut().map(items), ["~", "~", ""]);

    loopback.expire(session.id());
    ready(writer.remove(&1)).unwrap();
    loopback.recover(&client);
    assert_eq!(streams.each_mut().map(items), ["[=?]", "[]", "[]"]);
}
