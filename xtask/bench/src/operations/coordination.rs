//! The scenes for locks, semaphores, elections, barriers, latches, rate limiters, groups and shards in the
//! `operations` benchmark.

use atomix_protocol::codec::from_bytes;
use atomix_protocol::{Index, Sequence};

use super::Build;
use super::scene::{CLIENTS, FIRST, FOREVER, ITEMS, NONE, SOME, Scene, USUAL, WAITING, key, middle, value};
use super::stage::Stage;

pub(super) const SCENES: &[Build] =
    &[lock, shared_lock, released_lock, semaphore, election, barrier, latch, rate_limiter, group, shards];

const CHECKS_WAITERS: &str = "it checks whether each of at most 10,000 waiters still fits";
const SHIFTS_WAITERS: &str = "it moves each of at most 10,000 earlier candidates one place back";
const REBALANCES: &str = "a change of members computes the assignment of at most 16,384 shards";
const COUNTS_SHARDS: &str = "it counts the states of at most 16,384 shards";

fn lock(stage: Stage, size: u32) -> Scene {
    let mut scene = Scene::new(stage, "std/lock", ());
    let queue = scene.crowd(CLIENTS * size, 1, |_| FOREVER);
    let (me, (holder, held), (waiter, wait)) = (scene.me, &queue[0], middle(&queue));
    scene.command(1, "Acquire", me, FOREVER).gives(WAITING);
    scene.command(2, "Leave as holder", *holder, held.sequence).gives(true);
    scene.command(2, "Leave while waiting", *waiter, wait.sequence).gives(true);
    scene.query(3, "Inspect", ()).gives(SOME);
    scene.endings(Some(4), *waiter);
    scene
}

fn shared_lock(stage: Stage, size: u32) -> Scene {
    let mut scene = Scene::new(stage, "std/lock", ());
    let readers = scene.crowd(CLIENTS * size, 5, |_| FOREVER);
    let (me, (reader, share)) = (scene.me, middle(&readers));
    scene.command(5, "Share", me, FOREVER).gives(FIRST);
    scene.command(1, "Acquire behind readers", me, FOREVER).gives(WAITING);
    scene.command(2, "Leave as reader", *reader, share.sequence).gives(true);
    scene.query(3, "Inspect with readers", ());
    scene.query(6, "Shares", ()).gives(CLIENTS * size);
    scene
}

/// The lock of the first release.
fn released_lock(stage: Stage, size: u32) -> Scene {
    let mut scene = Scene::new(stage, "lock", ());
    let queue = scene.crowd(CLIENTS * size, 1, |_| FOREVER);
    let (me, (holder, held), (waiter, wait)) = (scene.me, &queue[0], middle(&queue));
    scene.command(1, "Acquire", me, FOREVER).gives(WAITING);
    scene.command(2, "Release", *holder, held.index).gives(true);
    scene.command(3, "Cancel", *waiter, wait.sequence);
    scene.query(32, "Inspect", ()).gives(SOME);
    scene.endings(None, *waiter);
    scene
}

/// As many clients wait as hold a permit.
fn semaphore(stage: Stage, size: u32) -> Scene {
    let permits = CLIENTS * size;
    let mut scene = Scene::new(stage, "std/semaphore", Some(permits));
    let holders = scene.crowd(permits, 1, |_| (1_u32, FOREVER));
    let waiters = scene.crowd(permits, 1, |_| (1_u32, FOREVER));
    let (me, (holder, held), (waiter, wait)) = (scene.me, middle(&holders), middle(&waiters));
    scene.command(1, "Acquire", me, (1_u32, FOREVER)).gives(WAITING);
    scene.command(2, "Leave as holder", *holder, held.sequence).gives(true);
    scene.command(2, "Leave while waiting", *waiter, wait.sequence).gives(true);
    scene.command(5, "SetPermits, more", me, permits + 1).gives(permits).because(CHECKS_WAITERS);
    scene.command(5, "SetPermits, fewer", me, permits - 1).gives(permits).because(CHECKS_WAITERS);
    scene.query(3, "Inspect", ()).gives(permits);
    scene.query(6, "IsSet", ());
    scene.endings(Some(4), *holder);
    scene
}

fn election(stage: Stage, size: u32) -> Scene {
    let mut scene = Scene::new(stage, "std/election", ());
    let candidates = scene.crowd(CLIENTS * size, 10, value);
    let watchers = scene.crowd(CLIENTS * size, 5, |_| ());
    let (me, (leader, term), (candidate, stand)) = (scene.me, &candidates[0], middle(&candidates));
    let (watcher, watch) = middle(&watchers);
    scene.command(1, "Stand", me, ()).gives(WAITING);
    scene.command(10, "StandWith", me, value(0)).gives(WAITING);
    scene.command(2, "Leave as leader", *leader, term.sequence).gives(true);
    scene.command(2, "Leave as candidate", *candidate, stand.sequence).gives(true);
    scene.command(3, "Evict", me, term.index).gives(true);
    scene.command(4, "Promote", me, candidate.session).gives(true).because(SHIFTS_WAITERS);
    scene.command(5, "Watch", me, ()).gives(SOME);
    scene.command(6, "Unwatch", *watcher, watch.sequence);
    scene.query(7, "IsLeader", term.index).gives(false);
    scene.query(8, "Inspect", ()).gives(SOME);
    scene.query(11, "ReadLeader", ()).gives(SOME);
    scene.endings(Some(9), *candidate);
    scene
}

/// One party is missing.
fn barrier(stage: Stage, size: u32) -> Scene {
    let parties = 10 * size;
    let mut scene = Scene::new(stage, "std/barrier", Some(parties));
    let waiters = scene.crowd(parties - 1, 1, |_| FOREVER);
    let (me, (waiter, wait)) = (scene.me, middle(&waiters));
    scene.command(1, "Arrive", me, FOREVER).gives(FIRST);
    scene.command(2, "Leave", *waiter, wait.sequence).gives(true);
    scene.query(3, "Inspect", ()).gives(parties);
    scene.endings(Some(4), *waiter);
    scene
}

fn latch(stage: Stage, size: u32) -> Scene {
    let mut scene = Scene::new(stage, "std/latch", Some(2_u64));
    let waiters = scene.crowd(CLIENTS * size, 2, |_| FOREVER);
    let (me, (waiter, wait)) = (scene.me, middle(&waiters));
    scene.command(1, "CountDown", me, 1_u64).gives(1_u64);
    scene.command(1, "CountDown to zero", me, 2_u64).gives(0_u64);
    scene.command(2, "Await", me, FOREVER).gives(WAITING);
    scene.command(3, "Leave", *waiter, wait.sequence).gives(true);
    scene.query(4, "Inspect", ()).gives(2_u64);
    scene.endings(Some(5), *waiter);
    scene
}

/// Each key has used one of its two permits, and clients wait for the first key.
fn rate_limiter(stage: Stage, size: u32) -> Scene {
    const DAY_MS: u64 = 86_400_000;
    let digest = |number: u32| (u128::from(number) << 64).to_be_bytes();
    let call = |key, cost: u64, wait_ms: u64| (digest(key), (2_u64, DAY_MS, 2_u64), cost, NONE, wait_ms);
    let mut scene = Scene::new(stage, "std/rate-limiter", ());
    let (me, keys) = (scene.me, ITEMS * size);
    for key in 0..keys {
        scene.send(me, 1, call(key, 1, 0));
    }
    let waiters = scene.crowd(CLIENTS * size, 1, |_| call(0, 2, u64::MAX));
    let (waiter, wait) = middle(&waiters);
    scene.command(1, "Acquire", me, call(keys / 2, 1, 0)).gives((FIRST, true));
    scene.command(1, "Acquire for a new key", me, call(keys, 1, 0)).gives((FIRST, true));
    scene.command(1, "Acquire, rejected", me, call(keys / 2, 2, 0)).gives((FIRST, false));
    scene.command(1, "Acquire, waiting", me, call(0, 1, u64::MAX)).gives(WAITING);
    scene.command(2, "Leave", *waiter, wait.sequence).gives(true);
    scene.command(3, "Reset", me, digest(keys / 2));
    let one = (digest(keys / 2), (2_u64, DAY_MS, 2_u64), 1_u64, NONE);
    scene.command(8, "Take", me, one).gives(FIRST);
    scene.command(9, "Settle", me, (one, 3_u64));
    scene.query(4, "Peek", (digest(keys / 2), NONE)).gives(false);
    scene.query(5, "Inspect", ()).gives(u64::from(keys));
    scene.query(7, "PeekCall", one).gives(false);
    scene.endings(Some(6), *waiter);
    scene
}

/// Each member serves a task, and has some in hand.
fn group(stage: Stage, size: u32) -> Scene {
    /// `How::Persistent`.
    const PERSISTENT: u8 = 1;
    let mut scene = Scene::new(stage, "std/group", ());
    let count = CLIENTS * size;
    let members = scene.crowd(count, 1, |number| (PERSISTENT, key(number), NONE, value(number)));
    let serves: Vec<_> = members.iter().map(|(member, _)| scene.send(*member, 7, vec!["task"])).collect();
    let execute = |number| (key(number % count), "task", value(number), 0_u64);
    let callers = scene.crowd(3 * count, 9, execute);
    let watchers = scene.crowd(size.div_ceil(USUAL), 5, |_| ());
    let (me, member, serve) = (scene.me, middle(&members).0, middle(&serves).sequence);
    let ((caller, task), (watcher, watch)) = (&callers[count as usize / 2], middle(&watchers));
    scene.command(1, "Join", me, (FIRST, value(0))).gives(FIRST);
    scene.command(2, "SetData", member, value(0)).gives(true);
    scene.command(3, "Leave", member, FIRST).gives(true);
    scene.command(4, "Remove", me, key(count / 2)).gives(true);
    scene.command(5, "Watch", me, ());
    scene.command(6, "Unwatch", *watcher, watch.sequence);
    scene.command(7, "Serve", me, vec!["task"]).gives(true);
    scene.command(8, "StopServing", member, serve);
    scene.command(9, "Execute", me, execute(count / 2)).gives(WAITING);
    scene.command(10, "Finish", member, (task.index, FIRST, value(0))).gives(true);
    scene.command(11, "Cancel", *caller, task.sequence).gives(false);
    scene.command(14, "Report", member, (serve, vec!["task"], vec![task.index]));
    scene.query(12, "Members", NONE);
    scene.endings(Some(13), member);
    scene
}

/// `Layout::Count`, or `ShardId::Number`.
fn numbered(number: u32) -> (u8, u32) {
    (FIRST, number)
}

/// Each member owns 16 shards.
fn shards(stage: Stage, size: u32) -> Scene {
    let count = ITEMS * size * 16 / 100;
    let mut scene = Scene::new(stage, "std/shards", Some(numbered(count)));
    let members = scene.crowd(count / 16, 1, |number| (key(number), value(number), 10_000_u64));
    let mut claims = Vec::new();
    for (member, _) in &members {
        let offer = |body: bytes::Bytes| {
            from_bytes::<(u8, Sequence, Vec<(u8, u32)>)>(&body).ok().filter(|it| it.0 == FIRST)
        };
        let offers: Vec<_> = scene.stage.events(member.session, Index::ZERO).filter_map(offer).collect();
        for (_, process, shards) in offers {
            for shard in shards {
                let claim = scene.send(*member, 3, (process, shard));
                if claim.begins::<u8>() == FIRST {
                    claims.push((*member, process, shard, claim.sequence));
                }
            }
        }
    }
    assert_eq!(claims.len(), count as usize, "all shards have an owner");
    let ((member, process, shard, claim), (other, other_process, free, release)) =
        (*middle(&claims), claims[0]);
    scene.send(other, 4, release);
    let watchers = scene.crowd(1, 7, |_| ());
    let (me, (watcher, watch)) = (scene.me, &watchers[0]);
    scene.command(1, "Join", me, ("new", value(0), 10_000_u64)).gives(FIRST).because(REBALANCES);
    scene.command(2, "Leave", member, (process, FIRST)).because(REBALANCES);
    scene.command(3, "Claim", other, (other_process, free)).gives(FIRST);
    scene.command(4, "Release", member, claim);
    scene.command(5, "Remove", me, key(count / 32)).gives(true).because(REBALANCES);
    scene.command(6, "SetLayout", me, numbered(count + 1)).gives(FIRST);
    scene.command(7, "Watch", me, ());
    scene.command(8, "Unwatch", *watcher, watch.sequence);
    let terms = (Some(5_000_u64), Some("release"), 7_u64);
    scene.command(15, "JoinWith", me, ("new", value(0), 10_000_u64, terms)).gives(FIRST).because(REBALANCES);
    scene.command(16, "SetTerms", member, (process, terms));
    scene.command(17, "Fail", member, (claim, "failed"));
    scene.query(18, "Suspensions", ()).because("It looks at each of at most 1,024 members.");
    scene.query(9, "OwnerOfKey", "key");
    scene.query(10, "OwnerOfShard", shard).gives(SOME);
    scene.query(11, "Inspect", ()).gives(count).because(COUNTS_SHARDS);
    scene.query(12, "Page", NONE);
    scene.query(13, "GetLayout", ()).gives(numbered(count));
    scene.endings(Some(14), member).because(REBALANCES);
    scene
}
