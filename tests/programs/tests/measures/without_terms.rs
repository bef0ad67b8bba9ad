//! A session whose shard members join without terms. The servers never judge or move such a member, which
//! makes it the baseline for the measures.

use std::sync::Arc;

use async_trait::async_trait;
use atomix::coordination::shards::op::{Join, JoinWith};
use atomix::resource::{Bytes, InstanceId, LocalTime, Operation as _, Sequence};
use atomix_protocol::client::Consistency;
use atomix_protocol::envelope::{Envelope, Operation};
use atomix_protocol::{SessionId, codec};
use atomix_session::{Completion, EventSink, Locals, Session, SessionState, Subscription, Task};
use tokio::sync::watch;

/// Turns each `JoinWith` into a `Join`. Use it only for shards, because it doesn't check the resource type.
pub(super) struct WithoutTerms(pub(super) Arc<dyn Session>);

fn without_terms(command: Bytes) -> Bytes {
    match Envelope::decode(&command) {
        Ok(Envelope::Operation(operation, body)) if operation.number == JoinWith::NUMBER => {
            let JoinWith { join, .. } = codec::from_bytes(&body).expect("the command decodes");
            let operation = Operation { number: Join::NUMBER, ..operation };
            Envelope::encode_operation(&operation, &join).expect("the command encodes")
        }
        _ => command,
    }
}

#[async_trait]
impl Session for WithoutTerms {
    fn submit(&self, command: Bytes, numbered: &mut dyn FnMut(Sequence)) -> Completion {
        self.0.submit(without_terms(command), numbered)
    }

    fn id(&self) -> SessionId {
        self.0.id()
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

    fn valid_until(&self) -> LocalTime {
        self.0.valid_until()
    }

    async fn sleep_until(&self, deadline: LocalTime) {
        self.0.sleep_until(deadline).await;
    }

    fn spawn(&self, task: Task) -> Subscription {
        self.0.spawn(task)
    }

    fn spawn_apart(&self, task: Task) -> Subscription {
        self.0.spawn_apart(task)
    }

    fn locals(&self) -> Option<&Locals> {
        self.0.locals()
    }
}
