//! Tests malformed and unexpected frames at every stage of a connection. At worst, they may cause that
//! connection to be closed.

use std::time::Duration;

use atomix_engine::{Input, Output};
use atomix_protocol::bootstrap::BootstrapMessage;
use atomix_protocol::change::{ChangeRefused, NewMember};
use atomix_protocol::client::{
    Attach, ClientRequest, ClientResponse, Consistency, KeepAlive, Manage, ManageAction, ManageOutcome,
    QueryHeader,
};
use atomix_protocol::codec::{self, Frame};
use atomix_protocol::handshake::{Hello, Refusal, RefusalReason, Role};
use atomix_protocol::peer::{
    AppendEntries, AppendEntriesReply, AppendOutcome, InstallOutcome, InstallSnapshotReply, PeerMessage,
    PreVote, PreVoteReply, RequestVote, RequestVoteReply, TimeoutNow,
};
use atomix_protocol::{
    Address, BootNonce, ClusterTime, Configuration, EntryId, EntryNumber, GroupId, Incarnation, Index,
    LinkId, Member, MemberKind, Round, Sequence, ServerId, SessionId, SessionKey, Term, limits,
};
use bytes::Bytes;
use proptest::prelude::*;

use crate::support::single_server::{
    SingleServer, address, client, command, configuration, incarnation, leader, open, peer,
};
use crate::support::world::World;

fn id(term: u64, index: u64) -> EntryId {
    EntryId::new(Term(term), Index(index))
}

fn peer_messages(a: u64, b: u64) -> Vec<PeerMessage> {
    vec![
        PeerMessage::PreVote(PreVote { term: Term(a), last: id(a, b) }),
        PeerMessage::PreVoteReply(PreVoteReply {
            asked: Term(a),
            granted: true,
            current: Term(b),
            sticky: false,
        }),
        PeerMessage::RequestVote(RequestVote { term: Term(a), last: id(b, a), transfer: None }),
        PeerMessage::RequestVoteReply(RequestVoteReply { asked: Term(b), term: Term(a), granted: true }),
        PeerMessage::TimeoutNow(TimeoutNow { term: Term(a), round: Round(b) }),
        PeerMessage::AppendEntries(AppendEntries {
            term: Term(a),
            prev: id(b, a),
            leader_commit: Index::ZERO,
            last_index: Index(0),
            time: ClusterTime(b),
            promise_ms: 0,
            round: Round(a),
            entries: Vec::new(),
        }),
        PeerMessage::AppendEntriesReply(AppendEntriesReply {
            term: Term(a),
            round: Round(b),
            room: true,
            abstains: false,
            outcome: AppendOutcome::Durable(Index(b)),
        }),
        PeerMessage::InstallSnapshotReply(InstallSnapshotReply {
            term: Term(a),
            round: Round(b),
            last: id(a, b),
            outcome: InstallOutcome::Next(b),
        }),
    ]
}

fn frames(a: u64, b: u64) -> Vec<Frame> {
    let session = SessionId(a);
    let ticket = QueryHeader {
        ticket: b,
        consistency: Consistency::Causal,
        after_index: EntryNumber(b),
        after_sequence: Sequence(a),
    };
    let attach = |read_only| Attach { session, key: SessionKey(6), last_event: EntryNumber(b), read_only };
    let configuration = Configuration { next_server_id: a, ..configuration(b % 9) };
    let mut frames = vec![
        Frame::Ping(a),
        Frame::Pong(a),
        Frame::Hello(peer(a % 4)),
        Frame::Hello(Hello { boot_nonce: BootNonce(b), ..peer(a % 4) }),
        Frame::Hello(client(None)),
        Frame::Refusal(Refusal { reason: RefusalReason::ForeignCluster, detail: "no".into() }),
        Frame::Bootstrap(BootstrapMessage::Probe { address: address(1) }),
        Frame::Bootstrap(BootstrapMessage::Report {
            address: address(2),
            incarnation: incarnation(b % 4),
            configuration: (a.is_multiple_of(2)).then(|| configuration.clone()),
        }),
        Frame::Bootstrap(BootstrapMessage::Form { configuration }),
        Frame::Bootstrap(BootstrapMessage::Formed { incarnation: incarnation(2) }),
        Frame::Request(ClientRequest::Open(open(1))),
        Frame::Request(ClientRequest::Attach(attach(false))),
        Frame::Request(ClientRequest::Attach(attach(true))),
        Frame::Request(ClientRequest::Command(Bytes::from_static(b"\x02nonsense"))),
        Frame::Request(ClientRequest::Query(ticket, Bytes::new())),
        Frame::Request(ClientRequest::KeepAlive(KeepAlive {
            contact: a,
            acknowledged_event: EntryNumber(b),
            lowest_unanswered: Sequence(b),
        })),
        Frame::Request(ClientRequest::Acknowledge { event: EntryNumber(a) }),
        Frame::Request(ClientRequest::Close),
        Frame::Request(ClientRequest::Status),
        Frame::Response(ClientResponse::Confirmed { contact: a }),
        Frame::Response(ClientResponse::NotLeader { leader: None, term: Term(a) }),
        command(session, b),
        command(SessionId(2), b),
    ];
    frames.extend(peer_messages(a, b).into_iter().map(Frame::Peer));
    frames
}

fn solo_in(state: u8) -> (SingleServer, LinkId) {
    match state {
        0 => {
            let mut rig = SingleServer::member(3);
            let link = rig.accept();
            (rig, link)
        }
        1 => {
            let mut rig = SingleServer::member(3);
            let link = rig.dialed(&address(2));
            (rig, link)
        }
        2 => {
            let mut rig = SingleServer::member(3);
            let link = rig.greeted_by(peer(2));
            (rig, link)
        }
        3 => {
            let mut rig = SingleServer::member(3);
            let link = rig.dialed(&address(2));
            rig.hear(link, &Frame::Hello(peer(2)));
            (rig, link)
        }
        4 => {
            let mut rig = SingleServer::member(3);
            rig.greeted_by(peer(2));
            let link = rig.greeted_by(Hello { boot_nonce: BootNonce(77), ..peer(2) });
            (rig, link)
        }
        5 => {
            let mut rig = SingleServer::empty(3);
            let link = rig.greeted_by(Hello { cluster: None, server: None, ..peer(2) });
            (rig, link)
        }
        6 => {
            let mut rig = SingleServer::empty(3);
            let link = rig.dialed(&address(2));
            rig.hear(link, &Frame::Hello(Hello { cluster: None, server: None, ..peer(2) }));
            (rig, link)
        }
        7 => {
            let mut rig = SingleServer::member(3);
            let link = rig.greeted_by(client(None));
            (rig, link)
        }
        _ => {
            let (rig, link, _) = leader();
            (rig, link)
        }
    }
}

const STATES: u8 = 9;

/// Bytes before the header of a frame.
const FIXED: usize = 9;

/// Random bytes fail before the engine sees a frame. So this changes one byte of a valid header, which often
/// gives another valid frame.
#[test]
fn broken_frames_never_panic() {
    // At the small size, the broken copies take turns at the states.
    let mut states = (0..STATES).cycle();
    let states_per_copy = usize::from(test_sizes::pick(3, STATES));
    for frame in frames(2, 1) {
        let bytes = frame.encode(GroupId::DEFAULT);
        let mut decoded = 0;
        for (at, flip) in (FIXED..bytes.len()).flat_map(|at| [(at, 0x01), (at, 0x40)]) {
            let mut broken = bytes.to_vec();
            broken[at] ^= flip;
            decoded += usize::from(Frame::decode(&broken.clone().into()).is_ok());
            for (mut rig, link) in states.by_ref().take(states_per_copy).map(solo_in) {
                rig.hear_bytes(link, &broken);
                rig.write();
                rig.wait(Duration::from_secs(2));
            }
        }
        assert!(decoded > 0 || bytes.len() == FIXED, "no broken copy of {frame:?} has reached the engine");
    }
}

#[test]
fn bytes_that_are_no_frame_close_their_link() {
    let ping = Frame::Ping(300).encode(GroupId::DEFAULT);
    let cut = &ping[..ping.len() - 1];
    let of_another_group = Frame::Ping(300).encode(GroupId(1));
    for bytes in [&[][..], &[0xff; FIXED], cut, &[&ping[..], &[0]].concat(), &of_another_group] {
        for state in 0..STATES {
            let (mut rig, link) = solo_in(state);
            rig.hear_bytes(link, bytes);
            assert!(rig.is_closed(link), "state {state}: {bytes:?}");
        }
    }
}

proptest! {
    // Threat: A message has absurd values.
    #[test]
    fn valid_frames_where_they_do_not_belong_never_panic(
        state in 0..STATES,
        // Terms and indexes that no member ever sends would mean a broken invariant of a member, not the
        // frame of a stranger.
        frames in prop::collection::vec((any::<prop::sample::Index>(), 0u64..6, 0u64..6), 1..12),
    ) {
        let (mut rig, link) = solo_in(state);
        for (which, a, b) in frames {
            let all = self::frames(a, b);
            rig.hear(link, which.get(&all));
            rig.write();
        }
        rig.wait(Duration::from_secs(2));
    }
}

#[test]
fn a_frame_that_does_not_belong_closes_its_link_and_no_other() {
    let (mut rig, good, session) = leader();
    let wrong = [
        Frame::Hello(client(None)),
        Frame::Peer(PeerMessage::TimeoutNow(TimeoutNow { term: Term(9), round: Round(9) })),
        Frame::Bootstrap(BootstrapMessage::Probe { address: address(1) }),
        Frame::Response(ClientResponse::Confirmed { contact: 1 }),
        Frame::Refusal(Refusal { reason: RefusalReason::DuplicateIdentity, detail: String::new() }),
    ];
    for (count, frame) in (1..).zip(wrong) {
        let link = rig.greeted_by(client(None));
        rig.hear(link, &frame);
        assert!(rig.is_closed(link), "{frame:?}");
        assert_eq!(rig.engine.status(rig.now).counters.frames_refused, count);
    }
    rig.hear(good, &command(session, 1));
    rig.write();
    assert!(
        matches!(rig.sent(good).last(), Some(Frame::Response(ClientResponse::Reply(header, _))) if header.sequence == Sequence(1))
    );
}

#[test]
fn a_command_of_another_session_is_refused() {
    let (mut rig, link, session) = leader();
    rig.hear(link, &command(SessionId(session.0 + 1), 1));
    assert!(matches!(rig.sent(link).last(), Some(Frame::Response(ClientResponse::Refused { .. }))));
    assert!(rig.is_closed(link));
}

#[test]
fn consensus_passes_between_members_only() {
    let vote = Frame::Peer(PeerMessage::RequestVoteReply(RequestVoteReply {
        asked: Term(1),
        term: Term(1),
        granted: true,
    }));
    for state in [2, 3] {
        let (mut rig, link) = solo_in(state);
        rig.hear(link, &vote);
        assert!(!rig.is_closed(link), "state {state}");
    }
    for state in [5, 7] {
        let (mut rig, link) = solo_in(state);
        rig.hear(link, &vote);
        assert!(rig.is_closed(link), "state {state}");
    }
}

#[test]
fn a_configuration_that_can_not_be_is_not_taken() {
    let sound = Configuration { members: configuration(3).members, ..configuration(3) };
    let mut bad: Vec<Configuration> = vec![
        Configuration { next_server_id: 3, ..sound.clone() },
        Configuration { outgoing_voters: Some(vec![ServerId(1)]), ..sound.clone() },
    ];
    let mut twice = sound.clone();
    twice.members[1].incarnation = incarnation(1);
    bad.push(twice);
    let mut unordered = sound.clone();
    unordered.members.swap(0, 1);
    bad.push(unordered);
    bad.push(Configuration { next_server_id: 10, ..configuration(8) });
    bad.push(Configuration { index: Index(u64::MAX), ..sound.clone() });
    bad.push(Configuration { next_server_id: u64::MAX, ..sound.clone() });
    let altered = |alter: &dyn Fn(&mut Member)| {
        let mut altered = sound.clone();
        alter(&mut altered.members[1]);
        altered
    };
    bad.push(altered(&|member| member.kind = MemberKind::Leaving));
    bad.push(altered(&|member| member.peer_address = Address::new("x".repeat(513))));
    bad.push(altered(&|member| member.client_address = Address::new("x".repeat(513))));
    let mut many = Configuration { next_server_id: 66, ..configuration(65) };
    many.members[3..].iter_mut().for_each(|member| member.kind = MemberKind::Learner);
    bad.push(many);
    for configuration in bad {
        let (mut rig, link) = solo_in(5);
        rig.hear(link, &Frame::Bootstrap(BootstrapMessage::Form { configuration: configuration.clone() }));
        assert!(!rig.outputs.iter().any(|output| matches!(output, Output::Write(..))), "{configuration:?}");
    }
    let (mut rig, link) = solo_in(5);
    rig.hear(link, &Frame::Bootstrap(BootstrapMessage::Form { configuration: sound }));
    assert!(rig.engine.raft().is_none(), "not before it is durable");
    rig.write();
    assert!(rig.engine.raft().is_some());
    assert!(matches!(rig.sent(link).last(), Some(Frame::Bootstrap(BootstrapMessage::Formed { .. }))));
}

#[test]
fn inputs_for_links_that_are_gone_change_nothing() {
    let mut rig = SingleServer::member(3);
    for link in [LinkId(0), LinkId(5_000)] {
        rig.step(Input::Dialed(link));
        rig.step(Input::Closed(link));
        rig.hear(link, &Frame::Ping(1));
        assert_eq!(rig.sent(link), []);
    }
}

/// A learner with the longest address that fits into a frame.
fn newcomer_as_long_as_a_frame() -> NewMember {
    NewMember {
        incarnation: Incarnation(77),
        peer_address: Address::new("x".repeat(limits::FRAME_BYTES - 200)),
        client_address: Address::new("y"),
        kind: MemberKind::Learner,
        priority: 0,
    }
}

/// No frame of a client may cause a log entry that fits into no frame, since no follower could receive it.
#[test]
fn r7_no_client_makes_a_configuration_that_no_frame_can_carry() {
    let mut world = World::formed(3);
    let add = newcomer_as_long_as_a_frame();
    let (leader, change) = world.change_at_leader(|change| change.add = vec![add.clone()]);
    let manage = Manage { ticket: 1, action: ManageAction::Change(change.clone()) };
    let frame = Frame::Request(ClientRequest::Manage(manage)).encode(GroupId::DEFAULT);
    assert!(frame.len() <= limits::FRAME_BYTES, "transports let it in: {}", frame.len());
    let bytes = u32::try_from(add.peer_address.as_str().len()).expect("a few");
    let too_long = ChangeRefused::AddressTooLong(bytes);
    let desk = world.desk(leader);
    let refused = world.ordered(desk, 1, ManageAction::Change(change.clone()));
    assert_eq!(refused, ManageOutcome::ChangeRefused(too_long.clone()));
    let ManageOutcome::Planned(plan) = world.ordered(desk, 2, ManageAction::Plan(change)) else {
        panic!("a plan")
    };
    assert_eq!(plan.refused, Some(too_long));
}

/// The same with a stranger's join request.
#[test]
fn r7_no_stranger_makes_a_configuration_that_no_frame_can_carry() {
    let mut world = World::formed(3);
    let leader = world.leader().expect("one");
    let newcomer = newcomer_as_long_as_a_frame();
    let long_for_clients = NewMember {
        peer_address: "y".into(),
        client_address: newcomer.peer_address.clone(),
        ..newcomer.clone()
    };
    for newcomer in [newcomer, long_for_clients] {
        let hello = Hello {
            role: Role::Peer,
            incarnation: newcomer.incarnation,
            ..Hello::of_client(None, BootNonce(7))
        };
        let desk = world.desk_of(leader, hello);
        let frame = Frame::Bootstrap(BootstrapMessage::Join(newcomer));
        assert!(frame.encode(GroupId::DEFAULT).len() <= limits::FRAME_BYTES);
        world.say(desk, &frame);
        world.run(Duration::from_secs(1));
        assert_eq!((world.status(leader).members.len(), world.engine(leader).stats().joins), (3, 0));
    }
    for notice in &world.servers[leader].notices {
        assert!(format!("{notice:?}").len() < 1_000, "it is not repeated");
    }
}

/// The highest number of members, each with the longest addresses.
#[test]
fn r7_members_are_limited_and_fit_in_a_frame_with_all_that_goes_with_them() {
    let mut world = World::formed(3);
    let new = |number: usize| {
        let address = Address::new(format!("{number:0>512}"));
        NewMember {
            incarnation: Incarnation(1_000 + number as u128),
            peer_address: address.clone(),
            client_address: address,
            kind: MemberKind::Learner,
            priority: 0,
        }
    };
    let add = |world: &mut World, numbers: core::ops::Range<usize>| {
        let (leader, change) =
            world.change_at_leader(|change| change.add = numbers.clone().map(new).collect());
        let desk = world.desk(leader);
        world.ordered(desk, 1, ManageAction::Change(change))
    };
    let too_many = |members| ManageOutcome::ChangeRefused(ChangeRefused::Members(members));
    assert_eq!(add(&mut world, 0..2_000), too_many(2_003));
    assert_eq!(add(&mut world, 0..62), too_many(65));
    let ManageOutcome::Changed(configuration) = add(&mut world, 0..61) else { panic!("there is room") };
    assert_eq!(configuration.members.len(), limits::MEMBERS);
    let bytes = codec::to_bytes(&configuration).len();
    assert!(bytes + limits::SNAPSHOT_CHUNK_BYTES + 1_000 < limits::FRAME_BYTES, "{bytes}");
    assert_eq!(add(&mut world, 61..62), too_many(65));
}

#[test]
fn m3_what_servers_say_of_their_binaries_is_limited() {
    let kinds = |count: usize, length: usize| {
        Frame::Kinds((0..count).map(|kind| (format!("{kind:0>length$}"), 1)).collect())
    };
    for (said, goes_on) in [(kinds(1_024, 512), true), (kinds(1_025, 4), false), (kinds(1, 513), false)] {
        let mut rig = SingleServer::member(3);
        let link = rig.greeted_by(peer(2));
        rig.hear(link, &said);
        assert_eq!(!rig.is_closed(link), goes_on);
    }
    // Levels of servers without a record are kept only up to a limit. Those of members are always kept.
    let mut rig = SingleServer::member(3);
    let strangers: Vec<LinkId> = (4..100).map(|server| rig.greeted_by(peer(server))).collect();
    for link in &strangers {
        rig.hear(*link, &kinds(1, 1));
    }
    assert_eq!(strangers.iter().filter(|link| !rig.is_closed(**link)).count(), limits::MEMBERS);
    let member = rig.greeted_by(peer(2));
    rig.hear(member, &kinds(1, 1));
    assert!(!rig.is_closed(member));
}
