//! Checks the legacy lock against a simple model, and pins its encoding. The behavior that applications see
//! is tested in the crate's `tests/` directory.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use atomix_resource::delegation::{Held, Standing};
use atomix_resource::management::{Deleted, delete};
use atomix_resource::{
    Consistency, Handle, Index, Operation, Registry, Resource, ResourceError, Sequence, SessionId, Sharing,
    StateSize, limits,
};
use atomix_testkit::loopback::{Loopback, ready};
use test_histories::{Client, PATH, State};

use super::op::*;
use super::*;
use crate::register::loopback;

/// Client, contender, and when its time is up.
type Name = (usize, Sequence, u64);

/// A naive model of a lock: the first in the queue holds it with the token. It also notes the events of each
/// client.
#[derive(Default)]
struct Model {
    queue: Vec<Name>,
    token: Index,
    received: [Vec<LockEvent>; 3],
}

impl Model {
    fn acquire(&mut self, name: Name, now: u64, index: Index) -> Acquired {
        match self.queue.len() {
            0 => self.token = index,
            _ if name.2 <= now => return Acquired::Held,
            _ => {}
        }
        self.queue.push(name);
        if self.queue.len() > 1 { Acquired::Waiting } else { Acquired::Granted { token: index } }
    }

    fn leave(&mut self, index: Index, leaves: impl Fn(&Name) -> bool) {
        let before = self.queue.first().copied();
        self.queue.retain(|name| !leaves(name));
        if let Some((client, contender, _)) = self.queue.first().filter(|first| Some(**first) != before) {
            self.token = index;
            self.received[*client].push(LockEvent::Granted { contender: *contender, token: index });
        }
    }

    fn compare_state(&self, state: &State<LockState>, locks: &[Handle<LockState>]) {
        assert_eq!(state.size(), StateSize::of_requests(self.queue.len()));
        assert_eq!(state.0.held_tokens(), Some(Vec::from_iter(self.queue.first().map(|_| self.token))));
        for (place, (client, contender, _)) in self.queue.iter().enumerate() {
            let held = Standing::Held(Held { token: Some(self.token), ..Held::default() });
            let expected = if place == 0 { held } else { Standing::Waiting };
            assert_eq!(state.standing(&locks[*client], *contender), expected);
        }
    }

    fn pass(&mut self, now: u64) {
        let waiting = self.queue.len().min(1)..;
        let mut over: Vec<_> = self.queue.extract_if(waiting, |name| name.2 <= now).collect();
        over.sort_by_key(|name| name.2);
        over.iter().for_each(|name| self.received[name.0].push(LockEvent::TimedOut { contender: name.1 }));
    }
}

/// Opens the lock in a new session, and notes its events.
fn open(loopback: &Loopback, client: usize, received: &Arc<Mutex<[Vec<LockEvent>; 3]>>) -> Handle<LockState> {
    let lock = ready(Handle::<LockState>::open(&loopback.session(), "/l", &(), Sharing::Shared)).unwrap();
    let received = received.clone();
    std::mem::forget(lock.events(move |_, event| received.lock().unwrap()[client].push(event.unwrap())));
    lock
}

#[test]
fn a_lock_does_what_its_model_does() {
    let weights = [("Acquire", 9), ("Release", 8), ("Cancel", 6), ("EndSession", 1)];
    test_histories::check(LockOperations::LIST, &weights, |_, steps| {
        let loopback = loopback();
        let mut model = Model::default();
        let received = Arc::default();
        let mut locks = [0, 1, 2].map(|client| open(&loopback, client, &received));
        for step in steps {
            let client = step.index(3);
            let pause = step.below(20);
            let lock = &locks[client];
            let now = lock.session().now().0 / 1_000;
            match step.name {
                "Acquire" => {
                    let wait = step.pick(&[Wait::No, Wait::Forever, Wait::Milliseconds(step.below(40))]);
                    let mut contender = Sequence::ZERO;
                    let (index, reply) =
                        ready(lock.command_numbered(&Acquire { wait }, |name| contender = name)).unwrap();
                    let limit = match wait {
                        Wait::No => 0,
                        Wait::Milliseconds(limit) => limit,
                        Wait::Forever => 1 << 60,
                    };
                    assert_eq!(reply, model.acquire((client, contender, now + limit), now, index));
                }
                "Release" => {
                    let token = Index(step.around(model.token.0));
                    let holder =
                        model.queue.first().filter(|name| name.0 == client && token == model.token).copied();
                    let (index, released) = ready(lock.command(&Release { token })).unwrap();
                    assert_eq!(released, holder.is_some());
                    model.leave(index, |name| Some(*name) == holder);
                }
                "Cancel" => {
                    let name = model.queue.iter().filter(|name| name.0 == client).nth(step.index(3)).copied();
                    let contender = step.request(name.map(|name| name.1));
                    let (index, ()) = ready(lock.command(&Cancel { contender })).unwrap();
                    model.leave(index, |queued| (queued.0, queued.1) == (client, contender));
                }
                "EndSession" => {
                    loopback.close(lock.session().id());
                    model.leave(loopback.applied().0, |name| name.0 == client);
                    locks[client] = open(&loopback, client, &received);
                }
                // It follows each step.
                "Inspect" => {}
                _ => step.unknown(),
            }
            let snapshot = loopback.snapshot_and_restore(crate::register(Registry::new()));
            if step.one_in(8) {
                model.compare_state(&State::read(&snapshot), &locks);
            }
            loopback.advance(Duration::from_millis(pause));
            model.pass(now + pause);
            let (_, inspection) = ready(locks[client].query(&Inspect, Consistency::Linearizable)).unwrap();
            let holder = model.queue.first().map(|name| (locks[name.0].session().id(), model.token));
            assert_eq!(
                inspection,
                Inspection { holder, waiting: model.queue.len().saturating_sub(1) as u64 }
            );
            assert_eq!(&*received.lock().unwrap(), &model.received);
        }
        loopback.assert_undone();
    });
}

#[test]
fn l3_only_a_forced_deletion_revokes_a_held_lock() {
    let loopback = loopback();
    let client = Client::<LockState>::open(&loopback, &());
    client.run(Acquire { wait: Wait::No });
    let operator = loopback.session();
    assert_eq!(ready(delete(&operator, PATH, false)), Err(ResourceError::InUse(PATH.into())));
    assert_eq!(ready(delete(&operator, PATH, true)), Ok(Deleted::Revoking));
    assert_eq!(client.events(), [LockEvent::Revoked { token: client.index() }]);
    assert_eq!(
        State::read(&loopback.snapshot()).standing(&client.handle, client.sequence()),
        Standing::Revoked
    );
    assert_eq!(client.run(Acquire { wait: Wait::Forever }), Acquired::Deleting);
}

#[test]
fn a_full_queue_refuses() {
    // The audit of a long queue takes too long.
    let loopback = Loopback::new(crate::register(Registry::new()));
    let client = Client::<LockState>::open(&loopback, &());
    client.run(Acquire { wait: Wait::No });
    for _ in 0..limits::LOCK_WAITERS {
        assert_eq!(client.run(Acquire { wait: Wait::Forever }), Acquired::Waiting);
    }
    assert_eq!(client.run(Acquire { wait: Wait::Forever }), Acquired::QueueFull);
}

#[test]
fn golden_bytes() {
    let contender = Sequence(7);
    let token = Index(300);
    let holder = Some((SessionId(9), Index(300)));
    let wait = [Wait::No, Wait::Milliseconds(300), Wait::Forever].map(|wait| Acquire { wait });
    let asked = postcard::to_allocvec(&(wait, Release { token }, Cancel { contender }, Inspect)).unwrap();
    assert_eq!(asked, b"\0\x01\xac\x02\x02\xac\x02\x07");
    assert_eq!([Acquire::NUMBER, Release::NUMBER, Cancel::NUMBER, Inspect::NUMBER], [1, 2, 3, 32]);
    use {Acquired as A, LockEvent as E};
    let acquired = [A::Granted { token }, A::Waiting, A::Held, A::QueueFull, A::Deleting];
    let replies = postcard::to_allocvec(&(acquired, Inspection { holder, waiting: 5 })).unwrap();
    assert_eq!(replies, b"\0\xac\x02\x01\x02\x03\x04\x01\x09\xac\x02\x05");
    let named = [E::Granted { contender, token }, E::TimedOut { contender }, E::Deleted { contender }];
    let events = postcard::to_allocvec(&(named, E::Revoked { token })).unwrap();
    assert_eq!(events, b"\0\x07\xac\x02\x01\x07\x02\x07\x03\xac\x02");
}
