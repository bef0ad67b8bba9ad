//! Tests real handles over TLS in a cluster that has ACL rules.

use atomix::coordination::group::Tasks;
use atomix::resource::prelude::*;
use atomix::tls::{Authority, TlsFiles, Validity};
use atomix::{
    Atomix, AtomixBuilder, ClientState, Cluster, Denial, Error, GroupError, Limit, NotDone, Right,
    SessionEnd, Transaction, TransactionError, new_token,
};
use atomix_tests::ClusterExt as _;
use serde::{Deserialize, Serialize};

pub(super) type Test<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// The address of the first server in virtual time.
pub(super) const SERVER: &str = "127.0.0.1:8701";

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Seat;

#[resource(kind = "test/seat", handle = DistributedSeat, right = Own, readers = [2])]
impl Seat {
    #[command(1)]
    fn take(&mut self) {}
    #[command(2)]
    fn leave(&mut self) {}
}

/// One server. Each right has a client of its name, with that right below `/a`.
pub(super) struct TlsServer {
    pub(super) cluster: Cluster,
    pub(super) authority: Authority,
}

impl TlsServer {
    pub(super) async fn start(log_rate: u64) -> Test<Self> {
        let authority = Authority::new("test", Validity::days(1))?;
        let files = authority.server(&[SERVER], Validity::days(1))?.files();
        let builder = Cluster::dev(1).registry(Registry::with::<Seat>);
        let cluster = builder
            .configure(move |_, server| server.tls(files.clone()).limit(Limit::LogRate, log_rate))
            .await?;
        let permissions = cluster.running(0).atomix().permissions().await?;
        permissions.add("operator", &[Right::Manage], "/").await?;
        for right in Right::ALL {
            permissions.add(right.name(), &[right], "/a").await?;
        }
        Ok(TlsServer { cluster, authority })
    }

    /// Returns the server's own client, which has all rights.
    pub(super) fn superuser(&self) -> Atomix {
        self.cluster.running(0).atomix()
    }

    pub(super) fn builder(&self, files: TlsFiles) -> AtomixBuilder {
        self.cluster.client_builder().tls(files)
    }

    pub(super) async fn client(&self, name: &str) -> Test<Atomix> {
        Ok(self.builder(self.authority.client(name, Validity::days(1))?.files()).connect([SERVER]).await?)
    }
}

#[track_caller]
pub(super) fn forbidden<T, E: std::fmt::Display>(result: Result<T, E>) {
    let message = result.err().map(|error| error.to_string());
    assert_eq!(message, Some(ResourceError::NotDone(NotDone::Forbidden).to_string()));
}

#[tokio::test(start_paused = true)]
async fn a_reader_follows_data_that_only_a_writer_changes() -> Test {
    let cluster = TlsServer::start(1 << 30).await?;
    let (reader, writer) = (cluster.client("read").await?, cluster.client("write").await?);
    forbidden(reader.map::<String, u32>("/a/map").await);
    forbidden(writer.map::<String, u32>("/ab").await);
    let written = writer.map::<String, u32>("/a/map").await?;
    let read = reader.map::<String, u32>("/a/map").await?;
    let mut changes = read.watch().await?;
    written.put("key", &1).await?;
    changes.next().await?;
    forbidden(read.put("key", &2).await);
    forbidden(read.clear().await);
    forbidden(writer.delete("/a/map").await);
    assert_eq!(read.get("key").await?, Some(1));

    let topic = reader.topic::<String>("/a/topic").await?;
    let mut messages = topic.on_message().await?;
    forbidden(topic.publish("forged").await);
    writer.topic::<String>("/a/topic").await?.publish("real").await?;
    assert_eq!(messages.next().await?, "real");
    // The topic goes with its last handle, so a reader could create a map in its place.
    forbidden(reader.map::<String, u32>("/a/topic").await);

    let (bus, other) = (writer.bus("/a/bus").await?, cluster.client("write").await?.bus("/a/bus").await?);
    forbidden(reader.bus("/a/bus").await?.open("reader:1").await);
    bus.open("writer:1").await?;
    other.open("writer:2").await?;
    let mut consumer = bus.consumer::<String, String>("echo").await?;
    tokio::spawn(async move { consumer.next().await.expect("a request").reply(&"world".into()) });
    let answer: String = other.producer("echo").send("hello").await?;
    assert_eq!(answer, "world");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn only_an_owner_holds_something() -> Test {
    let cluster = TlsServer::start(1 << 30).await?;
    let (owner, writer) = (cluster.client("own").await?, cluster.client("write").await?);
    let guard = owner.lock("/a/lock").await?.lock().await?;
    forbidden(writer.lock("/a/lock").await?.try_lock().await);
    let _leadership = owner.election("/a/election").await?.on_election().await?.next().await?;
    forbidden(writer.election("/a/election").await?.on_election().await);
    let _permit = owner.semaphore("/a/permits", 2).await?.acquire(1).await?;
    forbidden(writer.semaphore("/a/permits", 2).await?.acquire(1).await);
    forbidden(writer.semaphore_as_is("/a/permits", 9).await?.set_permits(9).await);
    assert_eq!(owner.semaphore_as_is("/a/permits", 3).await?.set_permits(3).await?, 2);
    _ = owner.group::<()>("/a/group").await?.join().await?;
    let group = writer.group::<()>("/a/group").await?;
    forbidden(group.join().await);
    assert!(matches!(group.serve(Tasks::new()).await, Err(GroupError::Resource(error)) if error.is_denied()));
    owner.get::<DistributedSeat>("/a/seat").await?.take().await?;
    let seat: DistributedSeat = writer.get("/a/seat").await?;
    forbidden(seat.take().await);
    seat.leave().await?;

    let permissions = cluster.superuser().permissions().await?;
    permissions.add("own", &[Right::Read], "/a").await?;
    permissions.remove("own", &[Right::Own], "/a").await?;
    guard.unlock().await?;
    forbidden(owner.lock("/a/lock").await?.try_lock().await);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_client_that_loses_one_right_recovers_with_the_others() -> Test {
    let cluster = TlsServer::start(1 << 30).await?;
    let permissions = cluster.superuser().permissions().await?;
    let token = new_token()?;
    let without_certificate = || cluster.builder(TlsFiles::from_pem(cluster.authority.certificate_pem()));
    assert_eq!(without_certificate().connect([SERVER]).await.err(), Some(Error::Denied(Denial::Anonymous)));
    permissions.add_token("write", &token).await?;
    permissions.add("write", &[Right::Write], "/b").await?;
    let client = without_certificate().token(token).connect([SERVER]).await?;
    let (kept, lost) = (client.long("/a/long").await?, client.long("/b/long").await?);
    let first = client.session().await?.id();
    permissions.remove("write", &[Right::Write], "/b").await?;
    let is_later =
        |state: &ClientState| matches!(state, ClientState::Connected { session } if *session != first);
    client.states().wait_for(is_later).await.map(drop)?;
    assert_eq!(client.session_end(), Some(SessionEnd::Denied));
    assert_eq!(kept.increment_and_get().await?, 1);
    forbidden(lost.get().await);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_client_above_its_rate_still_releases_its_lock() -> Test {
    let cluster = TlsServer::start(2_000).await?;
    let client = cluster.client("manage").await?;
    let guard = client.lock("/a/lock").await?.lock().await?;
    let map = client.map::<String, String>("/a/map").await?;
    map.put("key", &"x".repeat(900_000)).await?;
    let refused = map.put("key", &String::new()).await.expect_err("too fast");
    assert!(refused.is_not_done() && refused.to_string().contains(Limit::LogRate.name()), "{refused}");
    guard.unlock().await?;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_reader_creates_no_map_and_no_own_resource_behind_a_deletion() -> Test {
    let cluster = TlsServer::start(1 << 30).await?;
    let (manager, reader) = (cluster.client("manage").await?, cluster.client("read").await?);
    for _ in 0..10 {
        manager.map::<String, u32>("/a/map").await?;
        manager.get::<DistributedSeat>("/a/seat").await?;
        let (map, seat, _, _) = tokio::join!(
            manager.delete("/a/map"),
            manager.delete("/a/seat"),
            reader.map::<String, u32>("/a/map"),
            reader.get::<DistributedSeat>("/a/seat"),
        );
        map?;
        seat?;
        assert_eq!((manager.exists("/a/map").await?, manager.exists("/a/seat").await?), (None, None));
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_own_client_of_a_joining_replica_waits_until_its_server_is_a_member() -> Test {
    let cluster = TlsServer::start(1 << 30).await?;
    let files = cluster.authority.server(&["second:1"], Validity::days(1))?.files();
    let stranger = cluster.builder(files.clone()).connect([SERVER]).await;
    assert_eq!(stranger.err(), Some(Error::Denied(Denial::NotAMember)));
    let builder = cluster.cluster.newcomer("second:1");
    let second = builder.tls(files).registry(Registry::with::<Seat>).join([SERVER]).await?;
    assert_eq!(second.atomix().long("/number").await?.increment_and_get().await?, 1);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_lone_server_admits_its_own_certificate_whatever_that_names() -> Test {
    let files =
        Authority::new("test", Validity::days(1))?.server(&["7", "127.0.0.1:2"], Validity::days(1))?.files();
    let cluster = Cluster::dev(1).configure(move |_, server| server.tls(files.clone())).await?;
    let replica = cluster.running(0);
    assert_eq!(replica.atomix().long("/number").await?.increment_and_get().await?, 1);
    Ok(())
}

/// Returns the part that lacks a right.
#[track_caller]
fn forbidden_part<T>(result: Result<T, TransactionError>) -> String {
    match result.map(drop) {
        Err(TransactionError::Failed(part, ResourceError::NotDone(NotDone::Forbidden))) => part.to_string(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn each_effect_of_a_transaction_needs_the_right_to_write() -> Test {
    let cluster = TlsServer::start(1 << 30).await?;
    cluster.superuser().permissions().await?.add("read", &[Right::Write], "/b").await?;
    cluster.superuser().map::<u8, i64>("/a/prices").await?.put(&1, &30).await?;
    let client = cluster.client("read").await?;
    let (prices, total) = (client.map::<u8, i64>("/a/prices").await?, client.long("/b/total").await?);
    let buy = async |changes_price: bool| {
        Transaction::run(async |txn| {
            let price = prices.within(&txn).require_absent(&2).get(&1).await?;
            total.within(&txn).add(price.unwrap_or(0));
            if changes_price {
                prices.within(&txn).put(&1, &0);
            }
            Ok(())
        })
        .await
    };
    assert_eq!(forbidden_part(buy(true).await), "part 4 (`put` of 1 at /a/prices)");
    buy(false).await?;
    assert_eq!((prices.get(&1).await?, total.get().await?), (Some(30), 30));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn reads_and_conditions_of_a_transaction_need_the_right_to_read() -> Test {
    let cluster = TlsServer::start(1 << 30).await?;
    let permissions = cluster.superuser().permissions().await?;
    permissions.add("write", &[Right::Read], "/b").await?;
    cluster.superuser().long("/b/secret").await?.set(7).await?;
    let client = cluster.client("write").await?;
    let (own, secret) = (client.long("/a/own").await?, client.long("/b/secret").await?);
    let first = client.session().await?.id();
    permissions.remove("write", &[Right::Read], "/b").await?;
    let is_later =
        |state: &ClientState| matches!(state, ClientState::Connected { session } if *session != first);
    client.states().wait_for(is_later).await.map(drop)?;

    // A right guess and a wrong one get the same answer.
    for guess in [7, 8] {
        let txn = Transaction::new();
        own.within(&txn).add(1);
        secret.within(&txn).require_value(guess);
        assert_eq!(forbidden_part(txn.commit().await), "part 2 (`require_value` at /b/secret)");
    }
    let read =
        Transaction::run(async |txn| Ok(own.within(&txn).get().await? + secret.within(&txn).get().await?));
    assert_eq!(forbidden_part(read.await), "part 2 (`get` at /b/secret)");
    assert_eq!(own.get().await?, 0);
    Ok(())
}
