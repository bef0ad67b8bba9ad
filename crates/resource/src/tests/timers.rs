//! Tests the timers (T2) and random numbers that a resource gets from its context.

use super::*;

#[test]
fn a_timer_fires_at_the_resource_that_set_it() {
    let loopback = Loopback::new(registry());
    let session = loopback.session();
    let [left, right] = ["/left", "/right"].map(|path| open_desk(&session, path));
    let (_, timer) = ready(left.command(&Remind(500))).unwrap();
    let (_, other) = ready(left.command(&Remind(900))).unwrap();
    assert!(!ready(right.command(&Forget(other))).unwrap().1, "another resource's timer is out of reach");

    loopback.advance(Duration::from_millis(499));
    assert_eq!(look(&left).reminders, 0);
    loopback.snapshot_and_restore(registry());
    loopback.advance(Duration::from_millis(1));
    assert_eq!((look(&left).reminders, look(&right).reminders), (1, 0));
    assert!(!ready(left.command(&Forget(timer))).unwrap().1, "it has fired");
    assert!(ready(left.command(&Forget(other))).unwrap().1);
    loopback.advance(Duration::from_secs(10));
    assert_eq!(look(&left).reminders, 1);
}

#[test]
fn an_ended_session_leaves_no_state_behind() {
    let mut bare = Bare::new();
    let desk = bare.opened(ADA, "/desk", Sharing::Shared);
    let reply = bare.command(ADA, &operation(desk, 2, &[5]));
    let (_, fired): (OperationStatus, TimerId) = codec::from_bytes(&reply).unwrap();
    bare.entry(None, |registry, cx| registry.timer_fired(cx, fired));
    bare.command(ADA, &operation(desk, 2, &[5]));
    bare.command(ADA, &operation(desk, 3, &[1]));
    assert!(!bare.registry.has_no_session_state());
    while bare.end(ADA) == Slice::More {}
    assert!(bare.registry.has_no_session_state());
    // A timer without a resource is ignored.
    bare.entry(None, |registry, cx| registry.timer_fired(cx, TimerId(77)));
}

#[test]
fn random_numbers_are_the_same_on_every_replica() {
    let [first, second] = [(), ()].map(|()| {
        let session = Loopback::new(registry()).session();
        let desk = open_desk(&session, "/desk");
        [(), ()].map(|()| ready(desk.command(&Draw)).unwrap().1)
    });
    assert_eq!(first, second);
    assert_ne!(first[0], first[1]);
}
