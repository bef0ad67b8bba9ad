//! A latch against a naive model, and the bytes of its operations.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use atomix_resource::grant::{GrantEvent, Verdict, Wait};
use atomix_resource::{Consistency, Handle, Registry, Resource, Sequence, Sharing};
use atomix_testkit::loopback::ready;
use proptest::{collection::vec, prelude::*};

use super::op::*;
use super::*;
use crate::register::loopback;

#[derive(Clone, Debug)]
enum Step {
    CountDown(u64),
    Await,
    /// The request at this place leaves.
    Leave(usize),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![(0u64..3).prop_map(Step::CountDown), Just(Step::Await), (0usize..3).prop_map(Step::Leave)]
}

proptest! {
    #[test]
    fn a_latch_does_what_its_model_does(steps in vec(step(), 1..40), count in 0u64..10) {
        let loopback = loopback();
        let handle: Handle<Latch> =
            ready(Handle::open(&loopback.session(), "/l", &Some(count), Sharing::Shared)).unwrap();
        let passed: Arc<Mutex<Vec<Sequence>>> = Arc::default();
        let sink = passed.clone();
        let _events = handle.events(move |_, event| match event {
            Ok(GrantEvent::Decided { request, verdict: Verdict::Granted(()) }) => sink.lock().unwrap().push(request),
            other => panic!("{other:?}"),
        });
        let mut left = count;
        let mut waiting = Vec::new();
        let mut expected = Vec::new();
        for step in steps {
            match step {
                Step::CountDown(by) => {
                    left = left.saturating_sub(by);
                    prop_assert_eq!(ready(handle.command(&CountDown { by })).unwrap().1, left);
                }
                Step::Await => {
                    let mut request = Sequence::ZERO;
                    let call = handle.command_numbered(&Await { wait: Wait::Forever }, |number| request = number);
                    let verdict = if left == 0 { Verdict::Granted(()) } else { Verdict::Waiting };
                    prop_assert_eq!(ready(call).unwrap().1, verdict);
                    waiting.extend((left > 0).then_some(request));
                }
                Step::Leave(place) => {
                    let request = waiting.get(place).copied().unwrap_or(Sequence(1));
                    let waited = waiting.contains(&request);
                    prop_assert_eq!(ready(handle.command(&Leave { request })).unwrap().1, waited);
                    waiting.retain(|other| *other != request);
                }
            }
            if left == 0 {
                expected.append(&mut waiting);
            }
            loopback.snapshot_and_restore(crate::register(Registry::new()));
            let (_, found) = ready(handle.query(&Inspect {}, Consistency::Linearizable)).unwrap();
            prop_assert_eq!(found, Inspection { count, left, waiting: waiting.len() as u64 });
            prop_assert_eq!(&*passed.lock().unwrap(), &expected);
        }
        loopback.assert_undone();
    }
}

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
    let loopback = loopback();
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
