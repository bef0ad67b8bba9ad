//! Tests of conflicting updates that wait in line using reservations.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use atomix_resource::encoding::encode_key;
use atomix_resource::management::delete;
use atomix_resource::reservations::{KeyHash, Reservation, ReservationRequest};
use atomix_resource::{Bytes, Consistency, Handle, Registry, Resource, ResourceError, Session, Sharing};
use atomix_testkit::loopback::{Loopback, ready};

use crate::map::table::Table;
use crate::map::table::op::{GetToUpdate, Reserve};
use crate::register::loopback;
use crate::{DistributedMap, MapChange, MapError, register};

/// A map whose key 0 has a reservation of one second, which its holder never ends.
struct Stuck {
    loopback: Loopback,
    holder: Arc<dyn Session>,
    table: Handle<Table>,
}

impl Stuck {
    fn new() -> Self {
        let loopback = loopback();
        let holder = loopback.session();
        let table = ready(Handle::<Table>::open(&holder, "/map", &(), Sharing::Shared)).unwrap();
        let request = ReservationRequest { key: KeyHash::of(&encode_key(&0u8).unwrap()), hold_ms: 1_000 };
        assert_eq!(ready(table.command(&Reserve { request })).unwrap().1, Reservation::Now);
        Stuck { loopback, holder, table }
    }

    fn map(&self) -> DistributedMap<u8, u8> {
        ready(DistributedMap::open(&self.loopback.session(), "/map")).unwrap()
    }

    fn is_taken(&self) -> bool {
        let key = encode_key(&0u8).unwrap();
        ready(self.table.query(&GetToUpdate { key }, Consistency::Linearizable)).unwrap().1.1
    }
}

fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

fn raise(count: Option<u8>) -> Option<u8> {
    Some(count.unwrap_or(0) + 1)
}

#[test]
fn reservations_come_in_order_of_arrival_and_survive_a_snapshot() {
    let stuck = Stuck::new();
    let [a, b, c] = [(); 3].map(|()| stuck.map());
    let mut changes = ready(a.watch_key(&0)).unwrap();
    let mut first = pin!(a.update(&0, raise));
    let mut dropped = Box::pin(b.update(&0, raise));
    let mut last = pin!(c.update(&0, raise));
    assert!(
        poll(first.as_mut()).is_pending()
            && poll(dropped.as_mut()).is_pending()
            && poll(last.as_mut()).is_pending()
    );
    assert_eq!(ready(b.update(&1, raise)), Ok(Some(1)), "other keys do not wait");
    drop(dropped);
    stuck.loopback.snapshot_and_restore(register(Registry::new()));
    stuck.loopback.advance(Duration::from_secs(1));
    assert!(poll(last.as_mut()).is_pending());
    assert_eq!((ready(first), ready(last)), (Ok(Some(1)), Ok(Some(2))));
    assert!(!stuck.is_taken());
    assert!(
        matches!(ready(changes.next()), Ok(MapChange::Added { .. })),
        "watches get no event of a reservation"
    );
}

#[test]
fn a_reservation_ends_with_its_session() {
    let stuck = Stuck::new();
    let map = stuck.map();
    let mut update = pin!(map.update(&0, raise));
    assert!(poll(update.as_mut()).is_pending());
    stuck.loopback.close(stuck.holder.id());
    assert_eq!(ready(update), Ok(Some(1)));
}

#[test]
fn a_waiting_update_learns_of_a_deletion_and_of_the_end_of_its_session() {
    let stuck = Stuck::new();
    let session = stuck.loopback.session();
    let (map, other) = (stuck.map(), ready(DistributedMap::<u8, u8>::open(&session, "/map")).unwrap());
    let mut deleted = pin!(map.update(&0, raise));
    let mut ended = pin!(other.update(&0, raise));
    assert!(poll(deleted.as_mut()).is_pending() && poll(ended.as_mut()).is_pending());
    stuck.loopback.close(session.id());
    assert!(ready(ended).unwrap_err().is_not_done());
    ready(delete(&stuck.holder, "/map", false)).unwrap();
    assert_eq!(ready(deleted), Err(MapError::Resource(ResourceError::Deleted)));
}

#[test]
fn an_update_that_is_not_polled_is_overtaken_by_the_next_one_of_its_client() {
    let stuck = Stuck::new();
    let map = stuck.map();
    let (mut forgotten, mut next) = (pin!(map.update(&0, raise)), pin!(map.update(&0, raise)));
    assert!(poll(forgotten.as_mut()).is_pending() && poll(next.as_mut()).is_pending());
    stuck.loopback.advance(Duration::from_secs(2));
    assert_eq!((ready(next), ready(forgotten)), (Ok(Some(1)), Ok(Some(2))));
}

#[test]
fn reservations_in_a_snapshot_never_change() {
    let state = [
        // No entries, watches, locks or deadlines.
        &b"\x00\x00\x00\x00\x00\x00"[..],
        // One request: session, instance, sequence and index, then key and hold.
        b"\x01\x01\x02\x03\x04\x05\x06",
        // The end of the reservation at its key, and the timer.
        b"\x01\x05\x07\x01\x08\x07\x00",
    ];
    let state = Bytes::from(state.concat());
    assert_eq!(postcard::to_allocvec(&<Table>::restore(1, &state).unwrap()).unwrap(), state);
    for end in 7..state.len() {
        assert!(<Table>::restore(1, &state.slice(..end)).is_err(), "cut at {end}");
    }
}
