//! Tests the status and metrics that a server reports after it has stopped.

use std::sync::atomic::{AtomicBool, Ordering};

use atomix_protocol::change::Change;
use atomix_protocol::client::ManageAction;
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::status::Status;
use atomix_protocol::{Entry, Index, WriteBatch};
use atomix_storage::{Recovered, SnapshotWriter, StorageError, StorageReader};

use super::monitoring::{Recorded, connect};
use super::*;

/// A storage in memory whose writes call `fault` once it is broken.
struct Fragile {
    memory: MemoryStorage,
    is_broken: Arc<AtomicBool>,
    fault: fn() -> StorageError,
}

impl Storage for Fragile {
    fn recover(&mut self, entry: &mut dyn FnMut(Entry)) -> Result<Recovered, StorageError> {
        self.memory.recover(entry)
    }

    fn write(&mut self, batch: &WriteBatch) -> Result<(), StorageError> {
        if self.is_broken.load(Ordering::Relaxed) { Err((self.fault)()) } else { self.memory.write(batch) }
    }

    fn publish(&mut self, snapshot: &SnapshotMeta) -> Result<(), StorageError> {
        self.memory.publish(snapshot)
    }

    fn compact(&mut self, through: Index) -> Result<(), StorageError> {
        self.memory.compact(through)
    }

    fn snapshot_writer(&mut self) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        self.memory.snapshot_writer()
    }

    fn reader(&mut self) -> Result<Box<dyn StorageReader>, StorageError> {
        self.memory.reader()
    }
}

#[track_caller]
fn assert_ended(status: &Status, role: &str, reason: &str) {
    assert!(!status.is_ready() && !status.is_serving(), "{status:?}");
    assert_eq!((&*status.role, status.leader, status.votes), (role, None, false), "{status:?}");
    assert!(status.notice.contains(reason), "{status:?}");
}

#[track_caller]
fn assert_gauges_are_zero(recorded: &Recorded) {
    for name in ["atomix_ready", "atomix_has_leader", "atomix_is_leader", "atomix_is_voter"] {
        assert_eq!(recorded.gauge(name, "here"), 0.0, "{name}");
    }
}

async fn leader(network: &MemoryNetwork) -> Server {
    let server = start(network, &MemoryStorage::new(), alone()).await.expect("it starts");
    within(server.ready()).await.expect("it leads");
    server
}

#[tokio::test]
async fn after_a_panic_of_the_event_loop() {
    let recorded = Recorded::default();
    let _installed = metrics::set_default_local_recorder(&recorded);
    let network = MemoryNetwork::new();
    let server = leader(&network).await;
    let client = connect(&network).await;
    let _pending = client.session().submit(PANIC.into(), &mut |_| ());
    assert!(matches!(within(server.failed()).await, ServerError::Panicked(_)));
    assert_ended(&server.status(), "stopped", "a command has panicked");
    assert_gauges_are_zero(&recorded);
}

#[tokio::test]
async fn after_a_failure_or_a_panic_of_the_disk_thread() {
    let error: fn() -> StorageError = || StorageError::Failed("the disk is gone".into());
    let panic: fn() -> StorageError = || panic!("the disk is gone");
    for (fault, role) in [(error, "failed"), (panic, "stopped")] {
        let recorded = Recorded::default();
        let _installed = metrics::set_default_local_recorder(&recorded);
        let network = MemoryNetwork::new();
        let is_broken = Arc::<AtomicBool>::default();
        let storage = Fragile { memory: MemoryStorage::new(), is_broken: is_broken.clone(), fault };
        let starting =
            Server::start(alone(), Arc::new(network.clone()), Box::new(storage), Box::new(Nothing));
        let server = starting.await.expect("it starts");
        let client = connect(&network).await;
        is_broken.store(true, Ordering::Relaxed);
        let _pending = client.session().submit("a write".into(), &mut |_| ());
        within(server.failed()).await;
        assert_ended(&server.status(), role, "the disk is gone");
        assert_gauges_are_zero(&recorded);

        let statuses = server.statuses();
        within(server.shutdown()).await.expect_err("it had failed");
        assert_ended(&statuses.borrow(), role, "the disk is gone");
    }
}

#[tokio::test]
async fn after_a_shutdown_or_a_drop() {
    for is_dropped in [false, true] {
        let server = leader(&MemoryNetwork::new()).await;
        let mut statuses = server.statuses();
        if is_dropped {
            drop(server);
            within(statuses.wait_for(|status| !status.is_ready())).await.expect("a last status");
        } else {
            within(server.shutdown()).await.expect("it had not failed");
        }
        assert_ended(&statuses.borrow(), "stopped", "shut down");
    }
}

#[test]
fn after_the_end_of_its_runtime() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    let server = runtime.block_on(leader(&MemoryNetwork::new()));
    drop(runtime);
    assert_ended(&server.status(), "stopped", "shut down");
}

#[tokio::test(start_paused = true)]
async fn after_its_removal() {
    let recorded = Recorded::default();
    let _installed = metrics::set_default_local_recorder(&recorded);
    let network = MemoryNetwork::new();
    let server = leader(&network).await;
    let mut options = options_for("there", &[]);
    options.join = vec!["here".into()];
    let other = start(&network, &MemoryStorage::new(), options).await.expect("it starts");
    within(other.ready()).await.expect("it has joined");

    let mut statuses = server.statuses();
    let is_settled = |status: &Status| {
        let voters = status.members.iter().filter(|member| member.kind == MemberKind::Voter);
        voters.count() == 2 && !status.joint && status.committed_configuration == status.configuration_index
    };
    let before = within(statuses.wait_for(is_settled)).await.expect("it runs").clone();
    let remove = Vec::from_iter(before.server);
    let removal =
        ManageAction::Change(Change { expected: before.configuration_index, remove, ..Change::default() });
    let addresses = [server.address().clone(), other.address().clone()];
    let asking = atomix_client::manage(Arc::new(network), &addresses, removal, Duration::from_secs(20));
    asking.await.expect("a leader");
    let removed =
        within(statuses.wait_for(|status| status.role == "removed")).await.expect("it runs").clone();
    assert_ended(&removed, "removed", "removed");
    assert_gauges_are_zero(&recorded);
    within(server.shutdown()).await.expect("it had not failed");
    assert_ended(&statuses.borrow(), "removed", "removed");
}
