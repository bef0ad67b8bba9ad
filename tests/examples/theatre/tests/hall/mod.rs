//! Tests the hall over a loopback session, which needs no network, no servers and no waiting.

mod golden;

use std::sync::Arc;
use std::time::Duration;

use atomix_resource::stream::StreamEnd;
use atomix_resource::{Consistency, Registry, Session};
use atomix_testkit::loopback::{Loopback, ready};
use theatre::{DistributedHall, Expired, Hall};

fn registry() -> Registry {
    Registry::new().with::<Hall>()
}

fn open(cluster: &Loopback) -> (Arc<dyn Session>, DistributedHall) {
    let session = cluster.session();
    let hall = ready(DistributedHall::open(&session, "/hall/1")).expect("a hall");
    (session, hall)
}

#[test]
fn two_clients_share_a_hall() {
    let cluster = Loopback::new(registry());
    let [(_ada, adas), (_bob, bobs)] = [open(&cluster), open(&cluster)];
    // Methods submit when they are called.
    let first = adas.hold(7);
    let second = bobs.hold(7);
    assert_eq!((ready(second), ready(first)), (Ok(false), Ok(true)));
    assert_eq!(ready(bobs.buy(7, "Bob".into())), Ok(false));
    assert_eq!(ready(adas.buy(7, "Ada".into())), Ok(true));
    let weaker = bobs.with_consistency(Consistency::Sequential);
    assert_eq!(ready(weaker.buyer(7)), Ok(Some("Ada".into())));
    assert_eq!((ready(bobs.buyer(8)), ready(bobs.hold(500))), (Ok(None), Ok(false)));
    assert_eq!(adas.clone().path(), "/hall/1");
}

#[test]
fn a_seat_that_is_held_too_long_becomes_free() {
    let cluster = Loopback::new(registry());
    let [(_ada, adas), (_bob, bobs)] = [open(&cluster), open(&cluster)];
    let mut adas_events = adas.events();
    let mut bobs_events = bobs.events();
    assert_eq!(ready(adas.hold(7)), Ok(true));
    cluster.advance(Duration::from_secs(60));
    assert_eq!(ready(bobs.hold(8)), Ok(true));
    cluster.advance(Duration::from_secs(59));
    assert_eq!(ready(bobs.hold(7)), Ok(false));

    cluster.snapshot_and_restore(registry());
    cluster.advance(Duration::from_secs(1));
    assert_eq!(ready(adas_events.next()).expect("an event").seat, 7);
    assert_eq!(ready(bobs.hold(7)), Ok(true));
    cluster.advance(Duration::from_secs(60));
    assert_eq!(ready(bobs_events.next()).expect("an event").seat, 8);
}

#[test]
fn more_seats_than_one_entry_handles_become_free_at_once() {
    let cluster = Loopback::new(registry());
    let (_ada, adas) = open(&cluster);
    let mut events = adas.events();
    for seat in 0..300 {
        assert_eq!(ready(adas.hold(seat)), Ok(true));
    }
    let (before, _) = cluster.applied();
    cluster.advance(Duration::from_secs(120));
    let (after, _) = cluster.applied();
    // Eight seats with each entry, and an acknowledgement of the events after some of them.
    assert!((38..=50).contains(&(after.0 - before.0)), "{before} to {after}");
    for seat in 0..300 {
        assert_eq!(ready(events.next()).map(|Expired { seat }| seat), Ok(seat));
    }
    assert_eq!(ready(adas.hold(299)), Ok(true));
}

#[test]
fn the_seats_of_an_ended_session_become_free() {
    let cluster = Loopback::new(registry());
    let [(ada, adas), (bob, bobs)] = [open(&cluster), open(&cluster)];
    let mut events = adas.events();
    assert_eq!(ready(adas.hold(7)), Ok(true));
    cluster.expire(ada.id());
    cluster.settle();
    assert_eq!(ready(bobs.hold(7)), Ok(true));
    assert!(ready(adas.hold(8)).is_err_and(|error| error.is_not_done()));
    assert_eq!(ready(events.next()).map(|_| ()), Err(StreamEnd::Ended));

    cluster.close(bob.id());
    cluster.settle();
    let (_carol, carols) = open(&cluster);
    assert_eq!(ready(carols.hold(7)), Ok(true));
}

#[test]
fn released_operations_stay() {
    assert_eq!(DistributedHall::operations(), include_str!("operations.txt"));
}
