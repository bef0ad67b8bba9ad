//! Tests takes that receive an item while the client can't confirm that its session is still valid.

use async_trait::async_trait;
use atomix_resource::{Consistency, InstanceId, LocalTime, NotDone, SessionId, SessionState, Subscription};
use atomix_session::{Completion, EventSink};
use tokio::sync::watch;

use super::*;

const OPERATION_TIMEOUT: Duration = Duration::from_secs(3);

/// A session whose commands succeed, but whose keep-alives are never confirmed.
struct Unconfirmed(Arc<dyn Session>);

#[async_trait]
impl Session for Unconfirmed {
    fn valid_until(&self) -> LocalTime {
        LocalTime::ZERO
    }

    fn operation_timeout(&self) -> Option<Duration> {
        Some(OPERATION_TIMEOUT)
    }

    fn id(&self) -> SessionId {
        self.0.id()
    }

    fn submit(&self, command: Bytes, numbered: &mut dyn FnMut(Sequence)) -> Completion {
        self.0.submit(command, numbered)
    }

    fn submit_detached(&self, command: Bytes) {
        self.0.submit_detached(command);
    }

    fn query(&self, query: Bytes, consistency: Consistency) -> Completion {
        self.0.query(query, consistency)
    }

    fn events(&self, instance: InstanceId, sink: EventSink) -> Subscription {
        self.0.events(instance, sink)
    }

    fn state(&self) -> SessionState {
        self.0.state()
    }

    fn states(&self) -> watch::Receiver<SessionState> {
        self.0.states()
    }

    fn now(&self) -> LocalTime {
        self.0.now()
    }

    async fn sleep_until(&self, deadline: LocalTime) {
        self.0.sleep_until(deadline).await;
    }
}

/// Checks that `take` fails as *not done* exactly when the operation timeout has passed.
fn assert_times_out<T>(loopback: &Loopback, take: impl Future<Output = Result<T, QueueError>>) {
    let instant = Duration::from_micros(1);
    let mut take = pin!(take);
    assert!(poll(&mut take).is_pending());
    loopback.advance(OPERATION_TIMEOUT.saturating_sub(instant));
    assert!(poll(&mut take).is_pending());
    loopback.advance(instant);
    let timed_out = QueueError::Resource(ResourceError::NotDone(NotDone::TimedOut));
    assert_eq!(poll(&mut take).map(Result::err), Poll::Ready(Some(timed_out)));
}

#[test]
fn a_non_waiting_take_times_out_and_returns_its_item_without_using_an_attempt() {
    let loopback = loopback();
    let open = |session| ready(DistributedQueue::<u8>::open(&session, "/q")).unwrap();
    let (queue, unconfirmed) = (open(loopback.session()), open(Arc::new(Unconfirmed(loopback.session()))));
    ready(queue.push(&7)).unwrap();
    assert_times_out(&loopback, unconfirmed.take_for(Duration::ZERO));
    let taken = ready(queue.take()).unwrap();
    assert_eq!((*taken, taken.attempts()), (7, 1));
}

#[test]
fn a_non_waiting_take_times_out_and_returns_its_task_without_using_an_attempt() {
    let loopback = loopback();
    let open = |session| ready(Numbers::open(&session, "/q", QueueSettings::default().attempts(1))).unwrap();
    let (queue, unconfirmed) = (open(loopback.session()), open(Arc::new(Unconfirmed(loopback.session()))));
    ready(queue.submit(&7)).unwrap();
    assert_times_out(&loopback, unconfirmed.take_for(Duration::ZERO));
    let taken = ready(queue.take()).unwrap();
    assert_eq!((*taken, taken.attempt().number()), (7, 1));
}
