//! Tests members that advertise a new address while their old one still works (I8).

use std::time::Duration;

use atomix_engine::Notice;
use atomix_protocol::Address;

use crate::support::world::World;

const LONG: Duration = Duration::from_secs(15);

fn old(server: usize) -> Address {
    Address::new(format!("server-{}", server + 1))
}

fn new(server: usize) -> Address {
    Address::new(format!("new-{}", server + 1))
}

/// Restarts a server with its new address. The old address still leads to it.
fn rename(world: &mut World, server: usize) {
    world.crash(server);
    world.servers[server].alias = Some(old(server));
    world.servers[server].address = new(server);
    world.start(server);
}

/// Returns whether every running server has the address in its configuration.
fn is_recorded(world: &World, address: &Address) -> bool {
    let has_it = |server| world.status(server).members.iter().any(|member| member.peer_address == *address);
    world.running().into_iter().all(has_it)
}

/// Returns the leader and the two followers.
fn roles(world: &mut World) -> (usize, usize, usize) {
    world.until("a leader", |world| world.leader().is_some());
    world.until_ready();
    let leader = world.leader().expect("a leader");
    (leader, (leader + 1) % 3, (leader + 2) % 3)
}

/// Checks that the old address stays, that the cluster is none the worse for it, and that the leader says why.
#[track_caller]
fn assert_kept(world: &mut World, server: usize, reason: &str) {
    world.run(LONG);
    assert!(is_recorded(world, &old(server)), "the old address was replaced: {}", world.describe());
    assert!(
        world.running().into_iter().all(|server| world.status(server).is_ready()),
        "{}",
        world.describe()
    );
    let leader = world.leader().expect("a leader");
    let notice = world.status(leader).notice;
    assert!(notice.contains(reason) && notice.contains(new(server).as_str()), "{notice}");
    let is_logged = |notice: &&Notice| matches!(notice, Notice::AddressKept(text) if text.contains(reason));
    assert_eq!(world.servers[leader].notices.iter().filter(is_logged).count(), 1);
}

#[track_caller]
fn assert_gets_recorded(world: &mut World, server: usize) {
    world.until("the new address", |world| is_recorded(world, &new(server)));
    world.run(Duration::from_secs(2));
    for server in world.running() {
        assert_eq!(world.status(server).notice, "", "{}", world.describe());
    }
}

#[test]
fn i8_a_rolling_rename_is_recorded_while_the_old_addresses_work() {
    for count in [1, 2, 3, 5] {
        for mut world in [World::formed(count), World::service(count.max(3))] {
            for server in world.running() {
                rename(&mut world, server);
                world.until_ready();
            }
            world.until("the new addresses", |world| {
                world.running().into_iter().all(|server| is_recorded(world, &new(server)))
            });
        }
    }
}

#[test]
fn i8_one_voter_that_cannot_reach_the_new_address_keeps_the_old_one() {
    for is_leader_affected in [false, true] {
        let mut world = World::formed(3);
        let (leader, renamed, other) = roles(&mut world);
        let affected = if is_leader_affected { leader } else { other };
        world.servers[affected].unresolved.insert(new(renamed));
        rename(&mut world, renamed);
        assert_kept(&mut world, renamed, &format!("({}) can't connect", old(affected)));
        world.servers[affected].unresolved.clear();
        assert_gets_recorded(&mut world, renamed);
    }
}

#[test]
fn i8_a_leader_records_its_own_address_without_stepping_down() {
    let mut renamed_leaders = 0;
    for seed in 0..12 {
        let mut world = World::new(3).seeded(seed);
        world.start_all();
        roles(&mut world);
        world.servers[2].unresolved.insert(new(0));
        (0..3).for_each(|server| world.crash(server));
        rename(&mut world, 0);
        (1..3).for_each(|server| world.start(server));
        let (leader, ..) = roles(&mut world);
        let term = world.status(leader).term;
        assert_kept(&mut world, 0, "(server-3) can't connect");
        world.servers[2].unresolved.clear();
        assert_gets_recorded(&mut world, 0);
        assert_eq!(world.status(leader).term, term, "seed {seed}");
        renamed_leaders += usize::from(leader == 0);
    }
    assert!(renamed_leaders > 0);
}

#[test]
fn i8_a_voter_that_is_down_is_not_waited_for() {
    let mut world = World::formed(3);
    let (_, renamed, other) = roles(&mut world);
    world.crash(other);
    rename(&mut world, renamed);
    assert_gets_recorded(&mut world, renamed);
    world.start(other);
    assert_gets_recorded(&mut world, renamed);
}

#[test]
fn i8_a_voter_that_is_cut_off_from_the_member_is_waited_for() {
    let mut world = World::formed(3);
    let (_, renamed, other) = roles(&mut world);
    world.cut(renamed, other);
    rename(&mut world, renamed);
    assert_kept(&mut world, renamed, "hasn't confirmed");
    world.heal();
    assert_gets_recorded(&mut world, renamed);
}

#[test]
fn i8_an_address_that_leads_to_another_server_is_not_recorded() {
    let mut world = World::formed(3);
    roles(&mut world);
    // The first server with an address gets its connections.
    world.servers[0].alias = Some(new(2));
    rename(&mut world, 2);
    assert_kept(&mut world, 2, "reached a different server");
    // A few lucky attempts, as through a load balancer, aren't enough.
    world.servers[0].alias = None;
    world.run(Duration::from_secs(5));
    assert!(is_recorded(&world, &old(2)));
    assert_gets_recorded(&mut world, 2);
}

#[test]
fn i8_the_certificate_must_name_the_new_address() {
    let certificate = |address: Address| format!("atomix://test/server/{address}");
    let mut world = World::new(3);
    world.certificates.extend((0..3).map(|server| (server, certificate(old(server)))));
    world.start_all();
    let (leader, renamed, _) = roles(&mut world);
    rename(&mut world, renamed);
    assert_kept(&mut world, renamed, "certificate isn't valid");
    assert_eq!(world.status(leader).counters.frames_refused, 0, "the member's connections were closed");

    let both = format!("{} {}", certificate(old(renamed)), certificate(new(renamed)));
    world.certificates.insert(renamed, both);
    assert_gets_recorded(&mut world, renamed);

    // The next certificate no longer needs the old name.
    world.certificates.insert(renamed, certificate(new(renamed)));
    world.crash(renamed);
    world.start(renamed);
    world.until_ready();
}

#[test]
fn i8_a_member_that_left_its_address_is_recorded_although_a_voter_cannot_reach_it() {
    let mut world = World::formed(3);
    let (_, moved, other) = roles(&mut world);
    world.servers[other].unresolved.insert(new(moved));
    world.crash(moved);
    world.servers[moved].address = new(moved);
    world.start(moved);
    world.until("the new address", |world| is_recorded(world, &new(moved)));
}

#[test]
fn i8_a_voter_that_needs_the_old_address_keeps_it_even_if_the_leader_cannot_use_it() {
    // The length of the restart decides whether that voter reconnects before or after the leader's first attempt.
    for downtime in (0..10).map(|step| Duration::from_millis(step * 370)) {
        let mut world = World::formed(3);
        let (leader, renamed, other) = roles(&mut world);
        world.servers[other].unresolved.insert(new(renamed));
        world.servers[leader].unresolved.insert(old(renamed));
        world.crash(renamed);
        world.run(downtime);
        rename(&mut world, renamed);
        assert_kept(&mut world, renamed, "can't connect");
    }
}

#[test]
fn i8_any_voter_that_needs_the_old_address_keeps_it_although_others_reach_neither() {
    for dependent in 0..3 {
        let mut world = World::formed(5);
        let (leader, renamed, _) = roles(&mut world);
        world.servers[leader].unresolved.insert(old(renamed));
        let others = (0..5).filter(|server| ![leader, renamed].contains(server));
        for (position, other) in others.enumerate() {
            world.servers[other].unresolved.insert(new(renamed));
            if position != dependent {
                world.servers[other].unresolved.insert(old(renamed));
            }
        }
        rename(&mut world, renamed);
        assert_kept(&mut world, renamed, "can't connect");
    }
}

#[test]
fn i8_the_leader_forgets_an_address_that_is_no_longer_advertised() {
    let mut world = World::formed(3);
    let (leader, renamed, _) = roles(&mut world);
    world.servers[leader].unresolved.insert(new(renamed));
    rename(&mut world, renamed);
    assert_kept(&mut world, renamed, "can't connect");
    world.crash(renamed);
    world.servers[renamed].address = old(renamed);
    world.start(renamed);
    world.run(LONG);
    assert_eq!(world.status(leader).notice, "");
}

#[test]
fn i8_a_clone_does_not_get_the_address_of_a_running_member() {
    let mut world = World::formed(3);
    let (leader, original, _) = roles(&mut world);
    let clone = world.joiner(&[]);
    world.servers[clone].disk = world.servers[original].disk.clone();
    world.servers[clone].list = world.servers[original].list.clone();
    // The clone can't find its twin, and all voters can reach the clone.
    world.cut(clone, original);
    world.start(clone);
    world.run(LONG);
    assert!(world.status(leader).members.iter().any(|member| member.peer_address == old(original)));
    assert!(world.status(original).is_ready());
}
