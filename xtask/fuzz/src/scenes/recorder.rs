//! Runs a scene without a cluster, and records the calls that reach the state machine.

use std::sync::mpsc::{Sender, channel};

use atomix::resource::Registry;
use atomix_protocol::envelope::OperationStatus;
use atomix_protocol::{SessionId, codec};
use atomix_session::{
    Context, KindLevel, QueryContext, RestoreError, Slice, SnapshotSource, StateMachine, TimerId,
};
use atomix_testkit::loopback::{Loopback, ready};
use bytes::Bytes;

use super::{Played, Sessions, registry};

/// First byte of the reply to a request of a transaction.
const DECISION: u8 = 61;

/// A state with two open sessions, and the calls that made it.
pub(crate) struct Scene {
    pub(crate) snapshot: Bytes,
    pub(crate) calls: Vec<Call>,
}

/// A command or query.
#[derive(PartialEq, Eq)]
pub(crate) struct Call {
    pub(crate) is_of_second: bool,
    pub(crate) is_query: bool,
    pub(crate) envelope: Bytes,
}

impl Scene {
    pub(super) fn of(play: impl AsyncFnOnce(&Sessions) -> Played) -> Scene {
        let (sender, recorded) = channel();
        let cluster =
            Loopback::new(Box::new(Recorder { registry: registry(), sender }) as Box<dyn StateMachine>);
        let sessions = [cluster.session(), cluster.session()];
        ready(play(&sessions)).expect("the scene plays");
        let call = |(session, is_query, envelope)| Call {
            is_of_second: session == sessions[1].id(),
            is_query,
            envelope,
        };
        let mut calls = Vec::from_iter(recorded.try_iter().map(call));
        calls.dedup();
        Scene { snapshot: cluster.snapshot(), calls }
    }
}

/// A registry that reports each call which it understands.
struct Recorder {
    registry: Registry,
    sender: Sender<(SessionId, bool, Bytes)>,
}

impl Recorder {
    fn record(&self, session: SessionId, is_query: bool, envelope: &Bytes, reply: Bytes) -> Bytes {
        if reply.starts_with(&codec::to_bytes(&OperationStatus::Ok)) || reply.starts_with(&[DECISION]) {
            // The receiver is gone once the scene has ended.
            let _ = self.sender.send((session, is_query, envelope.clone()));
        }
        reply
    }
}

impl StateMachine for Recorder {
    fn apply(&mut self, cx: &mut Context<'_>, command: &Bytes) -> Bytes {
        let reply = self.registry.apply(cx, command);
        self.record(cx.session().expect("a command has a session"), false, command, reply)
    }

    fn query(&self, cx: &QueryContext<'_>, query: &Bytes) -> Bytes {
        self.record(cx.session, true, query, self.registry.query(cx, query))
    }

    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        self.registry.session_ended(cx, session)
    }

    fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        self.registry.timer_fired(cx, timer);
    }

    fn kinds(&self) -> Vec<KindLevel> {
        self.registry.kinds()
    }

    fn further_levels(&self) -> Vec<KindLevel> {
        self.registry.further_levels()
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        self.registry.snapshot()
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        self.registry.restore(snapshot)
    }
}
