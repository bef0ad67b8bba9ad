//! Tests what a server certificate still allows when its server isn't a member, for example after a removal.

use std::time::Duration;

use atomix_engine::{Input, Origin};
use atomix_protocol::access::{Denial, Right};
use atomix_protocol::client::{BackupRequest, ClientRequest, ClientResponse};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::Hello;
use atomix_protocol::{EntryNumber, MemberKind};
use atomix_resource::Resource;
use atomix_variables::long::Long;
use atomix_variables::long::op::{Add, Watch};

use crate::support::access_rules::Open;
use crate::support::single_server::{SingleServer, address, client, on_disk, peer};
use crate::support::world::{CLIENTS, World};

fn of_server(name: impl std::fmt::Display) -> String {
    format!("atomix://test/server/{name}")
}

/// Starts three servers with certificates and rules. The operator's desk is anonymous. Returns a follower
/// too.
fn secured() -> (World, Open, usize) {
    let mut world = World::new(3);
    world.certificates.extend((0..3).map(|server| (server, of_server(format!("server-{}", server + 1)))));
    let (mut world, permissions) = world.start_guarded();
    world.permit(permissions, "operator", Right::Manage, "/");
    world.permit(permissions, "anonymous", Right::Manage, "/");
    let follower = (world.leader().expect("a leader") + 1) % 3;
    (world, permissions, follower)
}

/// Returns whether a server accepts a handshake with this certificate.
fn accepts(rig: &mut SingleServer, certificate: &str, hello: Hello) -> bool {
    let link = rig.accept();
    rig.step(Input::Identified(link, Origin::new(Some(certificate), "host:1")));
    rig.hear(link, &Frame::Hello(hello));
    !rig.is_closed(link)
}

fn remove(world: &mut World, server: usize) {
    let id = world.id(server);
    world.changed(|change| change.remove = vec![id]);
}

/// Starts a server again with an empty directory. Returns whether it gets a vote.
fn rejoins(world: &mut World, server: usize) -> bool {
    world.crash(server);
    world.wipe(server);
    let others = (0..3).filter(|other| *other != server).map(|other| world.servers[other].address.clone());
    (world.servers[server].join, world.servers[server].list) = (others.collect(), Vec::new());
    world.start(server);
    world.run(Duration::from_secs(20));
    world.status(server).votes
}

// Threat: The key of a removed server is in other hands.
#[test]
fn a6_only_the_certificate_of_a_member_has_rights_as_a_client() {
    let (mut world, _, follower) = secured();
    let by_address = world.certificates[&follower].clone();
    let by_id = of_server(world.id(follower));
    let denial = |world: &mut World, name: &str, request| {
        let hello = Frame::Hello(client(None));
        match world.exchange(Some(name), &[hello, Frame::Request(request)]).1[..] {
            [Frame::Response(ClientResponse::Denied(denial))] => Some(denial),
            _ => None,
        }
    };
    for name in [&by_address, &by_id] {
        assert_eq!(denial(&mut world, name, ClientRequest::Status), None, "{name}");
    }
    remove(&mut world, follower);
    for name in [by_address, by_id, of_server("never:1"), of_server(4)] {
        for request in [ClientRequest::Status, ClientRequest::Backup(BackupRequest::Begin(EntryNumber::ZERO))]
        {
            assert_eq!(denial(&mut world, &name, request), Some(Denial::NotAMember), "{name}");
        }
    }
}

#[test]
fn a6_a_server_that_has_the_key_of_the_ca_returns_at_a_retired_address() {
    let (mut world, _, follower) = secured();
    remove(&mut world, follower);
    let self_issued = format!("{} {}", world.certificates[&follower], of_server("*"));
    world.certificates.insert(follower, self_issued);
    assert!(rejoins(&mut world, follower));
}

#[test]
fn a6_a_server_accepts_its_own_certificate_although_that_names_no_member() {
    let mut rig = SingleServer::with(on_disk(3), vec![address(1)], |options| {
        options.certificate = Origin::new(Some(&of_server("own")), "");
    });
    for (names, passes) in [(&["own"][..], true), (&["other", "own"], true), (&["other"], false)] {
        let certificate = Vec::from_iter(names.iter().map(of_server)).join(" ");
        assert_eq!(accepts(&mut rig, &certificate, client(None)), passes, "{names:?}");
    }
}

#[test]
fn a6_only_a_restored_server_accepts_the_handshake_of_a_removed_one() {
    for (id, is_restored, passes) in [(4, false, false), (4, true, true), (5, false, true)] {
        let mut recovered = on_disk(4);
        let members = &mut recovered.configuration.as_mut().expect("a member").members;
        members.pop();
        if is_restored {
            members[2].peer_address = "".into();
        }
        let mut rig = SingleServer::recovered(recovered, vec![address(1)]);
        let empty = Hello { cluster: None, server: None, ..peer(9) };
        assert_eq!(accepts(&mut rig, &of_server(id), empty), passes, "{id}, {is_restored}");
    }
}

#[test]
fn a6_the_open_session_of_a_removed_server_gets_no_more_events() {
    let (mut world, permissions, follower) = secured();
    let number = world.open(permissions.client, Long::KIND, "/number");
    world.certificates.insert(CLIENTS + world.clients.len(), world.certificates[&follower].clone());
    let own = world.client(None);
    let watched = world.open(own, Long::KIND, "/number");
    world.call(watched, &Watch {});
    remove(&mut world, follower);
    world.call(number, &Add { delta: 1 }).expect("it fits");
    assert_eq!((world.denial(own), world.clients[own].events.len()), (Some(Denial::NotAMember), 0));
}

// Threat: The key of a removed server is in other hands.
#[test]
fn a6_a_removed_server_returns_only_through_an_operator() {
    let (mut world, _, follower) = secured();
    remove(&mut world, follower);
    // The others forget all that is not on their disks.
    for other in (0..3).filter(|other| *other != follower) {
        world.crash(other);
        world.start(other);
    }
    assert!(!rejoins(&mut world, follower), "a removed server has joined by itself");
    assert!(world.status(follower).notice.contains("atomix member add"), "{}", world.describe());
    let new = world.newcomer(follower, MemberKind::Learner);
    world.changed(|change| change.add = vec![new.clone()]);
    world.until("a vote", |world| world.status(follower).votes);
    assert!(rejoins(&mut world, follower), "a member that has lost its disk joins by itself");
    remove(&mut world, follower);
    assert!(!rejoins(&mut world, follower), "a second removal counts too");
}

#[test]
fn a6_a_removed_server_joins_with_the_token_of_a_manager() {
    let (mut world, permissions, follower) = secured();
    remove(&mut world, follower);
    world.add_token(permissions, "script");
    world.tokens.insert(follower, world.tokens[&(CLIENTS + 1)].clone());
    world.permit(permissions, "script", Right::Write, "/");
    assert!(!rejoins(&mut world, follower));
    world.permit(permissions, "script", Right::Manage, "/");
    assert!(rejoins(&mut world, follower));
}

#[test]
fn a6_the_certificate_from_before_a_move_does_not_join() {
    let (mut world, _, follower) = secured();
    let old = world.certificates[&follower].clone();
    let address = world.servers[follower].address.clone();
    world.crash(follower);
    world.servers[follower].address = "moved".into();
    world.certificates.insert(follower, format!("{old} {}", of_server("moved")));
    world.start(follower);
    world.run(Duration::from_secs(5));
    let leader = world.leader().expect("a leader");
    assert!(world.status(leader).members.iter().any(|member| member.peer_address.as_str() == "moved"));
    let copy = world.joiner(&[leader]);
    world.servers[copy].address = address;
    world.certificates.insert(copy, old);
    world.start(copy);
    world.run(Duration::from_secs(20));
    assert_eq!(world.status(leader).members.len(), 3);
    assert!(world.status(copy).notice.contains("has left the cluster"), "{}", world.describe());
}
