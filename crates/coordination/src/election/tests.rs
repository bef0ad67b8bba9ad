//! Checks the election against a simple model, and pins the encoding of its operations and events.

use std::collections::BTreeMap;

use atomix_resource::grant::{GrantEvent, Refusal, Verdict};
use atomix_resource::{Bytes, Index, Registry, Resource, Sequence, SessionId, StateSize};
use test_histories::{Client, State, Step};

use super::op::*;
use super::*;
use crate::register::loopback;
use crate::token::Token;

/// The leader first, then the candidates in their order.
#[derive(Default)]
struct Model {
    queue: Vec<(SessionId, Sequence)>,
    data: BTreeMap<(SessionId, Sequence), Bytes>,
    epoch: u64,
    evicted: bool,
    /// The events for watchers in the present step.
    told: Vec<ElectionEvent>,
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
            self.told.push(ElectionEvent::Leader(self.leader()));
        }
    }

    fn stand(&mut self, client: &Client<Election>, data: Option<Bytes>) {
        let verdict = match data.clone() {
            Some(data) => client.run(StandWith { data }),
            None => client.run(Stand {}),
        };
        if data.as_ref().is_some_and(|data| data.len() > DATA_BYTES) {
            return assert_eq!(verdict, Verdict::Refused(Refusal::TooMany));
        }
        assert_eq!(verdict, if self.queue.is_empty() { Verdict::Granted(()) } else { Verdict::Waiting });
        let candidate = (client.session(), client.sequence());
        self.data.extend(data.map(|data| (candidate, data)));
        self.change(client.index().0, |queue| queue.push(candidate));
    }

    fn candidacy(&self, client: &Client<Election>, nth: usize) -> Option<Sequence> {
        self.queue.iter().filter(|(owner, _)| *owner == client.session()).nth(nth).map(|(_, number)| *number)
    }

    fn leave(&mut self, client: &Client<Election>, candidate: Sequence) {
        let named = (client.session(), candidate);
        assert_eq!(client.run(Leave { candidate }), self.queue.contains(&named));
        self.change(client.index().0, |queue| queue.retain(|found| *found != named));
    }

    fn take(&mut self, clients: &[Client<Election>], step: &Step) {
        let client = &clients[step.index(clients.len())];
        match step.name {
            "Stand" => self.stand(client, None),
            "StandWith" => {
                let length = step.pick(&[0, 1, 2, DATA_BYTES, DATA_BYTES + 1]);
                self.stand(client, Some(vec![step.below(256) as u8; length].into()));
            }
            "Leave" => self.leave(client, step.request(self.candidacy(client, step.pick(&[0, 0, 1])))),
            "Evict" => {
                let before = self.leader();
                let epoch = step.around(self.epoch).into();
                let evicted = client.run(Evict { epoch });
                let leads = before.is_some_and(|leader| leader.epoch == epoch);
                assert_eq!(evicted, leads, "only the leader's own epoch evicts it");
                self.evicted |= evicted;
                self.tell(before);
            }
            "Promote" => {
                let session = SessionId(step.around(clients[step.index(clients.len())].session().0));
                let waiting = self.queue.iter().skip(1).position(|(owner, _)| *owner == session);
                assert_eq!(client.run(Promote { session }), waiting.is_some());
                if let Some(place) = waiting {
                    self.queue[1..=place + 1].rotate_right(1);
                }
            }
            "Watch" => assert_eq!(client.watch(Watch {}), self.leader()),
            "Unwatch" => client.run(Unwatch { watch: client.draw_watch(step) }),
            "IsLeader" | "Inspect" | "ReadLeader" => self.compare(client, step),
            _ => step.unknown(),
        }
    }

    fn compare_state(&self, state: &State<Election>, clients: &[Client<Election>]) {
        assert_eq!(state.0.is_idle(), self.queue.is_empty());
        // An evicted leader keeps its token until it has left.
        assert_eq!(
            state.0.held_tokens(),
            Some(Vec::from_iter(self.queue.first().map(|_| Index(self.epoch))))
        );
        let bytes = self.queue.iter().filter_map(|candidate| self.data.get(candidate)).map(Bytes::len).sum();
        let requests = self.queue.len() + clients.iter().map(Client::watches).sum::<usize>();
        let expected = StateSize::new(self.queue.len(), bytes).with_requests(requests);
        assert_eq!(state.size(), expected, "the election counts other entries or bytes than it has");
    }

    fn compare(&self, client: &Client<Election>, step: &Step) {
        let leader = self.leader();
        let candidates = self.queue.iter().skip(1).map(|(session, _)| *session).collect();
        assert_eq!(client.ask(Inspect {}), Inspection { leader, candidates });
        let epoch = step.around(self.epoch).into();
        assert_eq!(
            client.ask(IsLeader { epoch }),
            leader == Some(Leader { session: client.session(), epoch })
        );
        let with_data = leader.map(|leader| (leader, self.data.get(&self.queue[0]).cloned()));
        assert_eq!(client.ask(ReadLeader {}), with_data);
        let mut told = client.events();
        told.retain(|event| !matches!(event, ElectionEvent::Grant(_)));
        assert_eq!(told, if client.is_watching() { self.told.clone() } else { Vec::new() });
    }
}

// Rule: L4
#[test]
fn an_election_does_what_its_model_does() {
    let weights = [
        ("Stand", 3),
        ("StandWith", 4),
        ("Leave", 10),
        ("Evict", 4),
        ("Promote", 2),
        ("Watch", 2),
        ("EndSession", 1),
    ];
    test_histories::check(ElectionOperations::LIST, &weights, |_, steps| {
        let loopback = loopback();
        let mut model = Model::default();
        let mut clients = [0; 3].map(|_| Client::<Election>::open(&loopback, &()));
        let first_size = clients[0].size();
        for step in steps {
            if step.name == "EndSession" {
                let client = &mut clients[step.index(3)];
                let session = client.session();
                loopback.close(session);
                model.change(loopback.applied().0.0, |queue| queue.retain(|(owner, _)| *owner != session));
                *client = Client::open(&loopback, &());
            } else {
                model.take(&clients, step);
            }
            let snapshot = loopback.snapshot_and_restore(crate::register(Registry::new()));
            if step.one_in(8) {
                model.compare_state(&State::read(&snapshot), &clients);
            }
            clients.iter().for_each(|client| model.compare(client, step));
            model.told.clear();
        }
        for client in &clients {
            while let Some(candidate) = model.candidacy(client, 0) {
                model.leave(client, candidate);
            }
            while client.is_watching() {
                client.run(Unwatch { watch: client.pop_watch() });
            }
        }
        clients[0].assert_size(first_size);
        loopback.assert_undone();
    });
}

#[test]
fn the_end_of_a_session_removes_more_watches_than_fit_into_one_entry() {
    let loopback = crate::register::bulk_loopback();
    let [client, observer] = [0; 2].map(|_| Client::<Election>::open(&loopback, &()));
    let first_size = observer.size();
    for _ in 0..129 {
        client.watch(Watch {});
    }
    loopback.close(client.session());
    loopback.settle();
    observer.assert_size(first_size);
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

#[test]
fn a_candidacy_does_not_pause_on_a_clock_that_stands_still() {
    use atomix_testkit::loopback::ready;

    let cluster = loopback();
    let election = ready(DistributedLeaderElection::open(&cluster.session(), "/leader")).unwrap();
    let mut elections = ready(election.on_election()).unwrap();
    for _ in 0..50 {
        ready(ready(elections.next()).unwrap().resign()).unwrap();
    }
}
