//! A server with a directory in use, whose list names servers that its configuration does not (I2).

use std::time::Duration;

use atomix_engine::{Engine, Input, Output, StopReason};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, Refusal, RefusalReason};
use atomix_protocol::{Address, ClusterId, LinkId, MemberKind, ServerId};

use crate::identity::heartbeat;
use crate::solo::{Solo, address, on_disk, peer};
use crate::world::World;

/// The answer of a server of another cluster.
pub(crate) fn foreign() -> Frame {
    Frame::Refusal(Refusal { reason: RefusalReason::ForeignCluster, detail: "no".into() })
}

pub(crate) fn list(servers: &[u64]) -> Vec<Address> {
    servers.iter().copied().map(address).collect()
}

pub(crate) fn is_misplaced(solo: &Solo) -> bool {
    let stop = |output: &Output| matches!(output, Output::Stop(StopReason::ForeignCluster(_)));
    solo.outputs.iter().any(stop)
}

/// Makes every write durable at once, as on the fastest disk. Returns whether the server leads.
pub(crate) fn leads(solo: &mut Solo) -> bool {
    solo.step(Input::Tick);
    solo.write();
    solo.engine.raft().is_some_and(atomix_raft::Raft::is_established)
}

/// Makes the last dial to that address fail.
pub(crate) fn unreachable(solo: &mut Solo, server: u64) {
    let dial = |output: &Output| match output {
        Output::Dial(link, to) if *to == address(server) => Some(*link),
        _ => None,
    };
    let link: LinkId = solo.outputs.iter().rev().find_map(dial).expect("it dials");
    solo.step(Input::Closed(link));
}

/// The others may answer late within their time, and this server's disk may be fast.
#[test]
fn i2_the_only_member_of_another_cluster_never_leads_among_strangers() {
    for millis in [0, 1, 299, 601, 1_999] {
        let mut solo = Solo::listed(1, list(&[7, 8, 9]));
        for server in [7, 8, 9] {
            assert!(!is_misplaced(&solo));
            solo.wait(Duration::from_millis(millis / 3));
            assert!(!leads(&mut solo), "after {millis} ms");
            let link = solo.dialed(&address(server));
            solo.hear(link, &foreign());
        }
        assert!(is_misplaced(&solo) && !leads(&mut solo), "after {millis} ms");
    }
}

#[test]
fn i2_the_only_member_of_another_cluster_stops_when_strangers_answer_late() {
    let mut solo = Solo::listed(1, list(&[8, 9]));
    solo.wait(Duration::from_secs(3));
    assert!(leads(&mut solo), "no answer came in time");
    for server in [8, 9] {
        assert!(!is_misplaced(&solo), "one stranger proves nothing");
        let link = solo.dialed(&address(server));
        solo.hear(link, &foreign());
    }
    assert!(is_misplaced(&solo));
}

#[test]
fn i2_the_only_member_leads_at_once_when_the_others_are_down_or_its_own() {
    let mut solo = Solo::listed(1, list(&[1, 8, 9]));
    unreachable(&mut solo, 8);
    assert!(!leads(&mut solo));
    unreachable(&mut solo, 9);
    assert!(leads(&mut solo), "both are down");

    let mut solo = Solo::listed(1, list(&[1, 8, 9]));
    let empty = solo.dialed(&address(8));
    solo.hear(empty, &Frame::Hello(Hello { cluster: None, server: None, ..peer(8) }));
    let newer = solo.dialed(&address(9));
    solo.hear(newer, &Frame::Hello(peer(9)));
    assert!(leads(&mut solo), "one is empty, and one is a member that is not known yet");

    for own in [&[1][..], &[]] {
        let mut solo = Solo::listed(1, list(own));
        assert!(leads(&mut solo), "its list names no others");
    }
}

/// It has led with a learner since its start. Then the servers that were down come up as another cluster.
#[test]
fn i2_a_leader_with_a_learner_goes_on_when_strangers_come_up() {
    let mut disk = on_disk(2);
    if let Some(configuration) = &mut disk.configuration {
        configuration.members[1].kind = MemberKind::Learner;
    }
    let mut solo = Solo::recovered(disk, list(&[1, 8, 9]));
    [8, 9].into_iter().for_each(|server| unreachable(&mut solo, server));
    solo.wait(Duration::from_secs(1));
    assert!(leads(&mut solo));
    let learner = solo.dialed(&address(2));
    solo.hear(learner, &Frame::Hello(peer(2)));
    for server in [8, 9] {
        let link = solo.dialed(&address(server));
        solo.hear(link, &foreign());
    }
    assert!(!is_misplaced(&solo));
}

#[test]
fn i2_one_stranger_of_two_stops_no_only_member() {
    let mut solo = Solo::listed(1, list(&[1, 8, 9]));
    let link = solo.dialed(&address(8));
    solo.hear(link, &foreign());
    unreachable(&mut solo, 9);
    assert!(leads(&mut solo) && !is_misplaced(&solo));
}

/// Its cluster was formed at addresses that belong to another one by now, and the list still names them.
#[test]
fn i2_a_member_with_an_old_list_goes_on_when_its_cluster_is_there() {
    let mut solo = Solo::listed(3, list(&[7, 8, 9]));
    let strangers = |solo: &mut Solo| {
        for server in [7, 8, 9] {
            let link = solo.dialed(&address(server));
            solo.hear(link, &foreign());
        }
    };
    strangers(&mut solo);
    assert!(!is_misplaced(&solo), "the members had no time to say that they are there");
    solo.wait(Duration::from_secs(1));
    let link = solo.greeted_by(peer(2));
    solo.hear(link, &Frame::Peer(heartbeat(5)));
    assert_eq!(solo.engine.status(solo.now).leader, Some(ServerId(2)));
    // The strangers answer again and again, also while there is no leader for a moment.
    solo.step(Input::Closed(link));
    solo.wait(Duration::from_secs(5));
    assert_eq!(solo.engine.status(solo.now).leader, None);
    strangers(&mut solo);
    solo.wait(Duration::from_secs(5));
    assert!(!is_misplaced(&solo));

    let mut solo = Solo::recovered(on_disk(3), list(&[7, 8, 9]));
    strangers(&mut solo);
    solo.wait(Duration::from_secs(3));
    assert!(is_misplaced(&solo), "none of its own was there");
}

/// The directory of a one-server cluster comes up in the place of a server of three, where that server's
/// clients connect.
#[test]
fn i2_clients_are_never_served_from_the_directory_of_another_cluster() {
    let mut other = World::new(1).seeded(1);
    other.start_all();
    other.until("a leader", |world| world.leader().is_some());
    let mut world = World::formed(3);
    let client = world.client(None);
    assert_eq!(world.write(client, "a"), "1");
    world.crash(2);
    world.servers[2].disk = other.servers[0].disk.clone();
    assert_ne!(world.servers[2].disk.configuration.as_ref().map(|c| c.cluster), Some(ClusterId(0)));
    world.start(2);
    while world.servers[2].stopped.is_none() {
        let led = world.servers[2]
            .engine
            .as_ref()
            .and_then(Engine::raft)
            .is_some_and(|raft| raft.leader().is_some());
        assert!(!led, "it elected itself");
        world.run(Duration::from_micros(100));
    }
    assert!(matches!(world.servers[2].stopped, Some(StopReason::ForeignCluster(_))));
    assert_eq!(world.write(client, "b"), "2");
}
