//! Servers that were restored, and whose lists name other servers (I2).

use std::time::Duration;

use atomix_engine::{Input, Notice, Output, Recovered};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, RefusalReason};
use atomix_protocol::{Address, ClusterId, ClusterTime, Entry, EntryId, EntryKind, Index, LinkId, Term};

use crate::place::{self, foreign, is_misplaced, list, unreachable};
use crate::solo::{Solo, address, on_disk, peer};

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
fn leads(solo: &mut Solo) -> bool {
    (0..30).any(|_| {
        solo.wait(Duration::from_millis(100));
        place::leads(solo)
    })
}

fn answers_empty(solo: &mut Solo, server: u64) -> LinkId {
    let link = solo.dialed(&address(server));
    solo.hear(link, &Frame::Hello(Hello { cluster: None, server: None, ..peer(server) }));
    link
}

#[test]
fn i2_a_restored_server_does_not_lead_while_a_listed_one_is_missing() {
    for servers in [&[1, 2][..], &[3, 1, 2], &[1, 2, 3, 4, 5]] {
        let mut solo = Solo::recovered(restored(), list(servers));
        unreachable(&mut solo, 2);
        solo.wait(Duration::from_hours(5));
        assert!(!leads(&mut solo), "{servers:?}");
        servers.iter().filter(|server| **server > 2).for_each(|server| _ = answers_empty(&mut solo, *server));
        assert!(!place::leads(&mut solo), "{servers:?}");
        let waits = |output: &&Output| matches!(output, Output::Notice(Notice::RestoredWaits(_)));
        assert_eq!(solo.outputs.iter().filter(waits).count(), 1);
        answers_empty(&mut solo, 2);
        assert!(leads(&mut solo), "{servers:?}");
    }
}

/// The operator may have restored on that machine since.
#[test]
fn i2_an_empty_server_that_has_gone_does_not_count() {
    let mut solo = Solo::recovered(restored(), list(&[1, 2, 3]));
    let link = answers_empty(&mut solo, 2);
    solo.step(Input::Closed(link));
    answers_empty(&mut solo, 3);
    assert!(!leads(&mut solo));
}

#[test]
fn i2_a_restored_server_stops_beside_one_listed_server_of_another_cluster() {
    for (disk, has_served) in [(restored(), false), (served(), true)] {
        let mut solo = Solo::recovered(disk, list(&[1, 2, 3, 4, 5]));
        solo.wait(Duration::from_secs(3));
        assert_eq!(leads(&mut solo), has_served);
        let link = solo.dialed(&address(4));
        solo.hear(link, &foreign());
        assert!(is_misplaced(&solo));
    }
}

#[test]
fn i2_two_restored_servers_that_wait_stop_neither() {
    let mut waiting = Solo::recovered(restored(), list(&[1, 2]));
    let link = waiting.greeted_by(Hello { cluster: Some(ClusterId(8)), ..peer(2) });
    let answer = waiting.sent(link).remove(0);
    assert!(matches!(&answer, Frame::Refusal(refusal) if refusal.reason == RefusalReason::NotAMember));
    for (disk, has_served) in [(restored(), false), (served(), true)] {
        let mut solo = Solo::recovered(disk, list(&[1, 2]));
        let link = solo.dialed(&address(2));
        solo.hear(link, &answer);
        solo.wait(Duration::from_secs(10));
        assert_eq!((leads(&mut solo), is_misplaced(&solo)), (has_served, false));
    }
}

#[test]
fn i2_a_restored_server_that_lists_only_itself_leads_at_once() {
    assert!(place::leads(&mut Solo::recovered(restored(), list(&[1]))));
}

#[test]
fn i2_one_empty_server_behind_a_shared_address_does_not_count_for_all() {
    let mut solo = Solo::with(restored(), list(&[1, 9]), |options| options.shared_addresses = list(&[9]));
    answers_empty(&mut solo, 9);
    assert!(!leads(&mut solo));
}

#[test]
fn i2_one_foreign_server_behind_a_shared_address_stops_no_member() {
    for (shared, stops) in [(list(&[]), true), (list(&[9]), false)] {
        let mut solo = Solo::with(on_disk(3), list(&[1, 9]), |options| options.shared_addresses = shared);
        let link = solo.dialed(&address(9));
        solo.hear(link, &foreign());
        solo.wait(Duration::from_secs(3));
        assert_eq!(is_misplaced(&solo), stops);
    }
}
