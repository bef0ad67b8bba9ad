//! Checks the latch against a simple model, and pins the encoding of its operations.

use std::time::Duration;

use atomix_resource::grant::{GrantEvent, Refusal, Verdict, Wait};
use atomix_resource::{Registry, Resource, Sequence};
use atomix_testkit::loopback::ready;
use test_histories::Client;

use super::op::*;
use super::*;
use crate::register::{bulk_loopback, loopback};

// Rule: L7
#[test]
fn a_latch_does_what_its_model_does() {
    let weights = [("CountDown", 4), ("Await", 8), ("Leave", 4), ("Advance", 2), ("EndSession", 1)];
    test_histories::check(LatchOperations::LIST, &weights, |limits, steps| {
        let loopback = loopback();
        let count = limits.below(14);
        // Keeps the latch between the sessions of the client.
        let observer = Client::<Latch>::open(&loopback, &Some(count));
        let mut client = Client::<Latch>::open(&loopback, &Some(count));
        let mut left = count;
        let mut waiting: Vec<(Sequence, Wait)> = Vec::new();
        for step in steps {
            let mut expected = Vec::new();
            match step.name {
                "CountDown" => {
                    let by = step.below(3);
                    left = left.saturating_sub(by);
                    assert_eq!(observer.run(CountDown { by }), left);
                    for (request, _) in waiting.extract_if(.., |_| left == 0) {
                        expected.push(GrantEvent::Decided { request, verdict: Verdict::Granted(()) });
                    }
                }
                "Await" => {
                    let wait = step.pick(&[Wait::No, Wait::Milliseconds(1), Wait::Forever]);
                    let verdict = match wait {
                        _ if left == 0 => Verdict::Granted(()),
                        Wait::No => Verdict::Refused(Refusal::Held),
                        _ => Verdict::Waiting,
                    };
                    assert_eq!(client.run(Await { wait }), verdict);
                    waiting.extend((verdict == Verdict::Waiting).then_some((client.sequence(), wait)));
                }
                "Leave" => {
                    let request = step.request(waiting.get(step.index(3)).map(|(request, _)| *request));
                    let waits = waiting.iter().any(|(other, _)| *other == request);
                    assert_eq!(client.run(Leave { request }), waits);
                    waiting.retain(|(other, _)| *other != request);
                }
                "Advance" => {
                    loopback.advance(Duration::from_millis(1));
                    for (request, _) in waiting.extract_if(.., |(_, wait)| *wait != Wait::Forever) {
                        expected.push(GrantEvent::Decided {
                            request,
                            verdict: Verdict::Refused(Refusal::TimedOut),
                        });
                    }
                }
                "EndSession" => {
                    loopback.close(client.session());
                    client = Client::open(&loopback, &Some(count));
                    waiting.clear();
                }
                // It follows each step.
                "Inspect" => {}
                _ => step.unknown(),
            }
            loopback.snapshot_and_restore(crate::register(Registry::new()));
            assert_eq!(observer.ask(Inspect {}), Inspection { count, left, waiting: waiting.len() as u64 });
            assert_eq!(client.events(), expected);
        }
        loopback.assert_undone();
    });
}

// Rule: L7
#[test]
fn a_latch_stays_open_when_no_client_has_it_open() {
    let loopback = loopback();
    let latch = ready(DistributedCountDownLatch::open(&loopback.session(), "/l", 1)).unwrap();
    assert_eq!(ready(latch.count_down(5)), Ok(0));
    drop(latch);
    let latch = ready(DistributedCountDownLatch::open(&loopback.session(), "/l", 1)).unwrap();
    assert_eq!(ready(latch.wait()), Ok(()));
}

#[test]
fn more_requests_than_one_entry_grants_all_pass() {
    let loopback = bulk_loopback();
    let latch = ready(DistributedCountDownLatch::open(&loopback.session(), "/l", 1)).unwrap();
    let sessions: Vec<_> = (0..3).map(|_| loopback.session()).collect();
    let open = |session| ready(DistributedCountDownLatch::open(session, "/l", 1)).unwrap();
    let latches: Vec<_> = sessions.iter().map(open).collect();
    let mut waiting: Vec<_> =
        latches.iter().flat_map(|latch| (0..500).map(|_| Box::pin(latch.wait()))).collect();
    for one in &mut waiting {
        let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
        assert!(one.as_mut().poll(&mut cx).is_pending());
    }
    assert_eq!(ready(latch.count_down(1)), Ok(0));
    loopback.advance(Duration::from_millis(1));
    for one in waiting {
        assert_eq!(ready(one), Ok(()));
    }
}

#[test]
fn released_operations_never_change() {
    assert_eq!(LatchOperations::LIST, include_str!("operations.txt"));
    assert_eq!(Latch::KIND, "std/latch");
    let asked = (
        (CountDown { by: 300 }, Await { wait: Wait::Forever }, Leave { request: Sequence(7) }),
        (Inspect {}, Some(300u64)),
    );
    assert_eq!(postcard::to_allocvec(&asked).unwrap(), b"\xac\x02\x02\x07\x01\xac\x02");
    let reply = Inspection { count: 300, left: 1, waiting: 2 };
    assert_eq!(postcard::to_allocvec(&reply).unwrap(), b"\xac\x02\x01\x02");
}
