//! Tests two clusters whose addresses get mixed up, both with cluster names (U6) and without them (U7).

use std::ops::Range;
use std::time::Duration;

use atomix_engine::{Input, Notice, Options};

use crate::support::seeds::address;
use crate::support::world::World;
use crate::wire_texts::assert_reports;

const SECOND: Duration = Duration::from_secs(1);

/// Settings of the servers that start from now on.
type Name = fn(&mut Options);
const UNNAMED: Name = |_| ();
const PRODUCTION: Name = |options| options.cluster_name = Some("production".into());
const STAGING: Name = |options| options.cluster_name = Some("staging".into());

fn start_three(world: &mut World, name: Name, seeds: &[usize]) {
    world.options = name;
    for _ in 0..3 {
        let server = world.instance(seeds);
        world.start(server);
    }
}

fn service(name: Name) -> World {
    let mut world = World::new(0);
    start_three(&mut world, name, &[0, 1, 2]);
    world.until_ready();
    world
}

fn set_seeds(world: &mut World, servers: Range<usize>, seeds: &[usize]) {
    for server in servers {
        world.step(server, Input::Seeds(seeds.iter().copied().map(address).collect()));
    }
}

fn ready(world: &World) -> Vec<usize> {
    world.running().into_iter().filter(|server| world.status(*server).is_ready()).collect()
}

#[test]
fn u6_a_new_service_forms_its_own_cluster_beside_another_name() {
    let mut world = service(STAGING);
    set_seeds(&mut world, 0..3, &[0, 3, 4, 5]);
    start_three(&mut world, PRODUCTION, &[0, 3, 4, 5]);
    world.run(9 * SECOND);
    assert_eq!(ready(&world).len(), 6, "{}", world.describe());
    assert_ne!(world.status(0).cluster, world.status(3).cluster);
    assert!(world.status(3).notice.contains("(`staging`) at server-1"), "{}", world.describe());
}

#[test]
fn u6_named_servers_wait_beside_a_cluster_without_a_name() {
    let mut world = service(UNNAMED);
    start_three(&mut world, PRODUCTION, &[0, 3, 4, 5]);
    world.run(3 * SECOND);
    let status = world.status(3);
    assert!(status.cluster.is_none() && status.notice.contains("cluster-name"), "{}", world.describe());
    set_seeds(&mut world, 3..6, &[3, 4, 5]);
    world.until_ready();
    assert_ne!(world.status(0).cluster, world.status(3).cluster);
}

#[test]
fn u6_a_cluster_gets_its_name_in_a_rolling_restart_and_grows_meanwhile() {
    let mut world = service(UNNAMED);
    world.options = PRODUCTION;
    for server in 0..3 {
        world.crash(server);
        world.start(server);
        world.scale_out(1);
    }
    // A deployment that is taken back starts servers without the name.
    world.options = UNNAMED;
    world.scale_out(1);
    assert!((1..7).all(|server| world.status(server).cluster == world.status(0).cluster));
}

#[test]
fn u6_a_copy_with_another_name_gets_no_member_of_its_original() {
    let mut world = service(PRODUCTION);
    (1..3).for_each(|server| world.crash(server));
    world.options = STAGING;
    for original in 1..3 {
        let copy = world.instance(&[0, 3, 4]);
        world.servers[copy].disk = world.servers[original].disk.clone();
        world.start(copy);
    }
    set_seeds(&mut world, 0..1, &[0, 3, 4]);
    world.run(6 * SECOND);
    assert_eq!(ready(&world), [3, 4], "{}", world.describe());
    assert_eq!(world.status(0).members[1].peer_address, address(1));
}

#[test]
fn u7_only_the_cluster_with_fewer_seeds_is_not_ready_and_only_meanwhile() {
    let mut world = service(UNNAMED);
    start_three(&mut world, UNNAMED, &[3, 4, 5]);
    world.until_ready();
    set_seeds(&mut world, 0..6, &[0, 1, 3, 4, 5]);
    world.run(6 * SECOND);
    assert_eq!(ready(&world), [3, 4, 5], "{}", world.describe());
    for (server, other, seeds) in [(0, 3, 3), (3, 0, 2)] {
        let notice = world.status(server).notice;
        assert!(notice.contains(&world.status(other).cluster.unwrap().to_string()), "{notice}");
        assert!(world.servers[server].notices.contains(&Notice::OtherCluster(notice)));
        assert_eq!(world.gauge(server, "foreign_seeds"), seeds);
    }
    assert_reports(&world.status(0), "most seeds belong to another cluster");

    // One server counts once, whatever addresses it has.
    world.servers[3].alias = Some(address(9));
    set_seeds(&mut world, 0..3, &[3, 9]);
    world.run(6 * SECOND);
    assert_eq!(ready(&world).len(), 6, "{}", world.describe());

    set_seeds(&mut world, 0..3, &[3, 4, 5]);
    set_seeds(&mut world, 3..6, &[0, 1, 2]);
    for _ in 0..12 {
        world.run(SECOND / 2);
        assert_eq!(ready(&world).len(), 6, "the clusters stop each other:\n{}", world.describe());
    }
}

#[test]
fn u1_empty_servers_that_a_member_has_dialled_form_no_cluster() {
    for (name, forms) in [(PRODUCTION, false), (STAGING, true)] {
        let mut world = service(PRODUCTION);
        world.crash(2);
        world.options = name;
        for server in 3..6 {
            world.instance(&[3, 4, 5]);
            world.servers[server].alias = (server == 4).then(|| address(2));
            world.start(server);
            world.run(SECOND);
        }
        world.run(2 * SECOND);
        assert_eq!(world.status(3).cluster.is_some(), forms, "{}", world.describe());
    }
}

#[test]
fn u1_a_neighbour_holds_empty_servers_back_only_while_it_knows_their_address() {
    let mut world = service(UNNAMED);
    (1..3).for_each(|server| world.crash(server));
    for server in 3..6 {
        world.instance(&[3, 4, 5]);
        world.servers[server].alias = (server == 4).then(|| address(2));
        world.start(server);
        world.run(SECOND);
    }
    world.run(22 * SECOND);
    assert!(world.status(3).cluster.is_none(), "{}", world.describe());
    world.servers[4].alias = None;
    world.until("a cluster", |world| world.status(3).is_ready());
}
