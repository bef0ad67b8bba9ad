//! Tests the server threads that read and write the disk.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use atomix_programs::simulate;
use atomix_sim::{Fault, World};
use tokio::time::sleep;

use crate::drivers::{SECOND, script};

/// Starts a program that increments a number. Returns the highest value that the cluster has acknowledged.
fn count(world: &mut World, pause: Duration) -> Rc<Cell<i64>> {
    let acknowledged = Rc::new(Cell::new(0));
    let last = acknowledged.clone();
    world.processes(["alice"], async move |process| {
        let count = process.atomix().await?.long("/count").await?;
        loop {
            let value = count.increment_and_get().await?;
            assert!(value > last.replace(value), "an acknowledged write is lost");
            sleep(pause).await;
        }
    });
    world.run_until(10 * SECOND, || acknowledged.get() > 0);
    acknowledged
}

/// Returns whether the cluster acknowledges a further write within this many seconds.
fn goes_on(world: &mut World, acknowledged: &Cell<i64>, seconds: u32) -> bool {
    let before = acknowledged.get();
    (0..seconds).any(|_| {
        world.run_for(SECOND);
        acknowledged.get() > before
    })
}

#[test]
fn a_reply_waits_for_its_sync() {
    simulate(&["crash between write and sync"], 4, |world| {
        world.cluster(1);
        let acknowledged = count(world, SECOND / 10);
        for _ in 0..8 {
            world.inject("server-1", Fault::PowerCut, SECOND / 2);
            world.run_for(SECOND / 2);
            assert!(goes_on(world, &acknowledged, 20), "the server does not recover from a power cut");
        }
    });
}

#[test]
fn a_server_takes_writes_again_when_its_disk_has_room() {
    script(|world| {
        // No snapshot is due, so no compaction makes room.
        world.cluster_with(1, |replica| replica.snapshot_log_bytes(1 << 20));
        let acknowledged = count(world, SECOND / 100);
        world.inject("server-1", Fault::FullDisk, 30 * SECOND);
        world.run_for(25 * SECOND);
        assert!(!goes_on(world, &acknowledged, 4), "the disk is not full");
        assert!(goes_on(world, &acknowledged, 20), "the server takes no writes although its disk has room");
    });
}

/// Starts three servers. `server-3` is down for five seconds, and then needs a snapshot of several chunks.
fn leave_behind(world: &mut World) {
    world.cluster(3);
    world.leader();
    world.run_for(SECOND);
    world.inject("server-3", Fault::Crash, 5 * SECOND);
    world.complete("writer", 4 * SECOND, async |process| {
        let texts = process.atomix().await?.map::<char, String>("/texts").await?;
        // The later rounds make a snapshot due that has all keys.
        for key in "abcabcabc".chars() {
            texts.put(&key, &key.to_string().repeat(100_000)).await?;
        }
        Ok(())
    });
}

/// Checks that `server-3` has caught up: without `server-1`, each quorum needs it.
fn check_caught_up(world: &mut World) {
    let acknowledged = count(world, SECOND);
    world.inject("server-1", Fault::Crash, 60 * SECOND);
    world.run_for(SECOND);
    assert!(goes_on(world, &acknowledged, 10), "the follower has not installed the snapshot");
}

#[test]
fn a_follower_installs_a_snapshot_of_several_chunks() {
    simulate(&["snapshot installed"], 2, |world| {
        leave_behind(world);
        world.run_for(5 * SECOND);
        check_caught_up(world);
    });
}

#[test]
fn a_follower_installs_a_snapshot_when_its_disk_has_room_again() {
    simulate(&["snapshot installed"], 2, |world| {
        leave_behind(world);
        world.inject("server-3", Fault::FullDisk, 8 * SECOND);
        world.run_for(10 * SECOND);
        check_caught_up(world);
    });
}
