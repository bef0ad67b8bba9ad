//! Tests that a running server replaces its corrupt files and keeps working (D11).

use std::time::Duration;

use atomix_engine::{Notice, Options, ScrubPace};
use atomix_protocol::Index;
use atomix_protocol::client::{BackupAnswer, BackupRequest};
use atomix_protocol::codec::Frame;

use crate::sizes::{ask, begin_backup};
use crate::support::disk::{DAMAGE, checksum};
use crate::support::single_server::client;
use crate::support::world::World;
use crate::wire_texts::assert_reports;

const SECOND: Duration = Duration::from_secs(1);

/// Memory keeps few entries, so a follower that was down needs the leader's disk.
fn reads_log(options: &mut Options) {
    options.raft.log_memory_bytes = 2_048;
    options.raft.snapshot_chunk_bytes = 200;
}

fn reads_snapshot(options: &mut Options) {
    reads_log(options);
    options.snapshot_log_bytes = 2_048;
    options.raft.log_tail_bytes = 0;
}

fn scrubs(options: &mut Options) {
    options.scrub = Some(ScrubPace { bytes: 1_024, interval: SECOND / 10, pause: 10 * SECOND });
}

/// Three servers with 100 lines, of which one is down since the first line.
struct Cluster {
    world: World,
    client: usize,
    leader: usize,
    behind: usize,
    other: usize,
}

impl Cluster {
    fn new(options: fn(&mut Options)) -> Cluster {
        let mut world = World::new(3);
        world.options = options;
        world.start_all();
        let client = world.client(None);
        world.write(client, "first");
        let leader = world.leader().expect("one");
        let behind = (leader + 1) % 3;
        world.crash(behind);
        for number in 2..=100 {
            world.write(client, &format!("line-{number}"));
        }
        Cluster { world, client, leader, behind, other: (leader + 2) % 3 }
    }

    fn catch_up(&mut self) {
        let (behind, leader) = (self.behind, self.leader);
        self.world.start(behind);
        self.world.until("the same state", |world| world.lines(behind) == world.lines(leader));
    }
}

fn found(world: &World, server: usize) -> usize {
    world.servers[server]
        .notices
        .iter()
        .filter(|notice| matches!(notice, Notice::FilesCorrupt { .. }))
        .count()
}

fn expect_repair(world: &mut World, server: usize) {
    world.until("a repair", |world| found(world, server) > 0 && !world.status(server).has_damaged_files());
    let status = world.status(server);
    assert!(status.votes && status.damage == [DAMAGE], "{status:?}");
    let disk = &world.servers[server].disk;
    assert!(
        !disk.has_bad_snapshot && disk.entries.iter().all(|entry| Some(entry.id.index) != disk.bad_entry)
    );
}

/// The third server is lost, so nothing is committed until the follower has the new snapshot.
#[test]
fn d11_a_leader_replaces_the_log_or_the_snapshot_that_its_last_follower_needs() {
    for is_snapshot in [false, true] {
        let mut cluster = Cluster::new(if is_snapshot { reads_snapshot } else { reads_log });
        let Cluster { client, leader, other, .. } = cluster;
        let term = cluster.world.status(leader).term;
        let disk = &mut cluster.world.servers[leader].disk;
        disk.has_bad_snapshot = is_snapshot;
        disk.bad_entry = Some(Index(20));
        cluster.world.crash(other);
        cluster.world.submit(client, "uncommitted");
        cluster.world.run(SECOND / 100);
        cluster.catch_up();
        assert_eq!(cluster.world.write(client, "last"), "102");
        expect_repair(&mut cluster.world, leader);
        let status = cluster.world.status(leader);
        assert_eq!((status.role.as_str(), status.term, found(&cluster.world, leader)), ("leader", term, 1));
    }
}

#[test]
fn d11_the_scrub_of_a_follower_finds_damage_that_no_member_reads() {
    let Cluster { mut world, client, other, .. } = Cluster::new(scrubs);
    world.servers[other].disk.bad_entry = Some(Index(20));
    expect_repair(&mut world, other);
    // The snapshot itself is next, and no entry has followed it.
    let index = world.status(other).snapshot_index;
    world.servers[other].disk.has_bad_snapshot = true;
    world.until("a second find", |world| found(world, other) == 2);
    expect_repair(&mut world, other);
    assert!(world.status(other).snapshot_index >= index);
    assert_eq!(world.write(client, "last"), "101");
}

#[test]
fn d11_a_damaged_entry_that_is_not_committed_waits_in_memory_and_the_server_votes() {
    let Cluster { mut world, client, leader, behind, other } = Cluster::new(scrubs);
    world.crash(other);
    world.submit(client, "uncommitted");
    world.run(SECOND / 10);
    let last = world.status(leader).last_index;
    world.servers[leader].disk.bad_entry = Some(last);
    world.run(15 * SECOND);
    let status = world.status(leader);
    assert!(status.votes && status.has_damaged_files() && status.snapshot_index < last, "{status:?}");
    assert_reports(&status, "files are corrupt");
    assert_eq!(status.counters.snapshots_taken, 1);
    world.start(behind);
    expect_repair(&mut world, leader);
    world.until("the entry", |world| world.lines(behind).ends_with("uncommitted"));
}

#[test]
fn d11_a_leader_without_room_for_the_snapshot_hands_over_and_repairs_later() {
    let mut cluster = Cluster::new(reads_log);
    let Cluster { leader, other, .. } = cluster;
    let disk = &mut cluster.world.servers[leader].disk;
    disk.bad_entry = Some(Index(20));
    disk.snapshot_room = Some(0);
    cluster.catch_up();
    let status = cluster.world.status(leader);
    assert!(status.votes && status.notice.contains("free some space"), "{status:?}");
    assert_eq!(cluster.world.leader(), Some(other));
    cluster.world.servers[leader].disk.snapshot_room = None;
    expect_repair(&mut cluster.world, leader);
}

#[test]
fn d11_a_disk_that_damages_everything_gets_few_repairs_and_does_not_lead() {
    let mut cluster = Cluster::new(|options| {
        reads_snapshot(options);
        scrubs(options);
        // The pauses between repairs grow to five minutes, and their heartbeats take most of the test's time.
        options.raft.heartbeat *= test_sizes::pick(3, 1);
    });
    let Cluster { client, leader, other, .. } = cluster;
    let disk = &mut cluster.world.servers[leader].disk;
    disk.has_bad_snapshot = true;
    disk.spoils = u32::MAX;
    cluster.catch_up();
    let world = &mut cluster.world;
    assert_eq!(world.leader(), Some(other));
    world.run(600 * SECOND);
    let status = world.status(leader);
    assert!((8..=14).contains(&found(world, leader)), "{}", found(world, leader));
    assert!(status.votes && status.notice.contains("repairs in a row"), "{status:?}");
    assert_eq!(world.write(client, "last"), "101");
    world.servers[leader].disk.spoils = 0;
    world.run(330 * SECOND);
    expect_repair(world, leader);
    // The disk has been sound for a while, so the next repair begins at once.
    world.servers[leader].disk.has_bad_snapshot = true;
    world.run(11 * SECOND);
    assert!(!world.servers[leader].disk.has_bad_snapshot);
}

/// A restart would lose the state that the memory still has.
#[test]
fn d11_a_shutdown_does_not_wait_for_the_pause_between_two_repairs() {
    let Cluster { mut world, other, .. } = Cluster::new(|options| {
        scrubs(options);
        // The heartbeats during the pauses take most of the test's time.
        options.raft.heartbeat *= test_sizes::pick(3, 1);
    });
    let disk = &mut world.servers[other].disk;
    disk.bad_entry = Some(Index(20));
    disk.spoils = u32::MAX;
    world.run(400 * SECOND);
    world.servers[other].disk.spoils = 0;
    world.run(SECOND);
    assert!(world.status(other).has_damaged_files(), "{:?}", world.status(other));
    world.step(other, atomix_engine::Input::HandOver);
    world.run(SECOND);
    assert!(!world.status(other).has_damaged_files() && !world.servers[other].disk.has_bad_snapshot);
}

#[test]
fn d11_a_follower_asks_again_for_a_snapshot_that_its_disk_has_damaged() {
    let mut cluster = Cluster::new(reads_snapshot);
    let behind = cluster.behind;
    cluster.world.servers[behind].disk.spoils = 2;
    cluster.catch_up();
    assert_eq!(cluster.world.servers[behind].disk.spoils, 0);
    expect_repair(&mut cluster.world, behind);
}

#[test]
fn d11_a_backup_that_meets_damage_gets_another_snapshot_or_one_from_memory() {
    for spoils in [0, u32::MAX] {
        let mut world = World::formed(1);
        let writer = world.client(None);
        world.write(writer, "line");
        let (link, _) = world.exchange(None, &[Frame::Hello(client(None))]);
        let first = begin_backup(&mut world, link);
        world.servers[0].disk.has_bad_snapshot = true;
        world.servers[0].disk.spoils = spoils;
        assert_eq!(ask(&mut world, link, BackupRequest::Read(first.last, 0)).0, BackupAnswer::Gone);
        let is_read = (0..5).any(|_| {
            world.run(2 * SECOND);
            let meta = begin_backup(&mut world, link);
            let (answer, bytes) = ask(&mut world, link, BackupRequest::Read(meta.last, 0));
            assert!(spoils > 0 || answer != BackupAnswer::Gone);
            answer == BackupAnswer::Part(0) && checksum(&bytes) == meta.checksum
        });
        assert!(is_read, "{}", world.describe());
    }
}
