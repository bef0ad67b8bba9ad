//! Tests when the default memory quota takes effect (D10).

use std::time::Duration;

use atomix_collections::legacy::map::MapState;
use atomix_collections::legacy::map::op::{Put, Remove};
use atomix_engine::{Input, Options};
use atomix_protocol::access::Limit;
use atomix_protocol::feature::Feature;
use atomix_protocol::upgrade::Hold;
use atomix_resource::{Registry, Resource as _};
use atomix_session::{NotDone, SessionError};

use crate::support::access_rules::Open;
use crate::support::world::World;

const QUOTA: u64 = 100_000;
const SECOND: Duration = Duration::from_secs(1);

fn with_default(options: &mut Options) {
    options.default_memory_quota = Some(QUOTA);
}

/// Starts three servers, and opens a map that doesn't count its own size.
fn cluster(is_old: bool) -> (World, Open) {
    let mut world = World::new(3);
    if is_old {
        world.machine =
            Some(|| Registry::new().with::<MapState>().as_of(Feature::DefaultQuota.name(), 0).into());
    } else {
        world.machine = Some(|| Registry::new().with::<MapState>().into());
        world.options = with_default;
    }
    world.start_all();
    let client = world.client(None);
    world.until("levels", |world| world.engine(0).table().levels().of(MapState::KIND) > 0);
    let map = world.open(client, MapState::KIND, "/map");
    (world, map)
}

/// Restarts the servers one at a time, with the current version and these options.
fn deploy(world: &mut World, options: fn(&mut Options)) {
    world.machine = Some(|| Registry::new().with::<MapState>().into());
    world.options = options;
    for server in 0..3 {
        world.crash(server);
        world.start(server);
        world.run(2 * SECOND);
    }
}

/// Stores up to 30 values of 10 kB, and returns whether the quota rejected one.
fn is_limited(world: &mut World, map: Open) -> bool {
    (0..30).any(|key| {
        world.run(SECOND / 5);
        let put = map.body(&Put { key: vec![key].into(), value: vec![key; 10_000].into() });
        world.command(map.client, put) == Err(SessionError::NotDone(NotDone::OverQuota))
    })
}

fn quota(world: &World) -> u64 {
    world.gauge(world.leader().expect("a leader"), "state_memory_quota_bytes")
}

#[test]
fn d10_a_new_cluster_keeps_its_default_quota_until_it_is_turned_off() {
    let (mut world, map) = cluster(false);
    assert!(is_limited(&mut world, map));
    deploy(&mut world, with_default);
    assert_eq!(quota(&world), QUOTA, "the state is above the quota, but it was enabled before");
    (0..3).for_each(|server| world.step(server, Input::Limits([(Limit::StateMemory, u64::MAX)].into())));
    assert!(!is_limited(&mut world, map));
}

#[test]
fn d10_an_upgrade_enables_the_default_only_below_the_lowest_one() {
    let (mut world, map) = cluster(true);
    assert!(!is_limited(&mut world, map));
    for small in [
        |options: &mut Options| {
            options.default_memory_quota =
                Some(QUOTA * if options.address.as_str() == "server-1" { 1 } else { 100 })
        },
        with_default,
    ] {
        deploy(&mut world, small);
        assert_eq!(quota(&world), 0);
    }
    (0..25).for_each(|key| _ = world.call(map, &Remove { key: vec![key].into() }));
    world.run(3 * SECOND);
    assert_eq!(quota(&world), QUOTA);
}

#[test]
fn d10_a_held_upgrade_enables_the_default_when_it_finishes() {
    let (mut world, _) = cluster(true);
    deploy(&mut world, |options| {
        with_default(options);
        options.hold = Some(Hold::For(20 * SECOND));
    });
    assert_eq!(quota(&world), 0);
    world.run(20 * SECOND);
    assert_eq!(quota(&world), QUOTA);
}
