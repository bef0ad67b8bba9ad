//! An election against a naive model, and the bytes of its operations and events.

use std::sync::{Arc, Mutex};

use atomix_resource::grant::{GrantEvent, Verdict};
use atomix_resource::{Consistency, Handle, Registry, Resource, Sequence, SessionId, Sharing};
use atomix_testkit::loopback::{Loopback, ready};
use proptest::{collection::vec, prelude::*};

use super::op::*;
use super::*;
use crate::register::loopback;
use crate::token::Token;

#[derive(Clone, Debug)]
enum Step {
    Stand,
    /// The candidate at this place leaves. The first is the leader.
    Leave(usize),
    Evict,
    Promote(usize),
    EndSession,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => Just(Step::Stand),
        3 => (0usize..4).prop_map(Step::Leave),
        1 => Just(Step::Evict),
        1 => (0usize..3).prop_map(Step::Promote),
        1 => Just(Step::EndSession),
    ]
}

/// The leader first, then the candidates in their order.
#[derive(Default)]
struct Model {
    queue: Vec<(SessionId, Sequence)>,
    epoch: u64,
    evicted: bool,
    told: Vec<Option<Leader>>,
}

impl Model {
    fn leader(&self) -> Option<Leader> {
        let first = self.queue.first().filter(|_| !self.evicted);
        first.map(|(session, _)| Leader { session: *session, epoch: self.epoch.into() })
    }

    /// Changes the queue in the entry at `index`.
    fn change(&mut self, index: u64, change: impl FnOnce(&mut Vec<(SessionId, Sequence)>)) {
        let before = self.leader();
        let first = self.queue.first().copied();
        change(&mut self.queue);
        if self.queue.first().copied() != first {
            (self.epoch, self.evicted) = (index, false);
        }
        self.tell(before);
    }

    fn tell(&mut self, before: Option<Leader>) {
        if self.leader() != before {
            self.told.push(self.leader());
        }
    }
}

fn open(loopback: &Loopback) -> Handle<Election> {
    ready(Handle::open(&loopback.session(), "/e", &(), Sharing::Shared)).unwrap()
}

proptest! {
    #[test]
    fn an_election_does_what_its_model_does(steps in vec((0usize..3, step()), 1..60)) {
        let loopback = loopback();
        let mut model = Model::default();
        let watcher = open(&loopback);
        let told: Arc<Mutex<Vec<Option<Leader>>>> = Arc::default();
        let sink = told.clone();
        let _events = watcher.events(move |_, event| match event {
            Ok(ElectionEvent::Leader(leader)) => sink.lock().unwrap().push(leader),
            other => panic!("{other:?}"),
        });
        prop_assert_eq!(ready(watcher.command(&Watch {})).unwrap().1, None);
        let mut clients = [0; 3].map(|_| open(&loopback));
        for (client, step) in steps {
            let election = &clients[client];
            let session = election.session().id();
            match step {
                Step::Stand => {
                    let mut candidate = Sequence::ZERO;
                    let call = election.command_numbered(&Stand {}, |number| candidate = number);
                    let (index, verdict) = ready(call).unwrap();
                    let granted = model.queue.is_empty();
                    prop_assert_eq!(verdict, if granted { Verdict::Granted(()) } else { Verdict::Waiting });
                    model.change(index.0, |queue| queue.push((session, candidate)));
                }
                Step::Leave(place) => {
                    let named = model.queue.get(place).copied().filter(|(owner, _)| *owner == session);
                    let candidate = named.map_or(Sequence(1), |(_, candidate)| candidate);
                    let (index, left) = ready(election.command(&Leave { candidate })).unwrap();
                    prop_assert_eq!(left, named.is_some());
                    model.change(index.0, |queue| queue.retain(|found| Some(*found) != named));
                }
                Step::Evict => {
                    let before = model.leader();
                    let epoch = model.epoch.into();
                    let (_, evicted) = ready(election.command(&Evict { epoch })).unwrap();
                    prop_assert_eq!(evicted, before.is_some());
                    model.evicted |= evicted;
                    model.tell(before);
                }
                Step::Promote(client) => {
                    let session = clients[client].session().id();
                    let (_, promoted) = ready(election.command(&Promote { session })).unwrap();
                    let waiting = model.queue.iter().skip(1).position(|(owner, _)| *owner == session);
                    prop_assert_eq!(promoted, waiting.is_some());
                    if let Some(place) = waiting {
                        model.queue[1..=place + 1].rotate_right(1);
                    }
                }
                Step::EndSession => {
                    loopback.close(session);
                    model.change(loopback.applied().0.0, |queue| queue.retain(|(owner, _)| *owner != session));
                    clients[client] = open(&loopback);
                }
            }
            loopback.snapshot_and_restore(crate::register(Registry::new()));
            let (_, found) = ready(watcher.query(&Inspect {}, Consistency::Linearizable)).unwrap();
            let candidates = model.queue.iter().skip(1).map(|(session, _)| *session).collect();
            prop_assert_eq!(found, Inspection { leader: model.leader(), candidates });
            prop_assert_eq!(&*told.lock().unwrap(), &model.told);
            for client in &clients {
                let asked = IsLeader { epoch: model.epoch.into() };
                let leads = model.leader().is_some_and(|leader| leader.session == client.session().id());
                prop_assert_eq!(ready(client.query(&asked, Consistency::Linearizable)).unwrap().1, leads);
            }
        }
        loopback.assert_undone();
    }
}

#[test]
fn released_operations_never_change() {
    assert_eq!(ElectionOperations::LIST, include_str!("operations.txt"));
    assert_eq!(Election::KIND, "std/election");
    let epoch = Token::from(300);
    let session = SessionId(9);
    let asked = (
        (Stand {}, Leave { candidate: Sequence(7) }, Evict { epoch }, Promote { session }),
        (Watch {}, Unwatch { watch: Sequence(7) }, IsLeader { epoch }, Inspect {}),
    );
    assert_eq!(postcard::to_allocvec(&asked).unwrap(), b"\x07\xac\x02\x09\x07\xac\x02");
    let leader = Some(Leader { session, epoch });
    let replies = (Verdict::Granted(()), Inspection { leader, candidates: vec![session] });
    assert_eq!(postcard::to_allocvec(&replies).unwrap(), b"\0\x01\x09\xac\x02\x01\x09");
    let decided = GrantEvent::Decided { request: Sequence(7), verdict: Verdict::Granted(()) };
    let events = [ElectionEvent::Grant(decided), ElectionEvent::Leader(leader), ElectionEvent::Deleted];
    assert_eq!(postcard::to_allocvec(&events).unwrap(), b"\0\0\x07\0\x01\x01\x09\xac\x02\x02");
}
