//! Tests how a restored server starts when its server list also contains other servers (I2).

use std::time::Duration;

use atomix_engine::{Input, Notice, Output, Recovered};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, RefusalReason};
use atomix_protocol::{Address, ClusterId, ClusterTime, Entry, EntryId, EntryKind, Index, LinkId, Term};

use crate::support::single_server::{SingleServer, address, on_disk, peer};
use crate::wrong_cluster::{self, foreign, is_misplaced, list, unreachable};

/// The directory after a restore: its only member has no address, and the log ends at the configuration.
fn restored() -> Recovered {
    let mut disk = on_disk(1);
    disk.configuration.as_mut().expect("a configuration").members[0].peer_address = Address::new("");
    disk
}

/// The same directory after its server has led.
fn served() -> Recovered {
    let id = EntryId::new(Term(1), Index(1));
    let no_op = Entry { id, time: ClusterTime::ZERO, kind: EntryKind::NoOp, payload: Default::default() };
    Recovered { entries: vec![no_op], ..restored() }
}

/// Returns whether the server leads within several election timeouts.
fn leads(rig: &mut SingleServer) -> bool {
    (0..30).any(|_| {
        rig.wait(Duration::from_millis(100));
        wrong_cluster::leads(rig)
    })
}

fn answers_empty(rig: &mut SingleServer, server: u64) -> LinkId {
    let link = rig.dialed(&address(server));
    rig.hear(link, &Frame::Hello(Hello { cluster: None, server: None, ..peer(server) }));
    link
}

#[test]
fn i2_a_restored_server_does_not_lead_while_a_listed_one_is_missing() {
    for servers in [&[1, 2][..], &[3, 1, 2], &[1, 2, 3, 4, 5]] {
        let mut rig = SingleServer::recovered(restored(), list(servers));
        unreachable(&mut rig, 2);
        rig.wait(Duration::from_hours(5));
        assert!(!leads(&mut rig), "{servers:?}");
        servers.iter().filter(|server| **server > 2).for_each(|server| _ = answers_empty(&mut rig, *server));
        assert!(!wrong_cluster::leads(&mut rig), "{servers:?}");
        let waits = |output: &&Output| matches!(output, Output::Notice(Notice::RestoredWaits(_)));
        assert_eq!(rig.outputs.iter().filter(waits).count(), 1);
        answers_empty(&mut rig, 2);
        assert!(leads(&mut rig), "{servers:?}");
    }
}

/// The operator may have restored on that machine since.
#[test]
fn i2_an_empty_server_that_has_gone_does_not_count() {
    let mut rig = SingleServer::recovered(restored(), list(&[1, 2, 3]));
    let link = answers_empty(&mut rig, 2);
    rig.step(Input::Closed(link));
    answers_empty(&mut rig, 3);
    assert!(!leads(&mut rig));
}

#[test]
fn i2_a_restored_server_stops_beside_one_listed_server_of_another_cluster() {
    for (disk, has_served) in [(restored(), false), (served(), true)] {
        let mut rig = SingleServer::recovered(disk, list(&[1, 2, 3, 4, 5]));
        rig.wait(Duration::from_secs(3));
        assert_eq!(leads(&mut rig), has_served);
        let link = rig.dialed(&address(4));
        rig.hear(link, &foreign());
        assert!(is_misplaced(&rig));
    }
}

#[test]
fn i2_two_restored_servers_that_wait_stop_neither() {
    let mut waiting = SingleServer::recovered(restored(), list(&[1, 2]));
    let link = waiting.greeted_by(Hello { cluster: Some(ClusterId(8)), ..peer(2) });
    let answer = waiting.sent(link).remove(0);
    assert!(matches!(&answer, Frame::Refusal(refusal) if refusal.reason == RefusalReason::NotAMember));
    for (disk, has_served) in [(restored(), false), (served(), true)] {
        let mut rig = SingleServer::recovered(disk, list(&[1, 2]));
        let link = rig.dialed(&address(2));
        rig.hear(link, &answer);
        rig.wait(Duration::from_secs(10));
        assert_eq!((leads(&mut rig), is_misplaced(&rig)), (has_served, false));
    }
}

/// The listed servers may be the healthy original cluster, whether they respond or not.
#[test]
fn i2_a_restored_server_warns_against_emptying_the_others_before_it_suggests_that() {
    let check = |message: &str| {
        let (before, _) = message.split_once("empty").expect("advice");
        assert!(
            before.ends_with("Don't ") && message.contains("start this server with an empty"),
            "{message}"
        );
    };
    for seeds in [None, Some(crate::support::seeds::settings())] {
        let mut rig =
            SingleServer::with(restored(), list(&[1, 2]), |options| options.autopilot.clone_from(&seeds));
        let link = rig.dialed(&address(2));
        let notice = rig.engine.status(rig.now).notice;
        check(notice.split_once("missing").expect("a wait").1);
        rig.hear(link, &foreign());
        let stop = rig.outputs.iter().find_map(|output| match output {
            Output::Stop(reason) => Some(reason.to_string()),
            _ => None,
        });
        check(&stop.expect("a stop"));
    }
}

#[test]
fn i2_a_restored_server_that_lists_only_itself_leads_at_once() {
    assert!(wrong_cluster::leads(&mut SingleServer::recovered(restored(), list(&[1]))));
}

#[test]
fn i2_one_empty_server_behind_a_shared_address_does_not_count_for_all() {
    let mut rig =
        SingleServer::with(restored(), list(&[1, 9]), |options| options.shared_addresses = list(&[9]));
    answers_empty(&mut rig, 9);
    assert!(!leads(&mut rig));
}

#[test]
fn i2_one_foreign_server_behind_a_shared_address_stops_no_member() {
    for (shared, stops) in [(list(&[]), true), (list(&[9]), false)] {
        let mut rig =
            SingleServer::with(on_disk(3), list(&[1, 9]), |options| options.shared_addresses = shared);
        let link = rig.dialed(&address(9));
        rig.hear(link, &foreign());
        rig.wait(Duration::from_secs(3));
        assert_eq!(is_misplaced(&rig), stops);
    }
}

/// Each instance may have restored the backup, and the name of the seeds may not have the others yet.
#[test]
fn u1_a_restored_server_with_seeds_waits_for_as_many_servers_as_voters() {
    let mut rig = SingleServer::with(restored(), Vec::new(), |options| {
        options.join = list(&[1]);
        options.autopilot = Some(crate::support::seeds::settings());
    });
    assert!(!leads(&mut rig));
    for server in [2, 3] {
        assert!(!wrong_cluster::leads(&mut rig));
        assert!(rig.engine.status(rig.now).notice.contains(&format!("missing: {} more", 4 - server)));
        rig.step(Input::Seeds(list(&[1, 2, 3][..server])));
        answers_empty(&mut rig, server as u64);
    }
    assert!(leads(&mut rig));
}
