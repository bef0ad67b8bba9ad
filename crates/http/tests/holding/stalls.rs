//! Tests that a stalled leader ends only the sessions whose callers are gone.

use atomix::Cluster;
use futures_util::future::join_all;

use super::losses::as_of_0_2_0;
use super::{CURRENT, session};
use crate::support::{Http, World, check_rows, sleep_ms};

const TTL: u64 = 3_000;

/// Returns whether the session is open. Retries like a caller that can't reach the leader.
async fn renew(caller: &Http) -> bool {
    loop {
        match caller.put(CURRENT, "").await.status {
            200 => return true,
            410 => return false,
            _ => sleep_ms(200).await,
        }
    }
}

/// Stalls the leader while a renewal is due, and returns whether that session survived.
async fn survives(mut world: World, stall_ms: u64) -> bool {
    let (live, dead) = (session(&world.http, TTL).await, session(&world.http, TTL).await);
    dead.put("/v1/locks/holder/dead", "").await.ok();
    live.put("/v1/locks/holder/live", "").await.ok();
    let native = world.atomix.session().await.unwrap().id();
    world.cluster.freeze(0).unwrap();
    let renewal = async {
        sleep_ms(TTL / 3).await;
        renew(&live).await
    };
    let (has_survived, ()) = tokio::join!(renewal, async {
        sleep_ms(stall_ms).await;
        world.cluster.heal(0).unwrap();
    });
    assert_eq!(world.atomix.session().await.unwrap().id(), native);
    for _ in 0..4 {
        sleep_ms(TTL / 3).await;
        assert_eq!(renew(&live).await, has_survived);
    }
    assert!(!renew(&dead).await);
    has_survived
}

#[test]
fn l31_a_session_survives_a_stall_of_the_leader() {
    check_rows([TTL - 100, TTL, TTL + 100, TTL + 1_000, 20 * TTL], async |&stall_ms| {
        assert!(survives(World::new(1).await, stall_ms).await);
    });
}

#[tokio::test(start_paused = true)]
async fn until_the_upgrade_is_finished_a_stall_counts_against_a_session() {
    let world = World::of(Cluster::dev(1).registry(as_of_0_2_0), |gateway| gateway).await;
    assert!(!survives(world, TTL + 1_000).await);
}

/// There are more sessions than one log entry sweeps, and a queue's timer fires before theirs.
#[tokio::test(start_paused = true)]
async fn l31_a_stall_spares_every_session_and_every_place_in_line() {
    let World { http, mut cluster, .. } = World::new(1).await;
    let callers = join_all((0..150).map(|_| session(&http, TTL))).await;
    let [holder, waiter, worker, ..] = &callers[..] else { unreachable!() };
    holder.put("/v1/locks/holder/l", "").await.ok();
    assert_eq!(waiter.put("/v1/locks/holder/l?wait_ms=100", "").await.problem(), (409, "held"));
    http.post("/v1/tasks/submit/t?delay_ms=500", 1).await.ok();
    let worker = worker.with("idempotency-key", "a");
    tokio::join!(worker.post("/v1/tasks/take/t?wait_ms=1000", ""), async {
        sleep_ms(100).await;
        cluster.freeze(0).unwrap();
        sleep_ms(TTL + 1_000).await;
        cluster.heal(0).unwrap();
    });
    assert!(join_all(callers.iter().map(renew)).await.into_iter().all(|is_open| is_open));
    let client = cluster.client().await.unwrap();
    assert_eq!(client.lock("/l").await.unwrap().queue_len().await.unwrap(), 1);
}
