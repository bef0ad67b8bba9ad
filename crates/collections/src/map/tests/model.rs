//! Compares current and legacy maps with a reference model, checking both the commands of two clients and the
//! changes in their streams.

use atomix_coordination::DistributedLock;

use super::*;
use crate::map::table::Table;

#[derive(Clone, Debug)]
enum Step {
    Put(u8, u16),
    PutIfAbsent(u8, u16),
    Replace(u8, u16),
    /// Uses the version of the entry plus this offset.
    ReplaceIf(u8, i8, u16),
    Remove(u8),
    RemoveIf(u8, i8),
    Clear,
    Get(u8),
    Entries,
    /// The servers restore a snapshot.
    Restore,
    /// Creates a stream of one key or all keys. The flag adds the current entries.
    Watch(Option<u8>, bool),
    /// Takes all changes from the streams.
    Take,
    /// Drops the second-to-last stream.
    Drop,
}

/// Draws the arguments of an operation of the first release. The handle has a method for each.
fn step(drawn: &test_histories::Step) -> Step {
    // There are few keys, so that steps often use the same one. 7 and 200 have encodings of different
    // lengths.
    let key = drawn.pick(&[7, 8, 200]);
    let off = drawn.pick(&[0, 0, -1, 1]);
    let value = drawn.below(1 << 16) as u16;
    match drawn.unfenced() {
        "Put" => Step::Put(key, value),
        "PutIfAbsent" => Step::PutIfAbsent(key, value),
        "Replace" => Step::Replace(key, value),
        "ReplaceIf" => Step::ReplaceIf(key, off, value),
        "Remove" => Step::Remove(key),
        "RemoveIf" => Step::RemoveIf(key, off),
        "Clear" => Step::Clear,
        "Get" | "ContainsKey" => Step::Get(key),
        "Entries" | "Len" => Step::Entries,
        "Watch" => Step::Watch(drawn.pick(&[None, Some(key)]), drawn.one_in(2)),
        "Unwatch" => Step::Drop,
        "Restore" => Step::Restore,
        "Take" => Step::Take,
        _ => drawn.unknown(),
    }
}

fn registry() -> Registry {
    atomix_coordination::register(register(Registry::new()))
}

/// The reference model: value and version of each key.
type Model = BTreeMap<u16, (u16, u64)>;

fn check(loopback: &Loopback, map: &DistributedMap<u16, u16>, model: &mut Model, step: &Step) {
    let value_of = |held: Option<&(u16, u64)>| held.map(|(value, _)| *value);
    // Returns the version of the entry plus `off`, or any version if the key is absent.
    let version = |model: &Model, key: u16, off: i8| {
        serde_version(model.get(&key).map_or(1, |(_, version)| version.wrapping_add_signed(off.into())))
    };
    match *step {
        Step::Put(key, value) => {
            let before = ready(map.put(&key.into(), &value)).unwrap();
            assert_eq!(before, value_of(model.insert(key.into(), (value, index(loopback))).as_ref()));
        }
        Step::PutIfAbsent(key, value) => {
            let held = ready(map.put_if_absent(&key.into(), &value)).unwrap();
            assert_eq!(held, value_of(model.get(&key.into())));
            model.entry(key.into()).or_insert((value, index(loopback)));
        }
        Step::Replace(key, value) => {
            let before = ready(map.replace(&key.into(), &value)).unwrap();
            assert_eq!(before, value_of(model.get(&key.into())));
            model.entry(key.into()).and_modify(|held| *held = (value, index(loopback)));
        }
        Step::ReplaceIf(key, off, value) => {
            let version = version(model, key.into(), off);
            let replaced = ready(map.replace_if(&key.into(), version, &value)).unwrap();
            let expected = off == 0 && model.contains_key(&key.into());
            assert_eq!(replaced.map(|version| version.index().0), expected.then(|| index(loopback)));
            if expected {
                model.insert(key.into(), (value, index(loopback)));
            }
        }
        Step::Remove(key) => {
            let before = ready(map.remove(&key.into())).unwrap();
            assert_eq!(before, value_of(model.remove(&key.into()).as_ref()));
        }
        Step::RemoveIf(key, off) => {
            let version = version(model, key.into(), off);
            let removed = ready(map.remove_if(&key.into(), version)).unwrap();
            assert_eq!(removed, off == 0 && model.contains_key(&key.into()));
            if removed {
                model.remove(&key.into());
            }
        }
        Step::Clear => {
            ready(map.clear()).unwrap();
            model.clear();
        }
        Step::Get(key) => {
            let held = model.get(&key.into());
            let found = ready(map.get_versioned(&key.into())).unwrap();
            assert_eq!(found.map(|found| (found.value, found.version.index().0)), held.copied());
            assert_eq!(ready(map.get(&key.into())).unwrap(), value_of(held));
            assert_eq!(ready(map.contains_key(&key.into())).unwrap(), held.is_some());
            let expected = value_of(held).unwrap_or(9);
            assert_eq!(ready(map.get_or_default(&key.into(), 9)).unwrap(), expected);
        }
        Step::Entries => {
            let mut entries = ready(map.entries()).unwrap();
            entries.sort_unstable();
            let expected: Vec<_> = model.iter().map(|(key, (value, _))| (*key, *value)).collect();
            assert_eq!(entries, expected);
            assert_eq!(ready(map.len()).unwrap(), model.len() as u64);
            assert_eq!(ready(map.is_empty()).unwrap(), model.is_empty());
        }
        Step::Restore => drop(loopback.snapshot_and_restore(registry())),
        Step::Watch(..) | Step::Take | Step::Drop => {}
    }
}

/// Returns the index of the last applied command.
fn index(loopback: &Loopback) -> u64 {
    loopback.applied().0.0
}

type Change = MapChange<u16, u16>;

/// A stream, and the changes that it has to yield.
struct Watched {
    stream: MapStream<u16, u16>,
    key: Option<u16>,
    expected: Vec<Result<Change, WatchEnd>>,
}

fn versioned(&(value, version): &(u16, u64)) -> Versioned<u16> {
    Versioned { value, version: serde_version(version) }
}

/// Returns the change between two states of the model, and its key. The key is `None` if the map was cleared.
fn change(before: &Model, after: &Model, step: &Step, index: u64) -> Option<(Option<u16>, Change)> {
    let version = serde_version(index);
    if matches!(step, Step::Clear) {
        return (!before.is_empty()).then_some((None, MapChange::Cleared { version }));
    }
    let key = before.keys().chain(after.keys()).copied().find(|key| before.get(key) != after.get(key))?;
    let change = match (before.get(&key).map(versioned), after.get(&key).map(versioned)) {
        (None, Some(entry)) => MapChange::Added { key, entry },
        (Some(old), Some(new)) => MapChange::Updated { key, old, new },
        (old @ Some(_), None) => MapChange::Removed { key, old, version },
        (None, None) => return None,
    };
    Some((Some(key), change))
}

impl Watched {
    fn new(map: &DistributedMap<u16, u16>, model: &Model, key: Option<u16>, current_first: bool) -> Self {
        let stream = ready(async {
            match &key {
                Some(key) => map.watch_key(key).await,
                None => map.watch().await,
            }
        });
        let mut stream = stream.unwrap();
        let mut expected = Vec::new();
        if current_first {
            stream = stream.current_first();
            let held = model.iter().filter(|(held, _)| key.is_none_or(|key| key == **held));
            expected = held
                .map(|(key, entry)| Ok(MapChange::Current { key: *key, entry: versioned(entry) }))
                .collect();
        }
        Watched { stream, key, expected }
    }

    fn expect(&mut self, before: &Model, (changed, change): &(Option<u16>, Change)) {
        let mine = match (self.key, changed) {
            (None, _) => true,
            (Some(key), Some(changed)) => key == *changed,
            (Some(key), None) => before.contains_key(&key),
        };
        if mine {
            self.expected.push(Ok(change.clone()));
        }
    }

    fn take(&mut self) {
        assert_eq!(taken(&mut self.stream), std::mem::take(&mut self.expected), "of {:?}", self.key);
    }
}

#[test]
fn maps_and_their_streams_match_a_reference_model() {
    let weights = [("Put", 6), ("ReplaceIf", 2), ("Watch", 3), ("Restore", 1), ("Take", 1)];
    test_histories::check(MapOperations::LIST, &weights, |limits, steps| {
        let is_earlier = limits.one_in(2);
        let has_fences = limits.one_in(2);
        let loopback = Loopback::new(registry()).audit::<MapState>().audit::<Table>();
        let maps: [DistributedMap<u16, u16>; 2] = [(), ()].map(|()| {
            let session = loopback.session();
            match is_earlier {
                true => DistributedMap::from_legacy(handle(&session)),
                false => ready(DistributedMap::open(&session, "/map")).unwrap(),
            }
        });
        let mut model = Model::new();
        let mut streams = Vec::<Watched>::new();
        let lock = ready(DistributedLock::open(&loopback.session(), "/lock")).unwrap();
        let guard = ready(lock.lock()).unwrap();
        let fenced = [maps[0].fenced(&guard), maps[1].fenced(&guard)];
        for drawn in steps {
            let step = &step(drawn);
            let client = drawn.index(2);
            let map = if has_fences && drawn.is_fenced() { &fenced[client] } else { &maps[client] };
            let before = model.clone();
            check(&loopback, map, &mut model, step);
            if let Some(change) = change(&before, &model, step, index(&loopback)) {
                streams.iter_mut().for_each(|watched| watched.expect(&before, &change));
            }
            match *step {
                Step::Watch(key, first) => streams.push(Watched::new(map, &model, key.map(u16::from), first)),
                Step::Take => streams.iter_mut().for_each(Watched::take),
                Step::Drop if streams.len() > 1 => drop(streams.remove(streams.len() - 2)),
                _ => {}
            }
        }
        streams.iter_mut().for_each(Watched::take);
        assert_eq!(watches(&loopback).len(), streams.len());
        check(&loopback, &maps[0], &mut model, &Step::Restore);
        check(&loopback, &maps[0], &mut model, &Step::Entries);
        ready(maps[0].clear()).unwrap();
        // A map keeps the greatest token of each lock, and the first kind counts that as an entry.
        if !(is_earlier && has_fences) {
            loopback.assert_undone();
        }
    });
}
