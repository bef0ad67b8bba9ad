//! Tests that a server rejects servers and clients that are too old (I5), and that it doesn't overlook their
//! cluster when it does (U1).

use std::time::Duration;

use atomix_engine::{Input, Notice, Options, Output};
use atomix_protocol::ClusterId;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, OLDEST_LEVEL, RefusalReason};

use crate::support::seeds::address;
use crate::support::single_server::{self, SingleServer, client, peer};
use crate::support::world::World;

/// The feature level of 0.1.4.
const OLD: u32 = 7;
const LONG: Duration = Duration::from_secs(40);

fn names_versions(text: &str) -> bool {
    ["0.1.4", env!("CARGO_PKG_VERSION"), "0.2.0 or later"].iter().all(|part| text.contains(part))
}

fn restart(world: &mut World, server: usize, feature_level: Option<u32>) {
    world.crash(server);
    world.servers[server].feature_level = feature_level;
    world.start(server);
}

#[test]
fn i5_only_peers_before_the_oldest_level_are_rejected() {
    for feature_level in [0, 1, OLD, OLDEST_LEVEL - 1, OLDEST_LEVEL, u32::MAX] {
        let newcomer = Hello { cluster: None, server: None, ..peer(4) };
        for (hello, is_dialed) in
            [(client(None), false), (peer(2), false), (peer(2), true), (newcomer, false)]
        {
            let mut rig = SingleServer::member(3);
            let link = if is_dialed { rig.dialed(&single_server::address(2)) } else { rig.accept() };
            rig.hear(link, &Frame::Hello(Hello { feature_level, ..hello }));
            assert_eq!(rig.is_closed(link), feature_level < OLDEST_LEVEL, "{feature_level}");
            if feature_level == OLD {
                let Some(Frame::Refusal(refusal)) = rig.sent(link).pop() else { panic!("no rejection") };
                assert!(refusal.reason == RefusalReason::Version && names_versions(&refusal.detail));
            }
        }
    }
}

#[test]
fn i5_an_old_client_gets_a_response_to_its_probe_and_is_logged_once() {
    let mut rig = SingleServer::member(3);
    for _ in 0..3 {
        let link = rig.greeted_by(Hello { feature_level: OLD, ..Hello::plain_probe() });
        rig.hear(link, &Frame::Hello(Hello { feature_level: OLD, ..client(None) }));
        assert!(matches!(rig.sent(link)[..], [Frame::Pong(_), Frame::Refusal(_)]));
    }
    let is_warning = |output: &&Output| matches!(output, Output::Notice(Notice::TooOld(_)));
    assert_eq!(rig.outputs.iter().filter(is_warning).count(), 1);
    assert!(!rig.engine.status(rig.now).notice.contains("0.1.4"));
}

#[test]
fn i5_a_members_status_names_an_old_member_but_not_an_old_newcomer() {
    for (hello, is_named) in [(peer(2), true), (Hello { cluster: None, server: None, ..peer(4) }, false)] {
        let mut rig = SingleServer::member(3);
        rig.greeted_by(Hello { feature_level: OLD, ..hello });
        assert_eq!(rig.engine.status(rig.now).notice.contains("0.1.4"), is_named);
    }
}

#[test]
fn i5_an_old_server_still_learns_that_it_is_a_clone_or_in_another_cluster() {
    let foreign = Hello { cluster: Some(ClusterId(888)), ..peer(2) };
    let clone = Hello { boot_nonce: peer(2).boot_nonce, cluster: None, server: None, ..peer(1) };
    for (hello, reason) in [(foreign, "belongs to cluster"), (clone, "this data directory's identity")] {
        let mut rig = SingleServer::member(3);
        let link = rig.greeted_by(Hello { feature_level: OLD, ..hello });
        let sent = rig.sent(link);
        assert!(matches!(&sent[..], [Frame::Refusal(it)] if it.detail.contains(reason)), "{sent:?}");
    }
}

#[test]
fn i5_a_server_among_old_ones_is_not_ready_and_says_why_until_they_are_upgraded() {
    let mut world = World::formed(3);
    (1..3).for_each(|server| restart(&mut world, server, Some(OLD)));
    world.run(LONG);
    let status = world.status(0);
    assert!(!status.passes_probe() && names_versions(&status.notice), "{status:?}");
    let is_warning = |notice: &&Notice| matches!(notice, Notice::TooOld(text) if names_versions(text));
    assert_eq!(world.servers[0].notices.iter().filter(is_warning).count(), 2);

    (1..3).for_each(|server| restart(&mut world, server, Some(OLDEST_LEVEL)));
    world.until_ready();
    world.run(LONG);
    assert_eq!(world.status(0).notice, "");
}

/// The settings of clusters without and with a name.
const NAMINGS: [fn(&mut Options); 2] = [|_| (), |options| options.cluster_name = Some("shop".into())];

/// Returns a cluster whose first server is old, and whose other two servers are down.
fn old_member(naming: fn(&mut Options), level: u32) -> World {
    let mut world = World::new(3);
    world.options = naming;
    world.start_all();
    world.until_ready();
    (1..3).for_each(|server| world.crash(server));
    restart(&mut world, 0, Some(level));
    world
}

fn has_new_cluster(world: &World) -> bool {
    world.running().into_iter().any(|server| server > 0 && world.status(server).cluster.is_some())
}

#[test]
fn u1_empty_servers_that_an_old_member_dials_form_no_cluster() {
    // An old member's call counts permanently only if it can show that it has the same cluster name.
    for (naming, level, expires) in [(0, 1, true), (0, OLD, true), (1, 1, true), (1, OLD, false)] {
        let mut world = old_member(NAMINGS[naming], level);
        let seeds = [1, 3, 4];
        world.wipe(1);
        world.servers[1].list.clear();
        world.servers[1].join = seeds.map(address).into();
        world.servers[1].autopilot = Some(crate::support::seeds::settings());
        world.start(1);
        world.run(Duration::from_secs(1));
        for _ in 0..2 {
            let server = world.instance(&seeds);
            world.start(server);
        }
        world.run(LONG);
        assert!(!has_new_cluster(&world), "{}", world.describe());
        assert!(world.status(1).notice.contains("is too old"), "{}", world.describe());

        world.crash(0);
        world.run(LONG);
        assert_eq!(has_new_cluster(&world), expires, "{naming}, {level}: {}", world.describe());
    }
}

#[test]
fn u1_empty_servers_with_an_old_seed_form_no_cluster_and_join_after_its_upgrade() {
    // Versions before 0.1.4 have no cluster name.
    for (naming, level) in [(NAMINGS[0], OLD), (NAMINGS[1], OLD), (NAMINGS[1], 1)] {
        let mut world = old_member(naming, level);
        for _ in 0..3 {
            let server = world.instance(&[0, 3, 4, 5]);
            world.start(server);
        }
        world.run(LONG);
        assert!(!has_new_cluster(&world), "{}", world.describe());
        assert!(level != OLD || names_versions(&world.status(3).notice), "{}", world.describe());

        // A server that isn't ready can disappear from the DNS name of the seeds.
        (3..6).for_each(|server| world.step(server, Input::Seeds([3, 4, 5].map(address).into())));
        world.run(LONG);
        assert!(!has_new_cluster(&world), "{}", world.describe());
        assert!(world.status(3).notice.contains("Upgrade that cluster"), "{}", world.describe());

        (0..3).for_each(|server| restart(&mut world, server, Some(OLDEST_LEVEL)));
        (3..6).for_each(|server| world.step(server, Input::Seeds([0, 3, 4, 5].map(address).into())));
        let cluster = world.status(0).cluster;
        world.until("the joins", |world| (3..6).all(|server| world.status(server).cluster == cluster));
    }
}
