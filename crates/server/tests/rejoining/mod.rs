//! Tests what a server keeps when it sets its data aside and rejoins the cluster (U4).

use std::sync::mpsc;

use atomix_protocol::access::Limit;
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::status::Status;
use atomix_protocol::{Entry, Index, WriteBatch};
use atomix_storage::{Recovered, SnapshotWriter, StorageError, StorageReader};
use tokio::sync::Notify;

use super::*;

/// Like [`Nothing`], but can create an empty instance of itself, which a server needs in order to rejoin.
struct Renewable;

impl StateMachine for Renewable {
    fn apply(&mut self, _: &mut Context<'_>, command: &Bytes) -> Bytes {
        command.clone()
    }

    fn query(&self, _: &QueryContext, query: &Bytes) -> Bytes {
        query.clone()
    }

    fn session_ended(&mut self, _: &mut Context<'_>, _: SessionId) -> Slice {
        Slice::Done
    }

    fn timer_fired(&mut self, _: &mut Context<'_>, _: TimerId) {}

    fn kinds(&self) -> Vec<KindLevel> {
        Vec::new()
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(Bytes::new())
    }

    fn restore(&mut self, _: Bytes) -> Result<(), RestoreError> {
        Ok(())
    }

    fn fresh(&self) -> Option<Box<dyn StateMachine>> {
        Some(Box::new(Renewable))
    }
}

/// An in-memory storage that pauses before it sets its data aside, until the sender of `resume` is dropped.
struct Pausing {
    memory: MemoryStorage,
    paused: Arc<Notify>,
    resume: mpsc::Receiver<()>,
    /// Whether the storage fails as soon as it has set its data aside.
    will_fail: bool,
    has_failed: bool,
}

impl Storage for Pausing {
    fn recover(&mut self, entry: &mut dyn FnMut(Entry)) -> Result<Recovered, StorageError> {
        self.memory.recover(entry)
    }

    fn write(&mut self, batch: &WriteBatch) -> Result<(), StorageError> {
        self.memory.write(batch)
    }

    fn publish(&mut self, snapshot: &SnapshotMeta) -> Result<(), StorageError> {
        self.memory.publish(snapshot)
    }

    fn compact(&mut self, through: Index) -> Result<(), StorageError> {
        self.memory.compact(through)
    }

    fn set_aside(&mut self) -> Result<(), StorageError> {
        self.paused.notify_one();
        _ = self.resume.recv();
        self.has_failed = self.will_fail;
        self.memory.set_aside()
    }

    fn has_room(&mut self) -> Result<bool, StorageError> {
        if self.has_failed { Err(StorageError::Failed("the disk is gone".into())) } else { Ok(true) }
    }

    fn snapshot_writer(&mut self) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        self.memory.snapshot_writer()
    }

    fn reader(&mut self) -> Result<Box<dyn StorageReader>, StorageError> {
        self.memory.reader()
    }
}

async fn start_from_seed(network: &MemoryNetwork, address: &str, storage: impl Storage + 'static) -> Server {
    let mut options = options_for(address, &[]);
    options.seeds = vec!["here".into()];
    options.voters = 1;
    options.standbys = 1;
    let starting = Server::start(options, Arc::new(network.clone()), Box::new(storage), Box::new(Renewable));
    starting.await.expect("it starts")
}

fn is_ready_standby(status: &Status) -> bool {
    let own = status.members.iter().find(|member| Some(member.id) == status.server);
    status.is_ready() && own.is_some_and(|own| own.kind == MemberKind::Learner)
}

/// Returns a leader, and the storage and incarnation of a member that it has removed.
async fn with_removed_member(
    network: &MemoryNetwork,
) -> (Server, MemoryStorage, atomix_protocol::Incarnation) {
    let leader = start_from_seed(network, "here", MemoryStorage::new()).await;
    within(leader.ready()).await.expect("it leads");
    let memory = MemoryStorage::new();
    let server = start_from_seed(network, "there", memory.clone()).await;
    let former = within(server.statuses().wait_for(is_ready_standby)).await.expect("it runs").incarnation;
    within(server.leave()).await.expect("the leader removes it");
    (leader, memory, former)
}

#[tokio::test]
async fn a_storage_error_during_a_rejoin_stops_the_server() {
    let network = MemoryNetwork::new();
    let (_leader, memory, _) = with_removed_member(&network).await;
    let paused = Arc::new(Notify::new());
    let (resume, resumed) = mpsc::channel();
    let storage =
        Pausing { memory, paused: paused.clone(), resume: resumed, will_fail: true, has_failed: false };
    let server = start_from_seed(&network, "there", storage).await;
    within(paused.notified()).await;
    drop(resume);
    // The server shares this thread. Block it, so that the error is already queued when the rejoin continues.
    std::thread::sleep(Duration::from_millis(100));
    let error = within(server.failed()).await;
    assert!(error.to_string().contains("the disk is gone"), "{error}");
}

#[tokio::test]
async fn limits_that_are_replaced_before_or_during_a_rejoin_remain_in_effect() {
    for is_replaced_during in [false, true] {
        let network = MemoryNetwork::new();
        let (_leader, memory, former) = with_removed_member(&network).await;

        // The server restarts with the data of a removed member, so it has to rejoin.
        let paused = Arc::new(Notify::new());
        let (resume, resumed) = mpsc::channel();
        let storage =
            Pausing { memory, paused: paused.clone(), resume: resumed, will_fail: false, has_failed: false };
        let server = start_from_seed(&network, "there", storage).await;
        server.replace_limits([(Limit::Sessions, 7)].into()).expect("a valid limit");
        within(paused.notified()).await;
        if is_replaced_during {
            server.replace_limits([(Limit::Sessions, 8)].into()).expect("a valid limit");
        }
        drop(resume);

        let has_rejoined = |status: &Status| status.incarnation != former && is_ready_standby(status);
        within(server.statuses().wait_for(has_rejoined)).await.expect("it runs");
        let setup = atomix_client::setup(Arc::new(network), server.address(), Duration::from_secs(20)).await;
        let settings = setup.expect("it responds").expect("it reports its settings").settings;
        assert_eq!(settings[Limit::Sessions.name()], if is_replaced_during { "8" } else { "7" });
    }
}
