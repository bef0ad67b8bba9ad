//! Tests that clients with a resource open receive its events once, in order, and before the response to the
//! command that caused them (E1, E5).

use std::sync::Arc;
use std::time::Duration;

use crate::desk::{Desk, DeskEvent, Leave, Remind, Sit, Watch, handle, registry};
use atomix_resource::{Handle, Index, Session, Sharing, Subscription};
use atomix_testkit::loopback::{Loopback, ready};
use parking_lot::Mutex;

type Seen = Arc<Mutex<Vec<(Index, DeskEvent)>>>;

fn watch(desk: &Handle<Desk>) -> (Seen, Subscription) {
    let seen = Seen::default();
    let sink = seen.clone();
    let subscription =
        desk.events(move |index, event| sink.lock().push((index, event.expect("a desk's event"))));
    ready(desk.command(&Watch)).expect("registered");
    (seen, subscription)
}

fn events_in(seen: &Seen) -> Vec<DeskEvent> {
    seen.lock().iter().map(|(_, event)| event.clone()).collect()
}

fn pair() -> (Loopback, Arc<dyn Session>, Arc<dyn Session>) {
    let loopback = Loopback::new(registry());
    let (ada, bob) = (loopback.session(), loopback.session());
    (loopback, ada, bob)
}

#[test]
fn e5_all_events_after_a_registration_arrive_and_before_the_reply() {
    let (loopback, ada, bob) = pair();
    let hers = handle(&ada, "/desk");
    let his = handle(&bob, "/desk");
    ready(hers.command(&Sit)).unwrap();
    ready(hers.command(&Leave)).unwrap();
    let (seen, _subscription) = watch(&his);
    let sitting = his.command(&Sit);
    // The event has arrived, although the reply was not polled yet.
    assert_eq!(events_in(&seen), [DeskEvent::Came(bob.id())]);
    let (index, _) = ready(sitting).unwrap();
    assert_eq!(seen.lock()[0].0, index);
    ready(hers.command(&Leave)).unwrap();
    ready(hers.command(&Sit)).unwrap();
    loopback.expire(ada.id());
    assert_eq!(
        events_in(&seen)[1..],
        [DeskEvent::Went(bob.id()), DeskEvent::Came(ada.id()), DeskEvent::Went(ada.id())]
    );
}

#[test]
fn timers_can_publish_events() {
    let (loopback, ada, _) = pair();
    let desk = handle(&ada, "/desk");
    let (seen, _subscription) = watch(&desk);
    ready(desk.command(&Remind(100))).unwrap();
    loopback.advance(Duration::from_millis(99));
    assert_eq!(events_in(&seen), []);
    loopback.advance(Duration::from_millis(1));
    assert_eq!(events_in(&seen), [DeskEvent::Reminded]);
}

#[test]
fn every_sink_of_an_instance_gets_each_event_once() {
    let (_, ada, _) = pair();
    let shared = handle(&ada, "/desk");
    let own = ready(Handle::<Desk>::open(&ada, "/desk", &(), Sharing::Own)).unwrap();
    // Two registrations of one instance, one of another.
    let ((first, _one), (second, _two), (third, _three)) =
        (watch(&shared), watch(&shared.clone()), watch(&own));
    ready(own.command(&Sit)).unwrap();
    for seen in [first, second, third] {
        assert_eq!(events_in(&seen), [DeskEvent::Came(ada.id())]);
    }
}

#[test]
fn a_dropped_subscription_gets_no_events_and_drops_its_sink() {
    let (loopback, ada, _) = pair();
    let desk = handle(&ada, "/desk");
    let (seen, subscription) = watch(&desk);
    let (kept, _subscription) = watch(&desk);
    drop(subscription);
    assert_eq!(Arc::strong_count(&seen), 1);
    ready(desk.command(&Sit)).unwrap();
    assert_eq!((events_in(&seen).len(), events_in(&kept).len()), (0, 1));
    loopback.expire(ada.id());
    assert_eq!(Arc::strong_count(&kept), 1, "the sinks are dropped when the session ends");
}

#[test]
fn acknowledged_events_are_removed_even_if_the_session_submits_nothing() {
    let (loopback, ada, bob) = pair();
    let hers = handle(&ada, "/desk");
    let his = handle(&bob, "/desk");
    let (seen, _subscription) = watch(&hers);
    for _ in 0..5_000 {
        ready(his.command(&Sit)).unwrap();
        ready(his.command(&Leave)).unwrap();
    }
    assert_eq!(seen.lock().len(), 10_000);
    assert!(loopback.snapshot_and_restore(registry()).len() < 10_000);
}
