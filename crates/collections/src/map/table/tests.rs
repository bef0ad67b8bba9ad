//! Tests that a table's released operations and snapshots never change, and that slow watchers are dropped.
//! The model tests in `map::tests` cover the remaining behavior.

use std::fmt::Debug;
use std::time::Duration;

use atomix_resource::fencing::{Fenced, FencingToken};
use atomix_resource::reservations::{KeyHash, Reservation, ReservationRequest};
use atomix_resource::{Handle, Index, Registry, Resource, ResourceId, Sequence, Sharing, Ttl, limits};
use atomix_testkit::loopback::{Loopback, ready};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::op::*;
use super::*;
use crate::map::table::op::Entry;
use crate::{DistributedMap, MapChange, WatchEnd, register};

#[track_caller]
fn golden<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T, bytes: &[u8]) {
    assert_eq!(postcard::to_allocvec(&value).unwrap(), bytes, "{value:?}");
    assert_eq!(postcard::from_bytes::<T>(bytes).unwrap(), value);
}

#[test]
fn released_operations_never_change() {
    assert_eq!(TableOperations::LIST, include_str!("operations.txt"));
    assert_eq!([Table::<Maps>::KIND, Table::<Sets>::KIND], ["std/map", "std/set"]);
    assert_eq!(Table::<MultiMaps>::KIND, "std/multimap");
    let key = Bytes::from_static(b"k");
    let value = Some(Bytes::from_static(b"val"));
    let write = |value, when, keep_ms| Write { key: key.clone(), value, when, keep_ms };
    golden(write(value, When::Always, None), b"\x01k\x01\x03val\x00\x00");
    golden(write(None, When::Absent, Some(300)), b"\x01k\x00\x01\x01\xac\x02");
    golden(write(None, When::Present, None), b"\x01k\x00\x02\x00");
    golden(write(None, When::Version(Index(300)), None), b"\x01k\x00\x03\xac\x02\x00");
    golden(Clear {}, b"");
    let span = Span { from: key.clone(), to: Some(Bytes::from_static(b"m")) };
    golden(RemoveRange { span: span.clone() }, b"\x01k\x01\x01m");
    golden(Watch { scope: Scope::All }, b"\x00");
    golden(Watch { scope: Scope::Key(key.clone()) }, b"\x01\x01k");
    golden(Watch { scope: Scope::Span(span.clone()) }, b"\x02\x01k\x01\x01m");
    golden(Unwatch { watch: Sequence(300) }, b"\xac\x02");
    golden(Get { key: key.clone() }, b"\x01k");
    golden(Contains { key }, b"\x01k");
    golden(Len {}, b"");
    golden(Range { span, is_backwards: true, limit: 300 }, b"\x01k\x01\x01m\x01\xac\x02");
    let key = Bytes::from_static(b"k");
    let keeping =
        WriteKeeping { key: key.clone(), value: Some(key.clone()), when: When::Present, keep_ms: Some(300) };
    golden(keeping, b"\x01k\x01\x01k\x02\x01\xac\x02");
    golden(
        (Set { key: key.clone(), value: key.clone(), keep_ms: Some(300) }, KnowsSet {}),
        b"\x01k\x01k\x01\xac\x02",
    );
    let (previous, value) = (Bytes::from_static(b"p"), Some(key.clone()));
    let swap = Swap { key: key.clone(), previous, value, keep_ms: Some(300), keeps_deadline: true };
    golden(swap, b"\x01k\x01p\x01\x01k\x01\xac\x02\x01");
    golden(Renew { key: key.clone(), keep_ms: Some(300) }, b"\x01k\x01\xac\x02");
    golden((TimeLeft { key: key.clone() }, GetToUpdate { key }), b"\x01k\x01k");
    let remaining = Ttl::Remaining(Duration::from_millis(1_001));
    golden([Ttl::Absent, Ttl::Unlimited, remaining], b"\x00\x01\x02\x01\xc0\x84\x3d");
    let request = ReservationRequest { key: KeyHash::of(b"123456789"), hold_ms: 300 };
    golden(
        (Reserve { request }, EndReservation { reservation: Sequence(7) }),
        b"\x83\xa5\x9a\x98\x0e\xac\x02\x07",
    );
    golden([Reservation::Now, Reservation::Later, Reservation::Refused], b"\x00\x01\x02");
    let before = Some(Entry { value: Bytes::from_static(b"val"), version: Index(300) });
    golden(Written { done: true, before }, b"\x01\x01\x03val\xac\x02");
}

#[test]
fn a_snapshot_never_changes() {
    // The indexes below are those of a log without the announcement of removals.
    let loopback = Loopback::new(register(Registry::new()).as_of("(unwritten)", 0));
    let session = loopback.session();
    let map: DistributedMap<String, u64> = ready(DistributedMap::open(&session, "/map")).unwrap();
    ready(map.put("b", &2)).unwrap();
    ready(map.put("a", &1)).unwrap();
    let _streams = (ready(map.watch_key("b")).unwrap(), ready(map.watch()).unwrap());
    let table = ready(Handle::<Table>::open(&session, "/map", &(), Sharing::Shared)).unwrap();
    let token = FencingToken { lock: ResourceId(2), token: Index(3) };
    let operation = Write { key: Bytes::from_static(b"c"), value: None, when: When::Always, keep_ms: None };
    ready(table.command(&Fenced { token, operation })).unwrap().1.unwrap().unwrap();
    let state = [
        // Two entries: key, value and version of each.
        &b"\x02\x03\x50a\x00\x01\x01\x04\x03\x50b\x00\x01\x02\x03"[..],
        // Two watches: session, instance and sequence of each, and its scope.
        b"\x02\x01\x02\x04\x01\x03\x50b\x00\x01\x02\x05\x00",
        // One lock, and its greatest token.
        b"\x01\x02\x03",
        // Deadlines: none, and no timer.
        b"\x00\x00\x00",
    ]
    .concat();
    assert!(loopback.snapshot().windows(state.len()).any(|bytes| bytes == state));
    let state = Bytes::from(state);
    assert_eq!(postcard::to_allocvec(&Table::<Maps>::restore(1, &state).unwrap()).unwrap(), state);
}

// Rule: E7
#[test]
fn a_slow_watcher_loses_its_streams_and_not_its_session() {
    // The lower limit of earlier servers keeps the test short.
    let loopback = Loopback::new(register(Registry::new()).as_of(atomix_session::EVENT_ROOM, 0));
    let [slow, quick] = [(), ()].map(|()| loopback.session());
    let open = |session| ready(DistributedMap::<u64, u64>::open(session, "/map")).unwrap();
    let watcher = open(&slow).with_queue(100_000);
    let writer = open(&quick).with_queue(100_000);
    let mut streams = [&watcher, &watcher, &writer].map(|map| ready(map.watch()).unwrap());
    let mut of_one_key = ready(open(&slow).watch_key(&7)).unwrap();
    loopback.mute(slow.id());
    let writes = limits::OUTBOX_EVENTS + 1;
    for number in 0..writes {
        ready(writer.put(&number, &number)).unwrap();
    }
    loopback.unmute(slow.id());
    for (stream, lags) in streams.iter_mut().zip([true, true, false]) {
        let told = if lags { limits::OPTIONAL_EVENTS } else { writes };
        for number in 0..told {
            let change = ready(stream.next()).unwrap();
            assert!(matches!(change, MapChange::Added { key, .. } if key == number), "{number}: {change:?}");
        }
        if lags {
            assert_eq!(ready(stream.next()), Err(WatchEnd::Lagged));
        }
    }
    assert!(matches!(ready(of_one_key.next()), Ok(MapChange::Added { key: 7, .. })));
    // The session lives on, and can watch again.
    let mut again = ready(watcher.watch()).unwrap();
    assert_eq!(ready(watcher.put(&0, &1)), Ok(Some(0)));
    assert!(matches!(ready(again.next()), Ok(MapChange::Updated { key: 0, .. })));
}
