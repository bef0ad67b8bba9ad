//! Tests clones, which are servers that start at a new address from a copy of a running server's data
//! directory (I7, U8).

use std::time::Duration;

use atomix_engine::{Input, Notice, Options, StopReason};
use atomix_protocol::client::{ClientRequest, ClientResponse};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Refusal, RefusalReason};
use atomix_protocol::limits;
use atomix_protocol::nameplate::Nameplate;

use crate::support::seeds::address;
use crate::support::single_server::{SingleServer, client, on_disk};
use crate::support::world::World;

const SECOND: Duration = Duration::from_secs(1);

/// Settings of the servers that start from now on.
type Name = fn(&mut Options);
const UNNAMED: Name = |_| ();
const SHOP: Name = |options| options.cluster_name = Some("shop".into());
const DRILL: Name = |options| options.cluster_name = Some("drill".into());

fn originals(count: usize, name: Name) -> World {
    let mut world = World::new(count);
    world.options = name;
    world.start_all();
    world.until_ready();
    world
}

/// Adds clones whose seeds name only each other. They don't run yet.
fn clone(world: &mut World, originals: &[usize], name: Name) -> Vec<usize> {
    world.options = name;
    let clones = Vec::from_iter(world.servers.len()..world.servers.len() + originals.len());
    for original in originals {
        let clone = world.instance(&clones);
        world.servers[clone].disk = world.servers[*original].disk.clone();
    }
    clones
}

#[track_caller]
fn assert_stopped_in_time(world: &World, clones: &[usize]) {
    for server in clones.iter().map(|clone| &world.servers[*clone]) {
        assert!(matches!(server.stopped, Some(StopReason::DuplicateIdentity(_))), "{}", world.describe());
        let has_leader = |notice: &Notice| matches!(notice, Notice::Role { leader: Some(_), .. });
        assert!(!server.notices.iter().any(has_leader), "{:?}", server.notices);
    }
}

#[test]
fn i7_clones_stop_before_they_have_a_leader_even_if_their_originals_answer_late() {
    for (count, cloned) in [(1, &[0][..]), (3, &[1, 2]), (5, &[0, 2, 4])] {
        for (ours, theirs) in [(UNNAMED, UNNAMED), (SHOP, SHOP), (SHOP, UNNAMED), (UNNAMED, DRILL)] {
            for delay in [Duration::ZERO, 3 * SECOND] {
                let mut world = originals(count, ours);
                let clones = clone(&mut world, cloned, theirs);
                for clone in &clones {
                    (0..count).for_each(|original| world.stall(*clone, original, delay));
                    world.start(*clone);
                }
                world.run(delay + SECOND / 4);
                assert_stopped_in_time(&world, &clones);
                assert_eq!(world.running(), Vec::from_iter(0..count));
            }
        }
    }
}

#[test]
fn i7_an_original_without_a_leader_stops_its_clone_and_goes_on() {
    let mut world = originals(3, UNNAMED);
    (1..3).for_each(|server| world.crash(server));
    world.run(3 * SECOND);
    let clones = clone(&mut world, &[0], UNNAMED);
    world.start(clones[0]);
    world.run(SECOND);
    assert_stopped_in_time(&world, &clones);
    assert_eq!(world.running(), [0]);
}

#[test]
fn i7_clones_that_miss_their_originals_believe_another_member() {
    let mut world = originals(3, SHOP);
    let clones = clone(&mut world, &[1, 2], SHOP);
    for (clone, original) in clones.iter().zip([1, 2]) {
        world.cut(*clone, original);
        world.start(*clone);
    }
    world.run(SECOND / 4);
    assert_stopped_in_time(&world, &clones);
}

#[test]
fn i7_a_silent_address_is_asked_once_and_an_overloaded_server_again() {
    let former = address(0);
    let mut server = SingleServer::with(on_disk(1), Vec::new(), |options| options.address = address(7));
    let first = server.dialed(&former);
    let busy = Refusal { reason: RefusalReason::Busy, detail: "too many connections".into() };
    server.hear(first, &Frame::Refusal(busy));
    server.wait(3 * SECOND);
    server.write();
    assert_eq!(server.engine.status(server.now).leader, None);
    let second = server.dialed(&former);
    assert_ne!(second, first);
    server.wait(limits::HANDSHAKE_TIMEOUT + SECOND);
    server.write();
    assert_eq!(server.engine.status(server.now).role, "leader");
}

#[test]
fn u8_a_status_omits_the_address_of_an_original_unless_the_client_compares_names() {
    let plate = Nameplate { name: Some("shop".into()), ..Nameplate::default() };
    let mut server = SingleServer::with(on_disk(3), Vec::new(), DRILL);
    let original = server.dialed(&address(1));
    server.hear(original, &Frame::Nameplate(plate));
    for (compares, expected) in [(false, ""), (true, "server-2")] {
        let link = server.accept();
        if compares {
            server.hear(link, &Frame::Nameplate(Nameplate::default()));
        }
        server.hear(link, &Frame::Hello(client(None)));
        server.outputs.clear();
        server.ask(link, ClientRequest::Status);
        let Some(ClientResponse::Status(status)) = server.told(link).pop() else { panic!("no status") };
        let addresses = Vec::from_iter(status.members.iter().map(|member| member.client_address.as_str()));
        assert_eq!(addresses, ["server-1", expected, "server-3"]);
    }
}

/// The clients of this world know no names, like those of the releases before 0.1.5.
#[test]
fn u8_renamed_clones_work_and_never_name_an_original_to_a_client() {
    for cloned in [&[1][..], &[1, 2], &[0, 1, 2]] {
        let mut world = originals(3, SHOP);
        let clones = clone(&mut world, cloned, DRILL);
        clones.iter().for_each(|clone| world.start(*clone));
        let client = world.client_with(|_, options| options.servers = vec![address(3)]);
        for _ in 0..100 {
            world.run(SECOND / 20);
            let known = world.clients[client].core.servers();
            assert!(
                (0..3).all(|original| !known.contains(&address(original))),
                "the client has learned {known:?}"
            );
        }
        assert_eq!(world.status(0).sessions, 0);
        assert_eq!(world.status(3).sessions, u64::from(cloned.len() > 1), "{}", world.describe());
    }
}

#[test]
fn u8_clones_of_removed_members_send_no_client_to_the_cluster_that_refuses_them() {
    let mut world = World::service(3);
    let clones = clone(&mut world, &[1, 2], UNNAMED);
    world.depart(&[1, 2], || Input::Leave);
    // Removed members may still connect for a while.
    world.run(7 * SECOND);
    clones.iter().for_each(|clone| world.start(*clone));
    world.run(4 * SECOND);
    let client = world.client_with(|_, options| options.servers = vec![address(3)]);
    world.run(SECOND);
    assert_eq!(world.clients[client].core.servers(), [address(3), address(4)]);
}
