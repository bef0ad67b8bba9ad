//! Tests who gets the status of a reserve member, which doesn't have the ACL rules.

use std::time::Duration;

use atomix_engine::{Input, Origin};
use atomix_protocol::access::Right;
use atomix_protocol::client::{ClientRequest, ClientResponse};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::Hello;
use atomix_protocol::{BootNonce, GroupId, MemberKind};

use crate::support::access_rules::certificate;
use crate::support::world::World;

const RESERVE: usize = 3;

#[derive(Debug, PartialEq)]
enum Sees {
    Everything,
    Identity,
    Nothing,
}

/// Starts three voters and a reserve member. Only `operator` and `deputy` have permissions.
fn with_reserve() -> World {
    let mut world = World::new(3);
    world.certificates.extend((0..4).map(|server| (server, "atomix://test/server/*".into())));
    let (mut world, permissions) = world.start_guarded();
    world.permit(permissions, "operator", Right::Manage, "/");
    world.permit(permissions, "deputy", Right::Manage, "/");
    world.options = |options| {
        options.kind = MemberKind::Reserve;
        options.superusers = vec!["root".into()];
    };
    assert_eq!(world.joiner(&[0, 1, 2]), RESERVE);
    world.start(RESERVE);
    world.run(Duration::from_secs(3));
    world
}

/// Asks the reserve member for its status and counters.
fn sees(world: &mut World, name: &str) -> Sees {
    let link = world.servers[RESERVE].engine.as_mut().expect("it runs").accept();
    world.step(RESERVE, Input::Accepted(link));
    world.step(RESERVE, Input::Identified(link, Origin::new(Some(&certificate(name)), "far:7")));
    let hello = Frame::Hello(Hello::of_client(None, BootNonce(7)));
    let requests = [ClientRequest::Status, ClientRequest::Counters].map(Frame::Request);
    for frames in [&[hello][..], &requests] {
        let frames = frames.iter().map(|frame| frame.encode(GroupId::DEFAULT)).collect();
        world.step(RESERVE, Input::Frames(link, frames));
        world.run(Duration::from_millis(1_200));
    }
    let heard = world.heard.extract_if(.., |(server, to, _)| (*server, *to) == (RESERVE, link));
    let shown = Vec::from_iter(heard.filter_map(|(.., bytes)| match Frame::decode(&bytes) {
        Ok(Frame::Response(ClientResponse::Servers(_))) => Some(true),
        Ok(Frame::Response(ClientResponse::Status(status))) => Some(!status.members.is_empty()),
        Ok(Frame::Response(ClientResponse::Counters(counters))) => Some(!counters.is_empty()),
        _ => None,
    }));
    match shown[..] {
        [true, true, true] => Sees::Everything,
        [false, false] => Sees::Identity,
        [] => Sees::Nothing,
        _ => panic!("{name} is shown {shown:?}"),
    }
}

#[test]
fn a8_a_reserve_member_shows_its_status_only_to_clients_with_permissions() {
    let mut world = with_reserve();
    for crashed in [&[][..], &[0, 1]] {
        crashed.iter().for_each(|voter| world.crash(*voter));
        world.run(Duration::from_secs(3));
        assert_eq!(sees(&mut world, "operator"), Sees::Everything, "without {crashed:?}");
        assert_eq!(sees(&mut world, "stranger"), Sees::Nothing, "without {crashed:?}");
    }
}

#[test]
fn a8_operators_get_a_reserve_members_status_while_no_voter_responds() {
    let expected = [
        ("deputy", Sees::Identity),
        ("operator", Sees::Everything),
        ("root", Sees::Everything),
        ("stranger", Sees::Nothing),
        ("newcomer", Sees::Identity),
    ];
    for is_crash in [true, false] {
        let mut world = with_reserve();
        assert_eq!(
            ["operator", "stranger"].map(|name| sees(&mut world, name)),
            [Sees::Everything, Sees::Nothing]
        );
        for voter in 0..3 {
            if is_crash { world.crash(voter) } else { world.cut(voter, RESERVE) }
        }
        for (name, expected) in &expected {
            assert_eq!(&sees(&mut world, name), expected, "{name}, {is_crash}");
        }
    }
}
