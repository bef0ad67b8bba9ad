//! Checks the barrier against a simple model, and pins the encoding of its operations.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use atomix_resource::grant::{GrantEvent, Refusal, Verdict, Wait};
use atomix_resource::{Consistency, Handle, Registry, Resource, ResourceError, Sequence, SessionId, Sharing};
use atomix_testkit::loopback::{Loopback, ready};
use test_histories::Step;

use super::op::*;
use super::*;
use crate::register::loopback;

type Party = (SessionId, Sequence, Option<u64>);
type Told = Vec<(SessionId, Sequence, Verdict<()>)>;

/// All parties that wait get the same verdict, but one that has left by itself.
fn end(waiting: &mut Vec<Party>, told: &mut Told, verdict: Verdict<()>, left: Option<Party>) {
    for party in waiting.drain(..).filter(|party| Some(*party) != left) {
        told.push((party.0, party.1, verdict));
    }
}

fn open(
    loopback: &Loopback,
    parties: u32,
    told: &Arc<Mutex<Told>>,
) -> (Handle<Barrier>, atomix_resource::Subscription) {
    let handle = ready(Handle::open(&loopback.session(), "/b", &Some(parties), Sharing::Shared)).unwrap();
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

// Rule: L7
#[test]
fn a_barrier_does_what_its_model_does() {
    let weights = [("Arrive", 8), ("Leave", 4), ("Advance", 2), ("EndSession", 1)];
    test_histories::check(BarrierOperations::LIST, &weights, run_history);
}

fn run_history(limits: &Step, steps: &[Step]) {
    const BROKEN: Verdict<()> = Verdict::Refused(Refusal::Broken);
    let loopback = loopback();
    let parties = limits.pick(&[1, 2, 3, 3, 4]);
    let told = Arc::default();
    let mut expected = Told::new();
    let (observer, _events) = open(&loopback, parties, &told);
    let mut clients = [0; 4].map(|_| open(&loopback, parties, &told));
    let mut waiting: Vec<Party> = Vec::new();
    for step in steps {
        let client = step.index(4);
        let handle = &clients[client].0;
        let session = handle.session().id();
        match step.name {
            "Arrive" => {
                let limit = step.pick(&[None, Some(1 + step.below(2_000))]);
                let mut party = Sequence::ZERO;
                let wait = limit.map_or(Wait::Forever, Wait::Milliseconds);
                let call = handle.command_numbered(&Arrive { wait }, |number| party = number);
                let (_, verdict) = ready(call).unwrap();
                if waiting.len() as u32 + 1 == parties {
                    assert_eq!(verdict, Verdict::Granted(true));
                    end(&mut waiting, &mut expected, Verdict::Granted(()), None);
                } else {
                    assert_eq!(verdict, Verdict::Waiting);
                    waiting.push((session, party, limit.map(|limit| loopback.applied().1.0 + limit)));
                }
            }
            "Leave" => {
                let request = step.request(waiting.get(step.index(waiting.len())).map(|party| party.1));
                let named = waiting.iter().copied().find(|party| (party.0, party.1) == (session, request));
                assert_eq!(ready(handle.command(&Leave { request })).unwrap().1, named.is_some());
                if named.is_some() {
                    end(&mut waiting, &mut expected, BROKEN, named);
                }
            }
            "Advance" => {
                loopback.advance(Duration::from_millis(step.below(1_000)));
                let now = loopback.applied().1.0;
                let late = waiting.iter().copied().filter(|party| party.2.is_some_and(|until| until <= now));
                if let Some(late) = late.min_by_key(|party| party.2) {
                    expected.push((late.0, late.1, Verdict::Refused(Refusal::TimedOut)));
                    end(&mut waiting, &mut expected, BROKEN, Some(late));
                }
            }
            "EndSession" => {
                loopback.close(session);
                if waiting.iter().any(|party| party.0 == session) {
                    waiting.retain(|party| party.0 != session);
                    end(&mut waiting, &mut expected, BROKEN, None);
                }
                clients[client] = open(&loopback, parties, &told);
            }
            // It follows each step.
            "Inspect" => {}
            _ => step.unknown(),
        }
        loopback.snapshot_and_restore(crate::register(Registry::new()));
        let (_, found) = ready(observer.query(&Inspect {}, Consistency::Linearizable)).unwrap();
        assert_eq!(found, Inspection { parties, waiting: waiting.len() as u32 });
        // Events of one entry reach the sessions in any order.
        let mut told = told.lock().unwrap().clone();
        told.sort_by_key(|(session, party, _)| (*session, *party));
        expected.sort_by_key(|(session, party, _)| (*session, *party));
        assert_eq!(&told, &expected);
    }
    loopback.assert_undone();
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
