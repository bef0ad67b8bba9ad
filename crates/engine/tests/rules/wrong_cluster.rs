//! Tests a server that starts with existing data, but whose server list contains servers that aren't in its
//! stored configuration (I2).

use std::time::Duration;

use atomix_engine::{Engine, Input, Output, StopReason};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, Refusal, RefusalReason};
use atomix_protocol::{Address, ClusterId, LinkId, MemberKind, ServerId};

use crate::identity::heartbeat;
use crate::support::single_server::{SingleServer, address, on_disk, peer};
use crate::support::world::World;

/// The answer of a server of another cluster.
pub(crate) fn foreign() -> Frame {
    Frame::Refusal(Refusal { reason: RefusalReason::ForeignCluster, detail: "no".into() })
}

pub(crate) fn list(servers: &[u64]) -> Vec<Address> {
    servers.iter().copied().map(address).collect()
}

pub(crate) fn is_misplaced(rig: &SingleServer) -> bool {
    let stop = |output: &Output| matches!(output, Output::Stop(StopReason::ForeignCluster(_)));
    rig.outputs.iter().any(stop)
}

/// Makes every write durable at once, as on the fastest disk. Returns whether the server leads.
pub(crate) fn leads(rig: &mut SingleServer) -> bool {
    rig.step(Input::Tick);
    rig.write();
    rig.engine.raft().is_some_and(atomix_raft::Raft::is_established)
}

/// Makes the last dial to that address fail.
pub(crate) fn unreachable(rig: &mut SingleServer, server: u64) {
    let dial = |output: &Output| match output {
        Output::Dial(link, to) if *to == address(server) => Some(*link),
        _ => None,
    };
    let link: LinkId = rig.outputs.iter().rev().find_map(dial).expect("it dials");
    rig.step(Input::Closed(link));
}

/// The others may answer late within their time, and this server's disk may be fast.
#[test]
fn i2_the_only_member_of_another_cluster_never_leads_among_strangers() {
    for millis in [0, 1, 299, 601, 1_999] {
        let mut rig = SingleServer::listed(1, list(&[7, 8, 9]));
        for server in [7, 8, 9] {
            assert!(!is_misplaced(&rig));
            rig.wait(Duration::from_millis(millis / 3));
            assert!(!leads(&mut rig), "after {millis} ms");
            let link = rig.dialed(&address(server));
            rig.hear(link, &foreign());
        }
        assert!(is_misplaced(&rig) && !leads(&mut rig), "after {millis} ms");
    }
}

#[test]
fn i2_the_only_member_of_another_cluster_stops_when_strangers_answer_late() {
    let mut rig = SingleServer::listed(1, list(&[8, 9]));
    rig.wait(Duration::from_secs(3));
    assert!(leads(&mut rig), "no answer came in time");
    for server in [8, 9] {
        assert!(!is_misplaced(&rig), "one stranger proves nothing");
        let link = rig.dialed(&address(server));
        rig.hear(link, &foreign());
    }
    assert!(is_misplaced(&rig));
}

#[test]
fn i2_the_only_member_leads_at_once_when_the_others_are_down_or_its_own() {
    let mut rig = SingleServer::listed(1, list(&[1, 8, 9]));
    unreachable(&mut rig, 8);
    assert!(!leads(&mut rig));
    unreachable(&mut rig, 9);
    assert!(leads(&mut rig), "both are down");

    let mut rig = SingleServer::listed(1, list(&[1, 8, 9]));
    let empty = rig.dialed(&address(8));
    rig.hear(empty, &Frame::Hello(Hello { cluster: None, server: None, ..peer(8) }));
    let newer = rig.dialed(&address(9));
    rig.hear(newer, &Frame::Hello(peer(9)));
    assert!(leads(&mut rig), "one is empty, and one is a member that is not known yet");

    for own in [&[1][..], &[]] {
        let mut rig = SingleServer::listed(1, list(own));
        assert!(leads(&mut rig), "its list names no others");
    }
}

/// It has led with a learner since its start. Then the servers that were down come up as another cluster.
#[test]
fn i2_a_leader_with_a_learner_goes_on_when_strangers_come_up() {
    let mut disk = on_disk(2);
    if let Some(configuration) = &mut disk.configuration {
        configuration.members[1].kind = MemberKind::Learner;
    }
    let mut rig = SingleServer::recovered(disk, list(&[1, 8, 9]));
    [8, 9].into_iter().for_each(|server| unreachable(&mut rig, server));
    rig.wait(Duration::from_secs(1));
    assert!(leads(&mut rig));
    let learner = rig.dialed(&address(2));
    rig.hear(learner, &Frame::Hello(peer(2)));
    for server in [8, 9] {
        let link = rig.dialed(&address(server));
        rig.hear(link, &foreign());
    }
    assert!(!is_misplaced(&rig));
}

#[test]
fn i2_one_stranger_of_two_stops_no_only_member() {
    let mut rig = SingleServer::listed(1, list(&[1, 8, 9]));
    let link = rig.dialed(&address(8));
    rig.hear(link, &foreign());
    unreachable(&mut rig, 9);
    assert!(leads(&mut rig) && !is_misplaced(&rig));
}

/// Its cluster was formed at addresses that belong to another one by now, and the list still names them.
#[test]
fn i2_a_member_with_an_old_list_goes_on_when_its_cluster_is_there() {
    let mut rig = SingleServer::listed(3, list(&[7, 8, 9]));
    let strangers = |rig: &mut SingleServer| {
        for server in [7, 8, 9] {
            let link = rig.dialed(&address(server));
            rig.hear(link, &foreign());
        }
    };
    strangers(&mut rig);
    assert!(!is_misplaced(&rig), "the members had no time to say that they are there");
    rig.wait(Duration::from_secs(1));
    let link = rig.greeted_by(peer(2));
    rig.hear(link, &Frame::Peer(heartbeat(5)));
    assert_eq!(rig.engine.status(rig.now).leader, Some(ServerId(2)));
    // The strangers answer again and again, also while there is no leader for a moment.
    rig.step(Input::Closed(link));
    rig.wait(Duration::from_secs(5));
    assert_eq!(rig.engine.status(rig.now).leader, None);
    strangers(&mut rig);
    rig.wait(Duration::from_secs(5));
    assert!(!is_misplaced(&rig));

    let mut rig = SingleServer::recovered(on_disk(3), list(&[7, 8, 9]));
    strangers(&mut rig);
    rig.wait(Duration::from_secs(3));
    assert!(is_misplaced(&rig), "none of its own was there");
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
