//! Tests members that restart with the same data directory at a different address (R7).

use std::cell::RefCell;
use std::time::Duration;

use atomix_protocol::status::Status;
use atomix_protocol::{Address, Member, MemberKind};

use crate::support::seeds::address;
use crate::support::world::World;

/// Restarts a server at another address and with another list.
fn restart(world: &mut World, server: usize, address: &Address, list: &[Address]) {
    world.servers[server].address = address.clone();
    world.servers[server].list = list.to_vec();
    world.start(server);
}

fn addresses(world: &World, server: usize) -> Vec<Address> {
    let members = world.engine(server).raft().map(|raft| &raft.configuration().members);
    members.into_iter().flatten().map(|Member { peer_address, .. }| peer_address.clone()).collect()
}

fn know(world: &World, list: &[Address]) -> bool {
    (0..world.servers.len()).all(|server| addresses(world, server) == list)
}

#[test]
fn r7_a_cluster_that_moves_as_a_whole_comes_back() {
    for count in [1, 2, 3, 5] {
        // The last list swaps the addresses of the servers.
        for names in [["a", "b", "c", "d", "e"], ["server-2", "server-3", "server-1", "server-5", "server-4"]]
        {
            let mut world = World::formed(count);
            (0..count).for_each(|server| world.crash(server));
            let list: Vec<Address> = names[..count].iter().copied().map(Address::new).collect();
            for (server, address) in list.iter().enumerate() {
                restart(&mut world, server, address, &list);
            }
            world.until("a leader", |world| world.leader().is_some());
            world.until("the new addresses", |world| know(world, &list));
        }
    }
}

/// The others do not know its new address.
#[test]
fn r7_a_server_that_moves_tells_the_others() {
    for server in 0..3 {
        let mut world = World::formed(3);
        world.crash(server);
        let mut list = world.servers[server].list.clone();
        list[server] = Address::new("elsewhere");
        restart(&mut world, server, &list[server].clone(), &list);
        world.until("the new address", |world| know(world, &list));
    }
}

/// Returns a cluster that started from seeds, and its voters. The leader comes first.
fn service(count: usize, seed: u64) -> (World, Vec<usize>) {
    let mut world = World::new(0).seeded(seed);
    world.scale_out(count);
    world.run(Duration::from_secs(3));
    let mut voters = world.with_role(MemberKind::Voter);
    voters.sort_by_key(|voter| Some(*voter) != world.leader());
    (world, voters)
}

/// Restarts the servers at once, each at the address of the next one.
fn rotate(world: &mut World, servers: &[usize]) {
    servers.iter().for_each(|server| world.crash(*server));
    for (server, next) in servers.iter().zip(servers.iter().cycle().skip(1)) {
        world.servers[*server].address = address(*next);
        world.start(*server);
    }
}

/// Runs until the leader has recorded the address of every running server. Until then, none of them may claim to
/// replace a lost data directory.
#[track_caller]
fn until_recorded(world: &mut World) {
    // Building a status is slow, so keep that of each server until its next iteration.
    let statuses = RefCell::new(vec![(0, Status::default()); world.servers.len()]);
    world.until("the new addresses", |world| {
        let (running, mut statuses) = (world.running(), statuses.borrow_mut());
        for &server in &running {
            let iterations = world.servers[server].iterations;
            if statuses[server].0 != iterations {
                let status = world.status(server);
                assert!(!status.notice.contains("has another voter"), "server {server}: {}", status.notice);
                statuses[server] = (iterations, status);
            }
        }
        let Some(leader) = world.leader() else { return false };
        running.into_iter().all(|server| {
            let (id, address) = (statuses[server].1.server, &world.servers[server].address);
            let is_its_record = |member: &Member| Some(member.id) == id && member.peer_address == *address;
            statuses[leader].1.members.iter().any(is_its_record)
        })
    });
}

#[test]
fn r7_members_that_swap_addresses_keep_their_roles_and_replace_nobody() {
    for (count, seed) in [3, 5, 7].into_iter().flat_map(|count| (0..4).map(move |seed| (count, seed))) {
        for is_reversed in [false, true] {
            let (mut world, _) = service(count, seed);
            let roles = |world: &World| -> Vec<_> {
                let members = world.status(world.leader().expect("a leader")).members;
                members.iter().map(|member| (member.id, member.kind)).collect()
            };
            let before = roles(&world);
            let mut servers = world.running();
            if is_reversed {
                servers.reverse();
            }
            rotate(&mut world, &servers);
            until_recorded(&mut world);
            world.until_ready();
            world.run(Duration::from_secs(2));
            assert_eq!(roles(&world), before, "{count} servers, seed {seed}");
        }
    }
}

#[test]
fn r7_a_voter_at_the_address_of_a_voter_that_is_down_becomes_ready() {
    for (moved, down) in [(1, 2), (2, 1), (0, 1), (0, 2)] {
        let (mut world, voters) = service(3, 0);
        let (moved, down) = (voters[moved], voters[down]);
        world.crash(down);
        world.crash(moved);
        world.servers[moved].address = address(down);
        world.start(moved);
        until_recorded(&mut world);
        world.until_ready();

        world.servers[down].address = address(moved);
        world.start(down);
        until_recorded(&mut world);
        world.until_ready();
        assert_eq!(world.roles(), [3, 0, 0]);
    }
}

#[test]
fn r7_every_kind_of_member_moves_while_the_others_run() {
    for keeps_old_address in [false, true] {
        let (mut world, _) = service(7, 0);
        assert_eq!(world.roles(), [3, 2, 2]);
        for server in world.running() {
            world.crash(server);
            world.servers[server].alias = keeps_old_address.then(|| address(server));
            world.servers[server].address = Address::new(format!("new-{server}"));
            world.start(server);
            until_recorded(&mut world);
            world.until_ready();
            world.run(Duration::from_secs(1));
        }
        assert_eq!(world.roles(), [3, 2, 2]);
    }
}

/// The seeds name only the old addresses, so each server depends on the addresses that were recorded before it stopped.
#[test]
fn r7_a_quick_rolling_move_does_not_lose_the_cluster() {
    for seed in 0..4 {
        let (mut world, voters) = service(3, seed);
        for server in voters.into_iter().rev() {
            world.crash(server);
            world.servers[server].address = Address::new(format!("new-{server}"));
            world.start(server);
            world.until_ready();
            world.run(Duration::from_millis(1_100));
        }
        until_recorded(&mut world);
        world.until_ready();
    }
}

#[test]
fn r7_the_replacement_of_a_lost_directory_is_not_ready_while_that_directory_has_the_vote() {
    for (lost, restarts) in (0..3).flat_map(|lost| [(lost, false), (lost, true)]) {
        let (mut world, voters) = service(3, 0);
        let lost = voters[lost];
        let lost_id = world.id(lost);
        world.crash(lost);
        world.wipe(lost);
        world.start(lost);
        if restarts {
            world.until("a new member", |world| world.engine(lost).raft().is_some());
            world.crash(lost);
            world.start(lost);
        }
        world.until("a ready replacement", |world| world.status(lost).is_ready());
        let status = world.status(lost);
        assert!(status.votes && status.members.iter().all(|member| member.id != lost_id), "{status:?}");
    }
}
