//! Tests which certificates and access tokens authenticate a peer as a server.

use std::time::Duration;

use atomix_engine::{Input, Origin};
use atomix_protocol::access::Right;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::Hello;

use crate::support::access_rules::certificate;
use crate::support::single_server::{CLUSTER, SingleServer, address, peer};
use crate::support::world::{CLIENTS, World};

// Threat: A stranger reads or changes traffic, or acts as a server.
#[test]
fn a3_only_the_certificate_of_a_server_passes_for_that_server() {
    for (name, passes) in [
        ("atomix://test/server/server-2", true),
        ("atomix://test/server/2", true),
        ("atomix://test/server/earlier:1 atomix://test/server/server-2", true),
        (&format!("atomix://{CLUSTER}/server/2"), true),
        ("a name from the transport of a program", true),
        (&format!("atomix://{:032x}/server/2", 8), false),
        ("atomix://test/server/server-3", false),
        ("atomix://test/server/1", false),
        ("atomix://test/server/3", false),
        ("atomix://test/client/server-2", false),
        ("atomix://test/client/2 atomix://test/server/2", false),
        ("atomix://test/anonymous", false),
    ] {
        let mut rig = SingleServer::member(3);
        for link in [rig.accept(), rig.dialed(&address(2))] {
            rig.step(Input::Identified(link, Origin::new(Some(name), "host:1")));
            rig.hear(link, &Frame::Hello(peer(2)));
            assert_eq!(rig.engine.is_member_link(link), passes, "wrong verdict on {name}");
            if name == "atomix://test/server/3" {
                let sent = format!("{:?}", rig.sent(link));
                assert!(sent.contains("the certificate isn't valid for server 2"), "{sent}");
            }
        }
    }
}

#[test]
fn a3_a_client_certificate_forms_and_joins_no_cluster() {
    for mut rig in [SingleServer::empty(3), SingleServer::member(3)] {
        let link = rig.accept();
        rig.step(Input::Identified(link, Origin::new(Some(&certificate("operator")), "host:1")));
        rig.hear(link, &Frame::Hello(Hello { cluster: None, server: None, ..peer(4) }));
        assert!(rig.is_closed(link) && matches!(rig.sent(link)[..], [Frame::Refusal(_)]));
        assert_eq!(rig.engine.stats().denied, 1);
    }
}

/// Starts a fourth server. Returns its notice if it does not get a vote.
fn join(world: &mut World) -> Result<(), String> {
    if world.servers.len() == 3 {
        world.servers.extend(World::new(4).servers.pop());
        (world.servers[3].list, world.servers[3].join) = (Vec::new(), vec![address(1)]);
    }
    world.crash(3);
    world.start(3);
    world.run(Duration::from_secs(3));
    let status = world.status(3);
    assert_eq!(world.status(0).members.len(), 3 + usize::from(status.votes));
    if status.votes { Ok(()) } else { Err(status.notice) }
}

#[test]
fn a3_a_server_joins_only_at_the_address_of_its_certificate() {
    for (other, own) in [("server-5", "server-4"), ("5", "4")] {
        let (mut world, _) = World::with_rules(1, |_| ());
        world.certificates.insert(3, format!("atomix://test/server/{other}"));
        let notice = join(&mut world).expect_err("refused");
        assert!(notice.contains("contains neither the address server-4 nor the server ID 4"), "{notice}");
        world.certificates.insert(3, format!("atomix://test/server/{own}"));
        assert_eq!(join(&mut world), Ok(()));
    }
}

#[test]
fn a1_without_tls_a_server_joins_only_with_the_token_of_a_manager() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    assert!(join(&mut world).expect_err("refused").contains("give a certificate or a token"));
    world.add_token(permissions, "fourth");
    world.tokens.insert(3, world.tokens[&(CLIENTS + 1)].clone());
    world.permit(permissions, "fourth", Right::Write, "/");
    assert!(join(&mut world).expect_err("refused").contains("no rule allows"));
    world.permit(permissions, "fourth", Right::Manage, "/");
    assert_eq!(join(&mut world), Ok(()));
}

#[test]
fn a3_a_certificate_does_not_pass_for_an_id_that_no_server_has() {
    let (mut world, _) = World::without_rules(1, |_| ());
    let hello = Frame::Hello(Hello { cluster: world.status(0).cluster, ..peer(9) });
    let (_, heard) = world.exchange(Some("atomix://test/server/server-2"), &[hello]);
    assert!(matches!(heard[..], [Frame::Refusal(_)]), "{heard:?}");
}
