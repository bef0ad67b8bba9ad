//! Tests delegated sessions (L31) by sending their commands directly, as any client could.

use std::sync::Arc;
use std::time::Duration;

use atomix_resource::delegation::{
    Action, Answer, Ask, Call, Command, Key, Name, Origin, Poll, REQUEST, Terms, Wakes, send,
};
use atomix_resource::grant::Wait;
use atomix_resource::{Feature, Registry, Resource, Session};
use atomix_testkit::loopback::{Loopback, ready, started};

use crate::lock::Lock;
use crate::lock::operations::{Acquire, Leave, Share};
use crate::{DistributedLock, DistributedReadWriteLock, register};

const TTL: Duration = Duration::from_secs(3);
const POLL: Poll = Poll { number: 1, wait_ms: 1_000 };

struct Scene {
    cluster: Loopback,
    registry: Registry,
    gateway: Arc<dyn Session>,
    key: Key,
    _delegated: Arc<dyn Session>,
}

fn name() -> Name {
    Name { kind: 0, path: "/l".into(), key: None }
}

fn ask(request: Call, terms: u8) -> Action {
    let leave = Call::of(&Leave { request: REQUEST });
    let ask = Ask {
        name: name(),
        terms: [terms; 16],
        resource_kind: Lock::KIND.into(),
        request,
        repeat: None,
        cancel: leave.clone(),
        release: leave,
        is_released_at_close: false,
        max_holdings: 8,
    };
    Action::Ask(ask.into(), POLL)
}

fn acquire() -> Call {
    Call::of(&Acquire { wait: Wait::Forever })
}

impl Scene {
    fn new() -> Self {
        Scene::at_level(1)
    }

    /// With level zero, the cluster has the rules of 0.1.3.
    fn at_level(level: u16) -> Self {
        let registry = register(Registry::new()).as_of(Feature::AbsentCallers.name(), level);
        let cluster = Loopback::new(registry.clone()).audit::<Lock>();
        let (gateway, delegated) = (cluster.session(), cluster.session());
        let key = Key { session: delegated.id(), secret: [1; 16], caller: [2; 16] };
        let terms = Terms {
            secret: key.secret,
            caller: key.caller,
            ttl_ms: TTL.as_millis() as u64,
            origin: Origin { gateway: 1, caller: 1 },
            gateway_sessions: 1,
            caller_sessions: 1,
        };
        ready(send(&*delegated, &Command::Delegate(terms))).unwrap();
        Scene { cluster, registry, gateway, key, _delegated: delegated }
    }

    fn act(&self, action: Action) -> Answer {
        let (_, answer) = ready(send(&*self.gateway, &Command::Act(self.key, action))).unwrap();
        self.cluster.snapshot_and_restore(self.registry.clone());
        answer
    }

    /// Waits for the lock, and gets the answer that another client has it.
    fn wait_in_vain(&self) {
        assert_eq!(self.act(ask(acquire(), 0)), Answer::Waiting);
        assert_eq!(self.end_poll(), Answer::Busy);
    }

    fn end_poll(&self) -> Answer {
        self.act(Action::Resume(name(), [0; 16], Poll { wait_ms: 0, ..POLL }))
    }

    /// Changes the leader once a second.
    fn change_leaders(&self, seconds: u64) {
        for _ in 0..seconds {
            self.cluster.change_leader();
            self.cluster.advance(Duration::from_secs(1));
        }
    }

    fn lock(&self) -> DistributedLock {
        ready(DistributedLock::open(&self.gateway, "/l")).unwrap()
    }
}

#[test]
fn l31_a_holding_makes_no_second_request_whatever_a_client_sends() {
    let scene = Scene::new();
    assert!(matches!(scene.act(ask(acquire(), 0)), Answer::Granted(..)));
    for _ in 0..2 {
        let end = Action::End { name: name(), number: 1, how: 0, call: Some(acquire()) };
        assert!(matches!(scene.act(end), Answer::Refused(_)));
        scene.act(Action::Extend(name(), 1, acquire()));
    }
    assert_eq!(ready(scene.lock().queue_len()).unwrap(), 0);
    assert_eq!(scene.act(Action::Close), Answer::Done);
    assert_eq!(ready(scene.lock().holder()).unwrap(), None);
}

#[test]
fn l31_a_late_poll_does_not_get_a_grant_with_other_terms() {
    let scene = Scene::new();
    assert!(matches!(scene.act(ask(Call::of(&Share { wait: Wait::No }), 1)), Answer::Granted(..)));
    assert_eq!(scene.act(Action::Resume(name(), [0; 16], POLL)), Answer::Busy);
}

#[test]
fn l31_a_snapshot_keeps_the_polls_that_wait_for_a_loss() {
    let scene = Scene::new();
    assert!(matches!(scene.act(ask(acquire(), 0)), Answer::Granted(..)));
    let wakes = Wakes::of_listener(scene.gateway.clone(), 7);
    assert_eq!(scene.act(Action::Listen(7)), Answer::Losses(Vec::new()));
    assert_eq!(scene.act(Action::Close), Answer::Done);
    ready(wakes.next());
}

#[test]
fn l31_a_grant_that_no_poll_collects_passes_on() {
    let scene = Scene::new();
    let lock = scene.lock();
    let guard = ready(lock.lock()).unwrap();
    assert_eq!(scene.act(ask(acquire(), 0)), Answer::Waiting);
    ready(guard.unlock()).unwrap();
    assert_eq!(ready(lock.holder()).unwrap().unwrap().session, scene.key.session);
    scene.cluster.advance(Duration::from_secs(2));
    assert_eq!(ready(lock.holder()).unwrap(), None);
    assert!(matches!(scene.act(Action::Renew), Answer::Renewed(renewal) if renewal.grants.is_empty()));
}

#[test]
fn l31_a_session_outlasts_a_poll_that_its_gateway_does_not_resume() {
    for (is_in_time, after_poll) in [(true, TTL - Duration::from_millis(1)), (false, TTL)] {
        let scene = Scene::new();
        let lock = scene.lock();
        let _guard = ready(lock.lock()).unwrap();
        assert_eq!(scene.act(ask(acquire(), 0)), Answer::Waiting);
        scene.cluster.advance(TTL);
        assert_eq!(ready(lock.queue_len()).unwrap(), 0);
        scene.cluster.advance(Duration::from_millis(POLL.wait_ms) + after_poll - TTL);
        assert_eq!(matches!(scene.act(Action::Renew), Answer::Renewed(_)), is_in_time);
    }
}

#[test]
fn l31_a_new_leader_gives_a_session_time_but_revives_none() {
    let scene = Scene::new();
    scene.cluster.advance(TTL - Duration::from_millis(1));
    scene.cluster.change_leader();
    scene.cluster.advance(TTL);
    assert!(matches!(scene.act(Action::Renew), Answer::Renewed(_)));
    scene.cluster.advance(TTL);
    scene.cluster.change_leader();
    assert_eq!(scene.act(Action::Renew), Answer::Ended);
}

#[test]
fn l31_changing_leaders_protect_a_session_once_after_each_request() {
    for level in [0, 1] {
        let scene = Scene::at_level(level);
        for _ in 0..2 {
            scene.change_leaders(7);
            assert!(matches!(scene.act(Action::Renew), Answer::Renewed(_)));
        }
        scene.change_leaders(9);
        assert_eq!(scene.act(Action::Renew) == Answer::Ended, level == 1);
    }
}

#[test]
fn l31_changing_leaders_keep_no_forgotten_request_of_a_live_session() {
    for is_absent in [false, true] {
        let scene = Scene::new();
        let lock = scene.lock();
        let _guard = ready(lock.lock()).unwrap();
        assert_eq!(scene.act(ask(acquire(), 0)), Answer::Waiting);
        if is_absent {
            assert_eq!(scene.end_poll(), Answer::Busy);
        }
        for (seconds, waiting) in [(4, 1), (5, 0)] {
            scene.change_leaders(seconds);
            assert!(matches!(scene.act(Action::Renew), Answer::Renewed(_)));
            assert_eq!(ready(lock.queue_len()).unwrap(), waiting);
        }
    }
}

#[test]
fn l31_an_absent_request_is_passed_over_and_keeps_its_place() {
    let scene = Scene::new();
    let lock = scene.lock();
    let first = ready(lock.lock()).unwrap();
    scene.wait_in_vain();
    let second = started(lock.lock());
    let _third = started(lock.lock());
    ready(first.unlock()).unwrap();
    let second = ready(second).unwrap();
    assert_eq!(scene.act(ask(acquire(), 0)), Answer::Waiting);
    ready(second.unlock()).unwrap();
    assert!(matches!(scene.end_poll(), Answer::Granted(..)));
}

#[test]
fn l31_a_lock_stays_free_until_an_absent_caller_returns() {
    for level in [0, 1] {
        let scene = Scene::at_level(level);
        let lock = scene.lock();
        let guard = ready(lock.lock()).unwrap();
        scene.wait_in_vain();
        ready(guard.unlock()).unwrap();
        assert_eq!(ready(lock.holder()).unwrap().is_none(), level == 1);
        assert!(matches!(scene.act(ask(acquire(), 0)), Answer::Granted(..)));
    }
}

#[test]
fn l31_a_writer_holds_readers_back_only_if_it_keeps_polling() {
    let scene = Scene::new();
    let lock = ready(DistributedReadWriteLock::open(&scene.gateway, "/l")).unwrap();
    let first = ready(lock.read()).unwrap();
    assert_eq!(scene.act(ask(acquire(), 0)), Answer::Waiting);
    let second = started(lock.read());
    assert_eq!(ready(lock.readers()).unwrap(), 1);
    assert_eq!(scene.end_poll(), Answer::Busy);
    let second = ready(second).unwrap();

    // A writer that has returned must not starve, so no reader enters between its polls.
    scene.wait_in_vain();
    assert!(ready(lock.try_read()).unwrap().is_none());
    let third = started(lock.read());
    scene.wait_in_vain();
    assert_eq!(ready(lock.readers()).unwrap(), 2);

    // A free lock still passes over it.
    drop((first, second));
    let third = ready(third).unwrap();
    assert_eq!(scene.act(ask(acquire(), 0)), Answer::Waiting);
    drop(third);
    assert!(matches!(scene.end_poll(), Answer::Granted(..)));
}

#[test]
fn l31_a_grant_passes_on_if_its_caller_has_just_left() {
    let scene = Scene::new();
    let lock = scene.lock();
    let guard = ready(lock.lock()).unwrap();
    assert_eq!(scene.act(ask(acquire(), 0)), Answer::Waiting);
    ready(guard.unlock()).unwrap();
    assert_eq!(scene.act(Action::Abandon(name(), POLL.number)), Answer::Done);
    assert_eq!(ready(lock.holder()).unwrap(), None);
}
