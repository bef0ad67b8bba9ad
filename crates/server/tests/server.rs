//! Tests how a server with a custom state machine starts, stops and reports failures.

mod damage;
mod ending;
mod load;
mod monitoring;
mod paused;
mod rejoining;
mod sealing;

use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::{Address, MemberKind};
use atomix_server::{Server, ServerError, ServerOptions};
use atomix_session::{
    Context, KindLevel, QueryContext, RestoreError, Slice, SnapshotSource, StateMachine, TimerId,
};
use atomix_storage::{MemoryStorage, Storage};
use atomix_transport::{MemoryNetwork, Transport};
use bytes::Bytes;

use atomix_protocol::SessionId;

/// The command at which [`Nothing`] panics.
const PANIC: &str = "panic";

/// A state machine without state.
struct Nothing;

impl StateMachine for Nothing {
    fn apply(&mut self, _: &mut Context<'_>, command: &Bytes) -> Bytes {
        assert!(command != PANIC, "a command has panicked");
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
}

async fn start(
    network: &MemoryNetwork,
    storage: &MemoryStorage,
    options: ServerOptions,
) -> Result<Server, ServerError> {
    let transport: Arc<dyn Transport> = Arc::new(network.clone());
    Server::start(options, transport, Box::new(storage.clone()), Box::new(Nothing)).await
}

/// Returns the options of a server that follows the test's clock. On the real clock, its election timeout is
/// long enough for a busy machine.
fn options_for(address: &str, bootstrap: &[&str]) -> ServerOptions {
    let mut options = ServerOptions::new(address, bootstrap.iter().copied());
    if atomix_server::is_clock_paused() {
        options.host = Arc::new(paused::PausedHost { boot: tokio::time::Instant::now() });
    } else {
        options.election_timeout = (Duration::from_secs(2), Duration::from_secs(3));
    }
    options
}

fn alone() -> ServerOptions {
    options_for("here", &["here"])
}

async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), future).await.expect("in time")
}

#[tokio::test]
async fn a_restarted_server_finds_its_state() {
    let network = MemoryNetwork::new();
    let storage = MemoryStorage::new();
    let mut before = None;
    for _ in 0..3 {
        let server = start(&network, &storage, alone()).await.expect("it starts");
        assert_eq!(server.address(), &Address::from("here"));
        within(server.ready()).await.expect("it leads");
        let status = server.status();
        let identity = (status.cluster, status.server, status.incarnation);
        assert_eq!(*before.get_or_insert(identity), identity);
        within(server.shutdown()).await.expect("it had not failed");
    }
}

#[tokio::test]
async fn the_address_is_free_after_the_shutdown_and_not_before() {
    let network = MemoryNetwork::new();
    let server = start(&network, &MemoryStorage::new(), alone()).await.expect("it starts");
    let second = start(&network, &MemoryStorage::new(), alone()).await.expect_err("taken");
    assert!(matches!(&second, ServerError::CannotListen { address, .. } if address == "here"), "{second}");
    within(server.shutdown()).await.expect("it had not failed");
    drop(start(&network, &MemoryStorage::new(), alone()).await.expect("free"));
}

#[tokio::test]
async fn dropping_it_stops_it() {
    let network = MemoryNetwork::new();
    let server = start(&network, &MemoryStorage::new(), alone()).await.expect("it starts");
    let mut statuses = server.statuses();
    drop(server);
    // The event loop owns the sender, so the channel closes when the loop ends.
    within(async { while statuses.changed().await.is_ok() {} }).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_shut_down_has_handed_over() {
    let network = MemoryNetwork::new();
    let names = ["one", "two", "three"];
    let mut servers = Vec::new();
    for name in names {
        let options = options_for(name, &names);
        servers.push(start(&network, &MemoryStorage::new(), options).await.expect("it starts"));
    }
    for server in &servers {
        within(server.ready()).await.expect("a leader is known");
    }
    let leads = servers.iter().position(|server| server.status().leader == server.status().server);
    let leader = servers.remove(leads.expect("ready"));
    let server = leader.status().server;
    let term = leader.status().term;
    let statuses = leader.statuses();
    within(leader.shutdown()).await.expect("it had not failed");
    assert_eq!(statuses.borrow().term, term.next(), "it has seen the term of its successor");
    let mut other = servers[0].statuses();
    let next = within(other.wait_for(|status| status.leader.is_some() && status.leader != server)).await;
    assert_eq!(next.expect("it runs").term, term.next());
}

#[tokio::test(start_paused = true)]
async fn a_server_joins_a_cluster_and_votes() {
    let network = MemoryNetwork::new();
    let first = start(&network, &MemoryStorage::new(), alone()).await.expect("it starts");
    within(first.ready()).await.expect("it leads");
    let mut options = options_for("there", &[]);
    options.join = vec!["here".into()];
    options.priority = 3;
    let second = start(&network, &MemoryStorage::new(), options).await.expect("it starts");
    let mut statuses = second.statuses();
    let joined = statuses.wait_for(|status| status.votes && !status.joint);
    let status = within(joined).await.expect("it runs").clone();
    assert_eq!((status.cluster, status.members.len()), (first.status().cluster, 2));
    assert_eq!(status.members[1].priority, 3);
}

#[tokio::test]
async fn settings_are_checked_first() {
    let check = async |change: fn(&mut ServerOptions)| {
        let mut options = alone();
        change(&mut options);
        let error = start(&MemoryNetwork::new(), &MemoryStorage::new(), options).await.expect_err("no good");
        assert!(matches!(error, ServerError::Settings(_)), "{error}");
    };
    check(|options| options.bootstrap = vec!["there".into()]).await;
    check(|options| options.bootstrap.clear()).await;
    check(|options| options.session_timeouts.1 = options.session_timeouts.0 / 2).await;
    check(|options| options.client_address = Some("x".repeat(513).into())).await;
    check(|options| options.bootstrap.push("x".repeat(513).into())).await;
    check(|options| {
        options.address = "x".repeat(513).into();
        options.bootstrap = vec![options.address.clone()];
    })
    .await;
    check(|options| options.bootstrap.extend((1..8).map(|server| format!("there-{server}").into()))).await;
    check(|options| options.join = vec!["there".into()]).await;
    check(|options| (options.bootstrap, options.join) = (vec![], vec!["here".into()])).await;
    check(|options| {
        (options.bootstrap, options.join) = (vec![], vec!["there".into()]);
        options.kind = MemberKind::Leaving;
    })
    .await;
    check(|options| options.heartbeat = options.election_timeout.0).await;
    check(|options| options.election_timeout.1 = options.election_timeout.0).await;
    check(|options| options.log_memory_bytes = 0).await;
    check(|options| options.lease = options.election_timeout.0 + Duration::from_millis(1)).await;
}

/// A storage that panics instead of returning an error.
struct Panicking;

impl Storage for Panicking {
    fn recover(
        &mut self,
        _: &mut dyn FnMut(atomix_protocol::Entry),
    ) -> Result<atomix_storage::Recovered, atomix_storage::StorageError> {
        panic!("recovery went wrong")
    }

    fn write(&mut self, _: &atomix_protocol::WriteBatch) -> Result<(), atomix_storage::StorageError> {
        unreachable!()
    }

    fn publish(
        &mut self,
        _: &atomix_protocol::peer::SnapshotMeta,
    ) -> Result<(), atomix_storage::StorageError> {
        unreachable!()
    }

    fn compact(&mut self, _: atomix_protocol::Index) -> Result<(), atomix_storage::StorageError> {
        unreachable!()
    }

    fn snapshot_writer(
        &mut self,
    ) -> Result<Box<dyn atomix_storage::SnapshotWriter>, atomix_storage::StorageError> {
        unreachable!()
    }

    fn reader(&mut self) -> Result<Box<dyn atomix_storage::StorageReader>, atomix_storage::StorageError> {
        unreachable!()
    }
}

#[tokio::test]
async fn a_panic_of_the_storage_is_reported() {
    let transport: Arc<dyn Transport> = Arc::new(MemoryNetwork::new());
    let starting = Server::start(alone(), transport, Box::new(Panicking), Box::new(Nothing));
    let error = within(starting).await.expect_err("it panics");
    assert!(matches!(error, ServerError::Panicked(_)), "{error}");
}
