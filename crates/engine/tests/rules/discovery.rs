//! Tests that servers starting from seeds form exactly one cluster (U1).

use std::collections::BTreeSet;
use std::time::Duration;

use atomix_engine::Input;
use atomix_protocol::Address;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use crate::support::seeds::address;
use crate::support::world::World;

const LONG: Duration = Duration::from_secs(20);

fn started(lists: &[&[usize]]) -> World {
    let mut world = World::new(0);
    for seeds in lists {
        world.instance(seeds);
    }
    world.start_all();
    world
}

fn clusters(world: &World) -> usize {
    let known = world.running().into_iter().filter_map(|server| world.status(server).cluster);
    known.collect::<BTreeSet<_>>().len()
}

#[track_caller]
fn assert_waits(world: &World, server: usize, reason: &str) {
    let status = world.status(server);
    assert!(status.cluster.is_none(), "a cluster has formed:\n{}", world.describe());
    assert!(status.notice.contains(reason), "{}", world.describe());
}

#[test]
fn u1_more_servers_than_voters_form_one_cluster() {
    let world = World::service(9);
    assert_eq!((clusters(&world), world.roles()), (1, [3, 2, 4]));
}

#[test]
fn u1_one_common_seed_is_enough() {
    let mut world = started(&[&[3][..]; 6]);
    world.until_ready();
    assert_eq!((clusters(&world), world.roles()), (1, [3, 2, 1]));
}

#[test]
fn u1_a_seed_may_be_another_address_of_a_server() {
    let mut world = World::new(0);
    let aliases = ["a", "b", "c"].map(Address::new);
    for alias in &aliases[..2] {
        let server = world.instance(&[]);
        world.servers[server].alias = Some(alias.clone());
        world.start(server);
        world.step(server, Input::Seeds(aliases[..2].to_vec()));
    }
    world.run(LONG);
    assert_waits(&world, 0, "needs 3 servers, but only 2 have started");
    world.instance(&[]);
    world.servers[2].alias = Some(aliases[2].clone());
    world.start(2);
    assert_waits(&world, 2, "no vote");
    world.step(2, Input::Seeds(aliases.to_vec()));
    world.until_ready();
    assert_eq!(world.roles(), [3, 0, 0]);
}

#[test]
fn u1_no_side_of_a_partition_forms_a_cluster() {
    let mut world = started(&[&[0, 1, 2, 3, 4, 5][..]; 6]);
    (0..3).for_each(|left| (3..6).for_each(|right| world.cut(left, right)));
    world.run(LONG);
    assert_waits(&world, 0, "missing server-4, server-5, server-6");
    assert_waits(&world, 3, "missing server-1, server-2, server-3");
    world.heal();
    world.until_ready();
    assert_eq!(clusters(&world), 1);
}

/// hashicorp/raft#122
#[test]
fn u1_new_servers_beside_the_last_survivor_wait_even_after_its_death() {
    let mut world = World::service(3);
    (0..2).for_each(|server| world.crash(server));
    for server in 3..5 {
        world.instance(&[2, 3, 4]);
        world.start(server);
    }
    world.run(LONG);
    assert_waits(&world, 3, "was asked to add this server");

    world.crash(2);
    // This one has the lowest address, and has never met the cluster.
    let last = world.instance(&[]);
    world.servers[last].address = Address::new("first");
    world.start(last);
    for server in 3..6 {
        world.step(server, Input::Seeds(vec![Address::new("first"), address(3), address(4)]));
    }
    world.run(LONG);
    assert_waits(&world, last, "reports that the cluster already exists");
    assert_waits(&world, last, "restore a backup");
    (0..2).for_each(|server| world.start(server));
    world.until_ready();
    assert_eq!(clusters(&world), 1);
}

#[test]
fn u1_a_server_that_dies_before_the_start_counts_until_it_leaves_the_seeds() {
    let mut world = started(&[&[0, 1, 2, 3][..]; 4]);
    world.crash(3);
    world.run(LONG);
    world.crash(0);
    world.start(3);
    world.run(LONG);
    assert_waits(&world, 1, "missing server-1");
    (1..4).for_each(|server| world.step(server, Input::Seeds((1..4).map(address).collect())));
    world.until_ready();
}

/// Two groups have only their highest server in common, and links come and go.
#[test]
fn u1_lists_that_overlap_lead_to_one_cluster_under_partitions() {
    for seed in test_sizes::seeds(0..test_sizes::pick(100, 200)) {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut world = World::new(0).seeded(seed);
        for seeds in [&[0, 1, 4][..], &[0, 1, 4], &[2, 3, 4], &[2, 3, 4], &[4]] {
            world.instance(seeds);
        }
        for _ in 0..40 {
            let [a, b] = [(); 2].map(|()| random.random_range(0..5));
            match random.random_range(0..8) {
                0..4 if world.servers[a].engine.is_none() => world.start(a),
                4 => world.isolate(a),
                5 => world.cut(a, b),
                6 => world.heal(),
                _ => {}
            }
            world.run(Duration::from_millis([1, 2, 5, 600, 4_000][random.random_range(0..5)]));
            assert!(clusters(&world) <= 1, "seed {seed}:\n{}", world.describe());
        }
        world.heal();
        for server in 0..5 {
            if world.servers[server].engine.is_none() {
                world.start(server);
            }
        }
        world.until_ready();
        assert_eq!(clusters(&world), 1, "seed {seed}");
    }
}

#[test]
fn i1_copies_of_a_directory_without_data_become_different_members() {
    let mut world = started(&[&[0]]);
    world.run(Duration::from_secs(1));
    world.crash(0);
    for count in [3, 1] {
        for _ in 0..count {
            let copy = world.instance(&[1, 2, 3]);
            world.servers[copy].disk = world.servers[0].disk.clone();
            world.start(copy);
        }
        world.until_ready();
    }
    assert_eq!((world.running().len(), world.roles()), (4, [3, 1, 0]));
}

#[test]
fn u1_a_restart_forgets_a_dead_server_that_no_seed_has_named() {
    let mut world = World::new(0);
    for server in 0..4 {
        world.instance(&[1, 2, 3]);
        world.start(server);
        world.run(Duration::from_secs(1));
        if server == 1 {
            world.crash(0);
        }
    }
    assert_waits(&world, 1, "restart all waiting servers");
    world.crash(1);
    world.start(1);
    world.until_ready();
}
