//! Tests which processes the connection handshake accepts and rejects (I5).

use std::time::Duration;

use atomix_engine::{Input, Output, StopReason};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, Refusal, RefusalReason, Role};
use atomix_protocol::{BootNonce, ClusterId, GroupId, Incarnation, LinkId, ServerId};

use crate::support::single_server::{CLUSTER, SingleServer, address, client, incarnation, leader, peer};
use crate::support::world::World;

/// The default of `max-connections`.
const MAX_CONNECTIONS: usize = 32_768;

/// The answer of a member of three to a first frame.
#[track_caller]
fn check(hello: Hello, expected: Result<Role, RefusalReason>) {
    let mut rig = SingleServer::member(3);
    let link = rig.greeted_by(hello.clone());
    match (expected, &rig.sent(link)[..]) {
        // After the handshake a client receives the addresses of the servers.
        (Ok(role), [Frame::Hello(answer)] | [Frame::Hello(answer), Frame::Response(_)]) => {
            assert_eq!(answer.role, role);
            assert_eq!((answer.cluster, answer.server), (Some(CLUSTER), Some(ServerId(1))));
            assert_eq!((answer.incarnation, answer.boot_nonce), (incarnation(1), BootNonce(1)));
            assert!(!rig.is_closed(link));
        }
        (Err(reason), [Frame::Refusal(refusal)]) => {
            assert_eq!(refusal.reason, reason, "{hello:?}");
            assert!(!refusal.detail.is_empty());
            assert!(rig.is_closed(link));
            assert_eq!(rig.engine.status(rig.now).counters.frames_refused, 1);
        }
        (expected, sent) => panic!("{hello:?}: {sent:?} instead of {expected:?}"),
    }
}

// Threat: A handshake comes from another cluster, or is replayed.
#[test]
fn i5_every_first_frame_is_judged() {
    check(peer(2), Ok(Role::Peer));
    check(client(None), Ok(Role::Server));
    check(client(Some(CLUSTER)), Ok(Role::Server));
    check(Hello { versions: (0, u16::MAX), ..peer(2) }, Ok(Role::Peer));
    check(Hello { cluster: None, server: None, ..peer(2) }, Ok(Role::Peer));
    check(Hello { cluster: None, server: None, ..peer(9) }, Ok(Role::Peer));

    check(Hello { magic: 1, ..peer(2) }, Err(RefusalReason::Version));
    check(Hello { versions: (2, 9), ..peer(2) }, Err(RefusalReason::Version));
    check(Hello { versions: (0, 0), ..peer(2) }, Err(RefusalReason::Version));
    check(Hello { versions: (9, 0), ..client(None) }, Err(RefusalReason::Version));
    check(Hello { group: GroupId(1), ..peer(2) }, Err(RefusalReason::UnknownGroup));
    check(Hello { role: Role::Server, ..peer(2) }, Err(RefusalReason::WrongRole));
    check(Hello { cluster: Some(ClusterId(8)), ..peer(2) }, Err(RefusalReason::ForeignCluster));
    check(client(Some(ClusterId(8))), Err(RefusalReason::ForeignCluster));
    check(Hello { incarnation: incarnation(9), ..peer(2) }, Err(RefusalReason::NotAMember));
    check(Hello { server: Some(ServerId(4)), ..peer(2) }, Err(RefusalReason::NotAMember));
    check(Hello { server: None, ..peer(2) }, Err(RefusalReason::NotAMember));
    check(Hello { boot_nonce: BootNonce(1), ..peer(1) }, Err(RefusalReason::WrongRole));
}

/// The copy of a directory must not end the original, even if the original meets it before any other member.
#[test]
fn i5_only_a_server_that_takes_part_in_the_cluster_has_a_duplicate_stopped() {
    let copies = [
        Hello { boot_nonce: BootNonce(2), ..peer(1) },
        Hello { cluster: None, server: None, incarnation: incarnation(1), ..peer(2) },
    ];
    for copy in copies {
        check(copy.clone(), Err(RefusalReason::WrongRole));
        let (mut leader, ..) = leader();
        let link = leader.greeted_by(copy);
        let sent = leader.sent(link);
        assert!(
            matches!(&sent[..], [Frame::Refusal(r)] if r.reason == RefusalReason::DuplicateIdentity),
            "{sent:?}"
        );
    }
}

#[test]
fn i5_the_dialling_server_sends_its_handshake_first() {
    let mut rig = SingleServer::member(3);
    let accepted = rig.accept();
    assert_eq!(rig.sent(accepted), []);
    let dialed = rig.dialed(&address(2));
    let [Frame::Hello(hello)] = &rig.sent(dialed)[..] else { panic!("{:?}", rig.sent(dialed)) };
    assert_eq!((hello.role, hello.server), (Role::Peer, Some(ServerId(1))));
}

#[test]
fn i5_a_dialled_server_must_be_the_one_meant() {
    let wrong = [
        Hello { role: Role::Server, ..peer(2) },
        Hello { role: Role::Client, ..peer(2) },
        Hello { cluster: Some(ClusterId(8)), ..peer(2) },
    ];
    for hello in wrong {
        let mut rig = SingleServer::member(3);
        let link = rig.dialed(&address(2));
        rig.hear(link, &Frame::Hello(hello.clone()));
        assert!(rig.is_closed(link), "{hello:?}");
    }
    let mut rig = SingleServer::member(3);
    for (server, refused) in [(3, false), (2, true)] {
        // Server 3 is connected already, so it need not have moved to the address of server 2.
        let link = rig.dialed(&address(server));
        rig.hear(link, &Frame::Hello(peer(3)));
        assert_eq!(rig.is_closed(link), refused);
    }
    let mut rig = SingleServer::member(3);
    let link = rig.dialed(&address(2));
    rig.hear(link, &Frame::Hello(peer(2)));
    assert!(!rig.is_closed(link));
}

// Threat: A handshake comes from another cluster, or is replayed.
#[test]
fn i5_nothing_else_is_parsed_before_the_handshake() {
    let valid = Frame::Ping(1).encode(GroupId::DEFAULT);
    let mut other_group = Frame::Hello(peer(2)).encode(GroupId::DEFAULT).to_vec();
    other_group[1] = 9;
    for bytes in [&valid[..], b"GET / HTTP/1.1\r\n\r\n", b"", &[1; 3], &[40; 400]] {
        let mut rig = SingleServer::member(3);
        let link = rig.accept();
        rig.hear_bytes(link, bytes);
        assert!(rig.is_closed(link));
        assert_eq!(rig.sent(link), []);
    }
    let mut rig = SingleServer::member(3);
    let link = rig.accept();
    rig.hear_bytes(link, &other_group);
    assert!(matches!(&rig.sent(link)[..], [Frame::Refusal(r)] if r.reason == RefusalReason::UnknownGroup));
}

// Threat: A client sends or reads slowly.
#[test]
fn i5_a_link_without_a_handshake_closes_in_time() {
    let mut rig = SingleServer::member(3);
    let accepted = rig.accept();
    let dialed = rig.dialed(&address(2));
    rig.wait(Duration::from_millis(4_900));
    assert!(!rig.is_closed(accepted) && !rig.is_closed(dialed));
    rig.wait(Duration::from_millis(200));
    assert!(rig.is_closed(accepted) && rig.is_closed(dialed));
}

#[test]
fn i5_too_many_links_are_refused_as_busy() {
    let mut rig = SingleServer::member(1);
    for _ in 0..MAX_CONNECTIONS {
        rig.accept();
    }
    rig.outputs.clear();
    let link = rig.accept();
    assert!(matches!(&rig.sent(link)[..], [Frame::Refusal(r)] if r.reason == RefusalReason::Busy));
    assert!(rig.is_closed(link));
}

#[test]
fn i5_clients_leave_room_for_servers() {
    let mut rig = SingleServer::member(3);
    let refused = |rig: &SingleServer, link| matches!(rig.sent(link).last(), Some(Frame::Refusal(_)));
    let last = (0..MAX_CONNECTIONS).map(|_| rig.greeted_by(client(None))).last().expect("many");
    assert!(refused(&rig, last) && rig.is_closed(last));
    let server = rig.greeted_by(peer(2));
    assert!(matches!(rig.sent(server)[..], [Frame::Hello(_)]) && !rig.is_closed(server));
}

fn again(server: u64) -> Hello {
    Hello { boot_nonce: BootNonce(server * 10 + 1), ..peer(server) }
}

fn probe_on(rig: &SingleServer, link: LinkId) -> u64 {
    let pings = rig.sent(link).into_iter().filter_map(|frame| match frame {
        Frame::Ping(token) => Some(token),
        _ => None,
    });
    pings.last().expect("a probe")
}

#[test]
fn i5_the_later_of_two_live_processes_is_refused() {
    let mut rig = SingleServer::member(3);
    let older = rig.greeted_by(peer(2));
    let newer = rig.greeted_by(again(2));
    assert_eq!(rig.sent(newer), [], "nothing is said before it is known which one stays");
    let probe = probe_on(&rig, older);
    rig.hear(older, &Frame::Pong(probe));
    assert!(
        matches!(&rig.sent(newer)[..], [Frame::Refusal(r)] if r.reason == RefusalReason::DuplicateIdentity)
    );
    assert!(rig.is_closed(newer) && !rig.is_closed(older));
    assert_eq!(rig.engine.stats().duplicate_refused, 1);
}

#[test]
fn i5_an_older_process_that_does_not_answer_goes() {
    let mut rig = SingleServer::member(3);
    let older = rig.greeted_by(peer(2));
    let newer = rig.greeted_by(again(2));
    rig.wait(Duration::from_millis(900));
    assert!(!rig.is_closed(older));
    rig.wait(Duration::from_millis(200));
    assert!(rig.is_closed(older) && !rig.is_closed(newer));
    assert!(matches!(&rig.sent(newer)[..], [Frame::Hello(_)]));
    // An answer that arrives now, for a closed link, changes nothing.
    let probe = probe_on(&rig, older);
    rig.hear(older, &Frame::Pong(probe));
    assert!(!rig.is_closed(newer));
}

#[test]
fn i5_an_older_process_whose_links_close_makes_room_at_once() {
    let mut rig = SingleServer::member(3);
    let older = rig.greeted_by(peer(2));
    let newer = rig.greeted_by(again(2));
    rig.step(Input::Closed(older));
    assert!(matches!(&rig.sent(newer)[..], [Frame::Hello(_)]));
}

#[test]
fn i5_a_stranger_can_not_answer_for_the_older_process() {
    let mut rig = SingleServer::member(3);
    let older = rig.greeted_by(peer(2));
    let newer = rig.greeted_by(again(2));
    let bystander = rig.greeted_by(peer(3));
    let client = rig.greeted_by(client(None));
    let probe = probe_on(&rig, older);
    for link in [bystander, client, newer] {
        rig.hear(link, &Frame::Pong(probe));
    }
    assert!(!rig.is_closed(newer));
    rig.wait(Duration::from_millis(1_100));
    assert!(rig.is_closed(older) && !rig.is_closed(newer));
}

#[test]
fn i5_a_later_process_that_is_dialled_is_refused_too() {
    let mut rig = SingleServer::member(3);
    let older = rig.greeted_by(peer(2));
    let newer = rig.dialed(&address(2));
    rig.hear(newer, &Frame::Hello(again(2)));
    let probe = probe_on(&rig, older);
    rig.hear(older, &Frame::Pong(probe));
    let sent = rig.sent(newer);
    assert!(
        matches!(&sent[..], [Frame::Hello(_), Frame::Refusal(r)] if r.reason == RefusalReason::DuplicateIdentity)
    );
    assert!(rig.is_closed(newer));
}

/// Two processes wait for a silent one. The first takes its place, and then the second waits for the first.
#[test]
fn i5_no_process_goes_that_was_not_asked_whether_it_lives() {
    for lives in [true, false] {
        let mut rig = SingleServer::member(3);
        let oldest = rig.greeted_by(peer(2));
        let older = rig.greeted_by(again(2));
        rig.wait(Duration::from_millis(500));
        let newest = rig.greeted_by(Hello { boot_nonce: BootNonce(77), ..peer(2) });
        rig.wait(Duration::from_millis(600));
        assert!(rig.is_closed(oldest) && !rig.is_closed(older) && !rig.is_closed(newest));
        let probe = probe_on(&rig, older);
        rig.wait(Duration::from_millis(500));
        assert!(!rig.is_closed(older) && !rig.is_closed(newest), "it has its second from then on");
        if lives {
            rig.hear(older, &Frame::Pong(probe));
        }
        rig.wait(Duration::from_millis(500));
        assert_eq!((rig.is_closed(older), rig.is_closed(newest)), (!lives, lives));
    }
}

#[test]
fn i5_a_process_that_dials_anew_replaces_its_own_link() {
    let mut rig = SingleServer::member(3);
    let older = rig.greeted_by(peer(2));
    let newer = rig.greeted_by(peer(2));
    assert!(rig.is_closed(older) && !rig.is_closed(newer));
    assert!(matches!(&rig.sent(newer)[..], [Frame::Hello(_)]));
}

fn refusal(reason: RefusalReason) -> Frame {
    Frame::Refusal(Refusal { reason, detail: "because".into() })
}

fn stopped(rig: &SingleServer) -> Option<&StopReason> {
    let reasons = rig.outputs.iter().map(|output| match output {
        Output::Stop(reason) => Some(reason),
        _ => None,
    });
    reasons.last().flatten()
}

#[test]
fn i5_a_server_refused_as_a_duplicate_stops() {
    let mut dialed = SingleServer::member(3);
    let link = dialed.dialed(&address(2));
    dialed.hear(link, &refusal(RefusalReason::DuplicateIdentity));
    assert!(matches!(stopped(&dialed), Some(StopReason::DuplicateIdentity(_))));
    dialed.wait(Duration::from_secs(1));
    assert!(stopped(&dialed).is_some(), "nothing follows a stop");

    let mut accepted = SingleServer::member(3);
    let link = accepted.greeted_by(peer(2));
    accepted.hear(link, &refusal(RefusalReason::DuplicateIdentity));
    assert!(matches!(stopped(&accepted), Some(StopReason::DuplicateIdentity(_))));
}

#[test]
fn i5_a_client_can_not_stop_a_server() {
    let mut rig = SingleServer::member(3);
    let link = rig.greeted_by(client(None));
    let silent = rig.accept();
    for link in [link, silent] {
        rig.hear(link, &refusal(RefusalReason::DuplicateIdentity));
        assert!(rig.is_closed(link));
    }
    assert_eq!(stopped(&rig), None);
}

#[test]
fn i5_a_server_without_a_cluster_can_not_stop_another() {
    let strangers = [SingleServer::member(3), SingleServer::empty(3)];
    for mut rig in strangers {
        let link = rig.greeted_by(Hello { cluster: None, server: None, ..peer(2) });
        rig.hear(link, &refusal(RefusalReason::DuplicateIdentity));
        assert_eq!(stopped(&rig), None);
        assert!(rig.is_closed(link));
    }
}

#[test]
fn i5_a_server_that_nobody_knows_can_not_stop_another() {
    let mut rig = SingleServer::member(3);
    let link = rig.greeted_by(peer(9));
    assert!(!rig.is_closed(link), "it may be newer than what is known");
    rig.hear(link, &refusal(RefusalReason::DuplicateIdentity));
    assert_eq!(stopped(&rig), None);
    assert!(rig.is_closed(link));
}

#[test]
fn i5_other_refusals_are_tried_again_later() {
    for reason in
        [RefusalReason::Busy, RefusalReason::NotAMember, RefusalReason::Version, RefusalReason::WrongRole]
    {
        let mut rig = SingleServer::member(3);
        let link = rig.dialed(&address(2));
        rig.hear(link, &refusal(reason));
        rig.outputs.clear();
        rig.wait(Duration::from_millis(200));
        let dials = |rig: &SingleServer| {
            rig.outputs.iter().any(|o| matches!(o, Output::Dial(_, to) if *to == address(2)))
        };
        assert!(!dials(&rig), "slowly: {reason:?}");
        rig.wait(Duration::from_millis(400));
        assert!(dials(&rig), "{reason:?}");
    }
}

#[test]
fn i5_a_directory_among_strangers_stops() {
    let mut rig = SingleServer::member(3);
    for server in [2, 3] {
        assert_eq!(stopped(&rig), None, "one stranger proves nothing");
        let link = rig.dialed(&address(server));
        rig.hear(link, &refusal(RefusalReason::ForeignCluster));
    }
    assert!(matches!(stopped(&rig), Some(StopReason::ForeignCluster(_))));
}

#[test]
fn i5_a_stranger_does_not_stop_a_server_that_met_its_own() {
    let mut rig = SingleServer::listed(3, vec![address(1), address(2), address(3), address(4), address(5)]);
    let link = rig.dialed(&address(2));
    rig.hear(link, &Frame::Hello(peer(2)));
    for server in [3, 4, 5] {
        let link = rig.dialed(&address(server));
        rig.hear(link, &refusal(RefusalReason::ForeignCluster));
    }
    assert_eq!(stopped(&rig), None);
}

#[test]
fn i5_an_empty_server_among_strangers_does_not_stop() {
    let mut rig = SingleServer::empty(3);
    for server in [2, 3] {
        let link = rig.dialed(&address(server));
        rig.hear(link, &refusal(RefusalReason::ForeignCluster));
    }
    assert_eq!(stopped(&rig), None);
}

#[test]
fn i5_a_directory_of_another_cluster_stops_and_the_cluster_goes_on() {
    let mut world = World::formed(3);
    let mut other = World::formed(3);
    other.until("all", |world| (0..3).all(|index| world.servers[index].disk.configuration.is_some()));
    let mut foreign = other.servers[2].disk.clone();
    // Both worlds draw the same numbers, so this one needs another cluster id.
    if let Some(configuration) = &mut foreign.configuration {
        configuration.cluster = ClusterId(99);
    }
    foreign.identity = foreign.identity.map(|mut identity| {
        identity.incarnation = Incarnation(99);
        identity
    });
    if let Some(configuration) = &mut foreign.configuration {
        configuration.members[2].incarnation = Incarnation(99);
    }
    foreign.entries.clear();
    world.crash(2);
    world.servers[2].disk = foreign;
    world.start(2);
    world.until("its end", |world| world.servers[2].stopped.is_some());
    assert!(matches!(world.servers[2].stopped, Some(StopReason::ForeignCluster(_))));
    world.run(Duration::from_secs(5));
    assert!(world.leader().is_some() && world.servers[..2].iter().all(|server| server.stopped.is_none()));
}

#[test]
fn i5_a_copied_directory_started_beside_its_original_stops() {
    let mut world = World::formed(3);
    let client = world.client(None);
    assert_eq!(world.write(client, "a"), "1");
    // The copy runs at an address of its own, with the same list of servers.
    let mut copy = World::new(4);
    copy.servers[3].disk = world.servers[2].disk.clone();
    let mut server = copy.servers.pop().expect("four");
    server.list = world.servers[2].list.clone();
    world.servers.push(server);
    world.start(3);
    world.until("its end", |world| world.servers[3].stopped.is_some());
    assert!(matches!(world.servers[3].stopped, Some(StopReason::DuplicateIdentity(_))));
    world.run(Duration::from_secs(3));
    assert!(world.servers[..3].iter().all(|server| server.stopped.is_none()));
    assert_eq!(world.write(client, "b"), "2");
}
