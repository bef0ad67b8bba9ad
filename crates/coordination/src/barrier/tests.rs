//! A barrier against a naive model, and the bytes of its operations.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use atomix_resource::grant::{GrantEvent, Refusal, Verdict, Wait};
use atomix_resource::{Consistency, Handle, Registry, Resource, ResourceError, Sequence, SessionId, Sharing};
use atomix_testkit::loopback::{Loopback, ready};
use proptest::{collection::vec, prelude::*};

use super::op::*;
use super::*;
use crate::register::loopback;

const PARTIES: u32 = 3;

#[derive(Clone, Debug)]
enum Step {
    Arrive(Option<u64>),
    /// The party at this place leaves, if it is the client's own.
    Leave(usize),
    Advance(u64),
    EndSession,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => prop::option::of(1u64..2_000).prop_map(Step::Arrive),
        1 => (0usize..3).prop_map(Step::Leave),
        1 => (0u64..1_000).prop_map(Step::Advance),
        1 => Just(Step::EndSession),
    ]
}

type Party = (SessionId, Sequence, Option<u64>);
type Told = Vec<(SessionId, Sequence, Verdict<()>)>;

/// All parties that wait get the same verdict, but one that has left by itself.
fn end(waiting: &mut Vec<Party>, told: &mut Told, verdict: Verdict<()>, left: Option<Party>) {
    for party in waiting.drain(..).filter(|party| Some(*party) != left) {
        told.push((party.0, party.1, verdict));
    }
}

fn open(loopback: &Loopback, told: &Arc<Mutex<Told>>) -> (Handle<Barrier>, atomix_resource::Subscription) {
    let handle = ready(Handle::open(&loopback.session(), "/b", &Some(PARTIES), Sharing::Shared)).unwrap();
    let session = handle.session().id();
    let sink = told.clone();
    let events = handle.events(move |_, event| match event {
        Ok(GrantEvent::Decided { request, verdict }) => {
            sink.lock().unwrap().push((session, request, verdict))
        }
        other => panic!("{other:?}"),
    });
    (handle, events)
}

proptest! {
    #[test]
    fn a_barrier_does_what_its_model_does(steps in vec((0usize..4, step()), 1..60)) {
        const BROKEN: Verdict<()> = Verdict::Refused(Refusal::Broken);
        let loopback = loopback();
        let told = Arc::default();
        let mut expected = Told::new();
        let (observer, _events) = open(&loopback, &told);
        let mut clients = [0; 4].map(|_| open(&loopback, &told));
        let mut waiting: Vec<Party> = Vec::new();
        for (client, step) in steps {
            let handle = &clients[client].0;
            let session = handle.session().id();
            match step {
                Step::Arrive(limit) => {
                    let mut party = Sequence::ZERO;
                    let wait = limit.map_or(Wait::Forever, Wait::Milliseconds);
                    let call = handle.command_numbered(&Arrive { wait }, |number| party = number);
                    let (_, verdict) = ready(call).unwrap();
                    if waiting.len() as u32 + 1 == PARTIES {
                        prop_assert_eq!(verdict, Verdict::Granted(true));
                        end(&mut waiting, &mut expected, Verdict::Granted(()), None);
                    } else {
                        prop_assert_eq!(verdict, Verdict::Waiting);
                        waiting.push((session, party, limit.map(|limit| loopback.applied().1.0 + limit)));
                    }
                }
                Step::Leave(place) => {
                    let named = waiting.get(place).copied().filter(|party| party.0 == session);
                    let request = named.map_or(Sequence(1), |party| party.1);
                    prop_assert_eq!(ready(handle.command(&Leave { request })).unwrap().1, named.is_some());
                    if named.is_some() {
                        end(&mut waiting, &mut expected, BROKEN, named);
                    }
                }
                Step::Advance(milliseconds) => {
                    loopback.advance(Duration::from_millis(milliseconds));
                    let now = loopback.applied().1.0;
                    let late = waiting.iter().copied().filter(|party| party.2.is_some_and(|until| until <= now));
                    if let Some(late) = late.min_by_key(|party| party.2) {
                        expected.push((late.0, late.1, Verdict::Refused(Refusal::TimedOut)));
                        end(&mut waiting, &mut expected, BROKEN, Some(late));
                    }
                }
                Step::EndSession => {
                    loopback.close(session);
                    if waiting.iter().any(|party| party.0 == session) {
                        waiting.retain(|party| party.0 != session);
                        end(&mut waiting, &mut expected, BROKEN, None);
                    }
                    clients[client] = open(&loopback, &told);
                }
            }
            loopback.snapshot_and_restore(crate::register(Registry::new()));
            let (_, found) = ready(observer.query(&Inspect {}, Consistency::Linearizable)).unwrap();
            prop_assert_eq!(found, Inspection { parties: PARTIES, waiting: waiting.len() as u32 });
            // Events of one entry reach the sessions in any order.
            let mut told = told.lock().unwrap().clone();
            told.sort_by_key(|(session, party, _)| (*session, *party));
            expected.sort_by_key(|(session, party, _)| (*session, *party));
            prop_assert_eq!(&told, &expected);
        }
        loopback.assert_undone();
    }
}

#[test]
fn a_barrier_says_how_many_parties_it_can_have() {
    let session = loopback().session();
    for parties in [0, 1_025] {
        let refused = ready(DistributedBarrier::open(&session, "/b", parties)).unwrap_err();
        assert!(matches!(refused, ResourceError::BadConfiguration(_)));
        assert_eq!(
            refused.to_string(),
            "the configuration of /b (a barrier has 1 to 1024 parties) is invalid"
        );
    }
}

#[test]
fn released_operations_never_change() {
    assert_eq!(BarrierOperations::LIST, include_str!("operations.txt"));
    assert_eq!(Barrier::KIND, "std/barrier");
    let asked = (Arrive { wait: Wait::Forever }, Leave { request: Sequence(7) }, Inspect {}, Some(300u32));
    assert_eq!(postcard::to_allocvec(&asked).unwrap(), b"\x02\x07\x01\xac\x02");
    let replies = (Verdict::Granted(true), Inspection { parties: 300, waiting: 2 });
    assert_eq!(postcard::to_allocvec(&replies).unwrap(), b"\0\x01\xac\x02\x02");
    let broken: GrantEvent<()> =
        GrantEvent::Decided { request: Sequence(7), verdict: Verdict::Refused(Refusal::Broken) };
    assert_eq!(postcard::to_allocvec(&broken).unwrap(), b"\0\x07\x02\x05");
}
