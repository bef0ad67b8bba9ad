//! The commands of delegated sessions, as any client can send them.

use std::sync::Arc;
use std::time::Duration;

use atomix_resource::delegation::{
    Action, Answer, Ask, Call, Command, Key, Name, Origin, Poll, REQUEST, Terms, send,
};
use atomix_resource::grant::Wait;
use atomix_resource::{Registry, Resource, Session};
use atomix_testkit::loopback::{Loopback, ready};

use crate::lock::Lock;
use crate::lock::operations::{Acquire, Leave, Share};
use crate::{DistributedLock, register};

const TTL: Duration = Duration::from_secs(3);
const POLL: Poll = Poll { number: 1, wait_ms: 1_000 };

struct Scene {
    cluster: Loopback,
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
        let cluster = Loopback::new(register(Registry::new())).audit::<Lock>();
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
        Scene { cluster, gateway, key, _delegated: delegated }
    }

    fn act(&self, action: Action) -> Answer {
        let (_, answer) = ready(send(&*self.gateway, &Command::Act(self.key, action))).unwrap();
        self.cluster.snapshot_and_restore(register(Registry::new()));
        answer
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
