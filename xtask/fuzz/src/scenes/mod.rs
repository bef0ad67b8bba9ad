//! Defines the *scenes*: a small state for each resource type, along with the calls that produced it. The
//! scenes provide the seed inputs for fuzzing snapshots, backups and operations.

mod recorder;

use std::error::Error;
use std::future::pending;
use std::mem::forget;
use std::sync::{Arc, LazyLock};
use std::task::{self, Waker};
use std::time::Duration;

use atomix::collections::queue::QueueSettings;
use atomix::coordination::group::Task;
use atomix::permissions::Permissions;
use atomix::resource::encoding::Any;
use atomix::resource::prelude::*;
use atomix::resource::{Registry, Resource, ResourceHandle, Sharing};
use atomix::{
    AccessToken, Delivery, DistributedBarrier, DistributedCountDownLatch, DistributedIdGenerator,
    DistributedJournal, DistributedLeaderElection, DistributedLock, DistributedLong, DistributedMap,
    DistributedMembershipGroup, DistributedMultiMap, DistributedPermissions, DistributedQueue,
    DistributedRateLimiter, DistributedSemaphore, DistributedSet, DistributedShards, DistributedTaskQueue,
    DistributedTopic, DistributedValue, Rate, Retention, Right, Session, Start, Transaction, WhenFull,
};
use atomix_protocol::codec;
use atomix_protocol::envelope::{Envelope, OpenReply, OpenResource, Operation};
use atomix_session::{KindLevel, StateMachine};
use atomix_testkit::loopback::ready;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) use recorder::{Call, Scene};

const HOUR: Duration = Duration::from_secs(3_600);
const PATH: &str = "/r";

type Sessions = [Arc<dyn Session>; 2];
type Played = Result<(), Box<dyn Error>>;

/// The scenes with handles, and then one scene for each kind. Findings name a scene by its position, so add
/// new ones at the end.
pub(crate) static SCENES: LazyLock<Vec<Scene>> = LazyLock::new(|| {
    let mut scenes = vec![
        Scene::of(map),
        Scene::of(set_and_multimap),
        Scene::of(queue),
        Scene::of(variables),
        Scene::of(lock),
        Scene::of(counted),
        Scene::of(election),
        Scene::of(group),
        Scene::of(topic),
        Scene::of(permissions),
        Scene::of(own),
        Scene::of(transactions),
    ];
    scenes.extend(
        registry().kinds().iter().map(|kind| Scene::of(async |sessions| guessed(sessions, kind).await)),
    );
    scenes.push(Scene::of(shards));
    scenes.push(Scene::of(rate_limiter));
    scenes.push(Scene::of(journal));
    scenes
});

/// Returns a registry with all kinds.
pub(crate) fn registry() -> Registry {
    let families = [
        atomix_collections::register,
        atomix_coordination::register,
        atomix_messaging::register,
        atomix_variables::register,
        register_own,
    ];
    families.into_iter().fold(Registry::new().with::<Permissions>(), |registry, register| register(registry))
}

/// Adds a program's own kind. Its state and its arguments have the encoding of users' values.
pub(crate) fn register_own(registry: Registry) -> Registry {
    registry.with::<Notes>()
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Notes {
    notes: Vec<(String, Option<u64>)>,
}

#[resource(kind = "fuzz/notes", handle = pub(crate) DistributedNotes)]
impl Notes {
    #[command(1)]
    fn add(&mut self, text: String, due: Option<u64>) {
        self.notes.push((text, due));
    }

    #[query(2)]
    fn echo(&self, value: Any) -> Any {
        value
    }
}

#[derive(Serialize, Deserialize)]
struct Double(u32);

impl Task for Double {
    const NAME: &'static str = "double";
    type Output = u32;
}

/// Opens a resource. The handle is never dropped, so its instance is in the snapshot.
fn open<H: ResourceHandle>(
    session: &Arc<dyn Session>,
    path: &str,
    configuration: <H::State as Resource>::Configuration,
) -> &'static H {
    let opening = atomix::resource::open(session, path, &configuration, Sharing::Shared);
    Box::leak(Box::new(ready(opening).expect("the resource opens")))
}

async fn map(sessions: &Sessions) -> Played {
    let [map, theirs] = sessions.each_ref().map(|it| open::<DistributedMap<String, u32>>(it, PATH, ()));
    forget((theirs.watch().await?, theirs.watch_key("a").await?));
    map.put("a", &1).await?;
    map.with_ttl(HOUR).put("b", &2).await?;
    let guard = open::<DistributedLock>(&sessions[0], "/l", ()).lock().await?;
    map.fenced(&guard).put("c", &3).await?;
    forget((guard, map.get("a").await?, map.entries().await?, map.remove("a").await?));
    Ok(())
}

async fn set_and_multimap([session, _]: &Sessions) -> Played {
    let set = open::<DistributedSet<u8>>(session, PATH, ());
    let multimap = open::<DistributedMultiMap<u8, u8>>(session, "/m", ());
    forget((set.watch().await?, set.add(&1).await?, set.contains(&1).await?));
    multimap.put(&1, &2).await?;
    multimap.with_ttl(HOUR).put(&1, &3).await?;
    Ok(())
}

async fn queue([first, second]: &Sessions) -> Played {
    let settings = QueueSettings::default().attempts(1).patience(HOUR).capacity(50);
    let tasks = open::<DistributedTaskQueue<u8>>(first, PATH, Some(settings));
    let queue = open::<DistributedQueue<u8>>(second, PATH, None);
    for task in 0..3 {
        tasks.submit(&task).await?;
    }
    queue.take().await?.fail().await?;
    forget((queue.take().await?, queue.watch().await?, tasks.dead().await?, queue.peek().await?));
    forget(open::<DistributedQueue<u8>>(second, "/empty", None).take());
    Ok(())
}

async fn variables([session, _]: &Sessions) -> Played {
    let value = open::<DistributedValue<u8>>(session, PATH, ());
    let long = open::<DistributedLong>(session, "/l", ());
    forget((value.watch().await?, value.set_for(&1, HOUR).await?, value.get().await?));
    forget((long.watch().await?, long.add_and_get(7).await?));
    open::<DistributedIdGenerator>(session, "/i", ()).next_id().await?;
    Ok(())
}

async fn lock(sessions: &Sessions) -> Played {
    let [lock, theirs] = sessions.each_ref().map(|it| open::<DistributedLock>(it, PATH, ()));
    lock.lock().await?.unlock().await?;
    forget((lock.lock().await?, theirs.try_lock_for(HOUR), theirs.lock(), lock.holder().await?));
    Ok(())
}

/// A semaphore, a barrier and a latch, each with a waiting request.
async fn counted([session, _]: &Sessions) -> Played {
    let semaphore = open::<DistributedSemaphore>(session, PATH, Some(3));
    forget((semaphore.acquire(2).await?, semaphore.try_acquire_for(2, HOUR)));
    forget(open::<DistributedBarrier>(session, "/b", Some(2)).wait_for(HOUR));
    let latch = open::<DistributedCountDownLatch>(session, "/l", Some(3));
    forget((latch.count_down(1).await?, latch.wait_for(HOUR)));
    Ok(())
}

/// A rate limiter with a call ID, an empty bucket and waiting calls.
async fn rate_limiter(sessions: &Sessions) -> Played {
    let [limiter, theirs] = sessions
        .each_ref()
        .map(|it| open::<DistributedRateLimiter>(it, PATH, ()).with_rate(Rate::per_hour(3)));
    limiter.with_call_id("id").acquire("a", 3).await?;
    let _ = DistributedRateLimiter::try_acquire_all(&[(&limiter, "b", 1), (&limiter, "c", 2)]).await?;
    limiter.settle("c", 2, 5).await?;
    limiter.reset("b").await?;
    let mut canceled = Box::pin(theirs.acquire("a", 1));
    let (mut endless, mut timed) =
        (Box::pin(theirs.acquire("a", 2)), Box::pin(limiter.acquire_for("a", 1, HOUR)));
    let cx = &mut task::Context::from_waker(Waker::noop());
    let _ = (canceled.as_mut().poll(cx), endless.as_mut().poll(cx), timed.as_mut().poll(cx));
    drop(canceled);
    forget((endless, timed, theirs.try_acquire("a", 1).await?));
    let _ = (limiter.peek("a", 1).await?, limiter.inspect().await?);
    Ok(())
}

/// A journal that has dropped an item, with a named reader and a waiting follower.
async fn journal(sessions: &Sessions) -> Played {
    let retention = Retention::new(HOUR, 100, WhenFull::DropOldest);
    let [journal, theirs] =
        sessions.each_ref().map(|it| open::<DistributedJournal<u8>>(it, PATH, Some(retention)));
    let first = journal.append(&1).await?;
    let reader = theirs.reader("a", Start::Beginning).await?;
    reader.process(async |_, _| Ok(())).await?;
    forget((journal.append(&2).await?, journal.trim(first).await?, journal.set_retention(retention).await));
    forget((reader.rewind(Start::Ago(HOUR)).await, reader.status().await?, journal.status().await?));
    journal.existing_reader("b").remove().await?;
    let mut waiting = Box::pin(theirs.next_page(Start::Now, 1));
    assert!(waiting.as_mut().poll(&mut task::Context::from_waker(Waker::noop())).is_pending());
    forget((waiting, reader));
    Ok(())
}

async fn election(sessions: &Sessions) -> Played {
    let [election, theirs] = sessions.each_ref().map(|it| open::<DistributedLeaderElection>(it, PATH, ()));
    let mut elections = election.on_election().await?;
    forget((elections.next().await?, elections, theirs.watch().await?, theirs.on_election().await?));
    Ok(())
}

/// Shards in the middle of a handover, and a candidate with data.
async fn shards(sessions: &Sessions) -> Played {
    let [shards, theirs] =
        sessions.each_ref().map(|it| open::<DistributedShards<u8>>(it, PATH, Some(3.into())));
    forget(theirs.table().await?);
    for (handle, name) in [(shards, "a"), (theirs, "b"), (theirs, "a")] {
        let mut member = Box::pin(handle.member(name, &80).run(async |_| pending().await));
        assert!(member.as_mut().poll(&mut task::Context::from_waker(Waker::noop())).is_pending());
        forget(member);
    }
    forget((shards.owner_of("key").await?, shards.owner(0).await?, shards.inspect().await?));
    forget((shards.remove("b").await?, shards.set_layout(2).await));
    let election = open::<DistributedLeaderElection>(&sessions[0], "/e", ());
    forget((election.on_election_with(&80).await?, election.leader_with_data().await?));
    Ok(())
}

async fn group(sessions: &Sessions) -> Played {
    let [group, theirs] = sessions.each_ref().map(|it| open::<DistributedMembershipGroup<u8>>(it, PATH, ()));
    forget((group.join().await?, group.on_change().await?, theirs.join_as("bob", &80).await?));
    for member in group.members().await? {
        forget((member.schedule(HOUR, &Double(5)).await, member.execute(&Double(4))));
    }
    Ok(())
}

async fn topic(sessions: &Sessions) -> Played {
    let [topic, theirs] = sessions.each_ref().map(|it| open::<DistributedTopic<u8>>(it, PATH, ()));
    forget((
        theirs.on_message().await?,
        topic.publish(&1).await?,
        topic.with(Delivery::Atomic).publish(&2).await?,
    ));
    Ok(())
}

async fn permissions([session, _]: &Sessions) -> Played {
    let permissions = DistributedPermissions::open(session).await?;
    permissions.add_token("ada", &AccessToken::new(&"0123456789".repeat(4))).await?;
    permissions.add("ada", &[Right::Manage], "/").await?;
    forget((permissions.list().await?, permissions));
    Ok(())
}

async fn own([session, _]: &Sessions) -> Played {
    let notes = open::<DistributedNotes>(session, PATH, ());
    notes.add("tea".into(), Some(3)).await?;
    notes.echo(Any::List(vec![Any::Null])).await?;
    Ok(())
}

/// Reads, and commits with several conditions. The last commit is refused after its first effect.
async fn transactions(sessions: &Sessions) -> Played {
    let [map, theirs] = sessions.each_ref().map(|it| open::<DistributedMap<u8, String>>(it, PATH, ()));
    let long = open::<DistributedLong>(&sessions[0], "/n", ());
    let queue = open::<DistributedQueue<u8>>(&sessions[0], "/q", None);
    let guard = open::<DistributedLock>(&sessions[0], "/l", ()).lock().await?;
    forget(theirs.watch().await?);

    let txn = Transaction::new();
    // A later request has only the hash of so long a value.
    map.within(&txn).require_absent(&1).put(&1, &"x".repeat(50)).put_for(&2, "b", HOUR);
    let version = txn.commit().await?.into();

    let txn = Transaction::new();
    forget((map.within(&txn).get(&1).await?, long.within(&txn).get().await?));
    map.fenced(&guard).within(&txn).require_version(&1, version).require_value(&2, "b").put(&3, "c");
    forget((queue.within(&txn).push(&4).pop(), long.within(&txn).add(1)));
    txn.commit().await?;

    let txn = Transaction::new();
    map.within(&txn).clear();
    long.within(&txn).add(i64::MAX);
    forget((guard, txn.commit().await.expect_err("the number overflows")));
    Ok(())
}

/// Tries each command of a kind with a few short bodies. This reaches the kinds that no handle creates, such
/// as those of the first release.
async fn guessed(sessions: &Sessions, kind: &KindLevel) -> Played {
    const BODIES: [&[u8]; 6] = [b"", b"\0", b"\x01a", b"\x01a\x01b", b"\x01a\x01b\0", b"\0\0\0"];
    let path = PATH.to_owned();
    let configuration = Bytes::new();
    let open = Envelope::Open(OpenResource {
        path,
        kind: kind.kind.clone(),
        configuration,
        sharing: Sharing::Shared,
    });
    // The first operations of a kind add something, so they come last.
    for (session, number) in
        sessions.iter().flat_map(|it| (1..=kind.level).rev().map(move |number| (it, number)))
    {
        let opened = codec::from_bytes(&session.submit(open.encode(), &mut |_| ()).await?.body)?;
        let OpenReply::Opened { instance, .. } = opened else { break };
        for body in BODIES {
            session
                .submit(
                    Envelope::Operation(Operation { instance, number }, body.into()).encode(),
                    &mut |_| (),
                )
                .await?;
        }
    }
    Ok(())
}
