//! The loopback's implementation of [`Session`], through which handles send their commands and queries.

use std::sync::Arc;

use async_trait::async_trait;
use atomix_protocol::client::Consistency;
use atomix_protocol::question::Delivered;
use atomix_protocol::{InstanceId, LocalTime, Sequence, SessionId};
use atomix_session::{Completion, EventSink, Locals, Session, SessionState, Subscription, Task};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::World;
use super::client::Client;

pub(super) struct LoopbackSession {
    pub(super) id: SessionId,
    pub(super) world: Arc<Mutex<World>>,
    pub(super) locals: Locals,
}

impl LoopbackSession {
    fn with_client<T>(&self, read: impl FnOnce(&Client) -> T) -> T {
        read(&self.world.lock().clients[&self.id])
    }
}

#[async_trait]
impl Session for LoopbackSession {
    fn id(&self) -> SessionId {
        self.id
    }

    fn submit(&self, command: Bytes, numbered: &mut dyn FnMut(Sequence)) -> Completion {
        Completion::ready(self.world.lock().submit(self.id, command, numbered))
    }

    fn command_bytes(&self) -> usize {
        atomix_protocol::limits::COMMAND_BYTES
    }

    fn submit_detached(&self, command: Bytes) {
        // No caller waits for the result. As in a real session, the command is dropped if the session has
        // ended.
        let _ = self.world.lock().submit(self.id, command, &mut |_| ());
    }

    fn query(&self, query: Bytes, _: Consistency) -> Completion {
        let mut world = self.world.lock();
        match (Delivered::decode(&query), world.client(self.id)) {
            (Some(Delivered { index }), Ok(_)) => world.await_delivery(self.id, index),
            // Every command has already been applied, so the consistency level makes no difference.
            _ => Completion::ready(world.query(self.id, &query)),
        }
    }

    fn events(&self, instance: InstanceId, sink: EventSink) -> Subscription {
        let mut world = self.world.lock();
        let Ok(client) = world.client(self.id) else { return Subscription::new(|| ()) };
        client.last_sink += 1;
        let number = client.last_sink;
        client.sinks.insert(number, (instance, sink));
        let world = Arc::downgrade(&self.world);
        let session = self.id;
        Subscription::new(move || {
            let Some(world) = world.upgrade() else { return };
            let mut world = world.lock();
            let taken = world.clients.get_mut(&session).and_then(|client| client.sinks.remove(&number));
            // Release the lock first, because dropping the sink may call back into the session.
            drop(world);
            drop(taken);
        })
    }

    fn state(&self) -> SessionState {
        self.with_client(|client| *client.state.borrow())
    }

    fn states(&self) -> watch::Receiver<SessionState> {
        self.with_client(|client| client.state.subscribe())
    }

    fn now(&self) -> LocalTime {
        self.world.lock().now()
    }

    fn valid_until(&self) -> LocalTime {
        self.with_client(Client::valid_until)
    }

    async fn sleep_until(&self, deadline: LocalTime) {
        let mut clock = self.world.lock().clock.subscribe();
        clock.wait_for(|now| *now >= deadline).await.expect("the session keeps its clock alive");
    }

    /// Spawns the task on the current tokio runtime. If there is no runtime, the task never runs.
    fn spawn(&self, task: Task) -> Subscription {
        let task = Handle::try_current().map(|runtime| runtime.spawn(task).abort_handle()).ok();
        Subscription::new(move || task.iter().for_each(AbortHandle::abort))
    }

    fn locals(&self) -> Option<&Locals> {
        Some(&self.locals)
    }
}
