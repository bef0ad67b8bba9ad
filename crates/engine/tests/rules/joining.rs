//! Tests servers that join a cluster automatically, from a new or wiped data directory (I3, I4, R7).

use std::time::Duration;

use atomix_engine::{Input, Notice, Output, Recovered};
use atomix_protocol::bootstrap::BootstrapMessage;
use atomix_protocol::change::{ChangeRefused, NewMember};
use atomix_protocol::client::{ManageAction, ManageOutcome};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, Role};
use atomix_protocol::{BootNonce, ClusterId, Index, LinkId, MemberKind, ServerId};

use crate::support::single_server::{self, SingleServer};
use crate::support::world::World;

fn formed() -> World {
    let mut world = World::formed(3);
    world.until("one cluster", |world| (0..3).all(|server| world.status(server).votes));
    world
}

fn kind(world: &World, server: usize, id: u64) -> Option<MemberKind> {
    let members = world.status(server).members;
    members.iter().find(|member| member.id == ServerId(id)).map(|member| member.kind)
}

#[test]
fn r7_a_fresh_server_joins_catches_up_and_votes() {
    let mut world = formed();
    let client = world.client(None);
    assert_eq!(world.write(client, "a"), "1");
    // The list names only one server, which need not lead.
    let follower = (0..3).find(|server| Some(*server) != world.leader()).expect("a follower");
    let fourth = world.joiner(&[follower]);
    world.start(fourth);
    world.until("a vote", |world| world.status(fourth).votes && !world.status(fourth).joint);
    world.until("one configuration", |world| world.agree(&[0, 1, 2, 3], &[1, 2, 3, 4]));
    assert_eq!((world.id(fourth), world.lines(fourth)), (ServerId(4), "a".into()));
    let leader = world.leader().expect("one");
    let stats = world.engine(leader).stats();
    assert_eq!((stats.joins, stats.promotions, stats.replacements), (1, 1, 0));
    assert_eq!(world.engine(fourth).stats().taken_in, 1);
    assert_eq!(world.status(fourth).notice, "");
    // The new voter counts: without one of the others, four voters still have a quorum.
    world.crash(follower);
    assert_eq!(world.write(client, "b"), "2");
    // Its directory is a member's now, so the list has no effect any more.
    world.crash(fourth);
    world.servers[fourth].join.clear();
    world.start(follower);
    world.start(fourth);
    world.until("its leader", |world| world.status(fourth).leader.is_some() && world.status(fourth).votes);
}

#[test]
fn r7_a_joiner_says_how_far_it_is() {
    let mut world = World::new(1);
    let joiner = world.joiner(&[0]);
    world.start(joiner);
    world.run(Duration::from_secs(1));
    let status = world.status(joiner);
    assert_eq!((status.role.as_str(), status.votes, status.cluster), ("joiner", false, None));
    assert!(status.notice.contains("server-1"), "{}", status.notice);
    // There is no leader, so the server is not added.
    let mut world = formed();
    for server in [0, 1] {
        world.crash(server);
    }
    world.run(Duration::from_secs(2));
    let joiner = world.joiner(&[0, 1, 2]);
    world.start(joiner);
    world.run(Duration::from_secs(2));
    let status = world.status(joiner);
    assert_eq!((status.role.as_str(), status.votes, status.cluster), ("joiner", false, None));
    assert!(status.notice.contains("was asked"), "{}", status.notice);
    world.start(0);
    world.until("a vote", |world| world.status(joiner).votes);
}

#[test]
fn r7_a_server_becomes_what_it_wants_to_be_and_no_more() {
    for wanted in [MemberKind::Learner, MemberKind::Reserve] {
        let mut world = formed();
        let client = world.client(None);
        assert_eq!(world.write(client, "a"), "1");
        let fourth = world.joiner(&[0]);
        world.options = match wanted {
            MemberKind::Learner => |options| (options.kind, options.priority) = (MemberKind::Learner, 2),
            _ => |options| (options.kind, options.priority) = (MemberKind::Reserve, 2),
        };
        world.start(fourth);
        world.until("a member", |world| world.status(fourth).server.is_some());
        world.run(Duration::from_secs(5));
        let status = world.status(fourth);
        let record = status.members.iter().find(|member| Some(member.id) == status.server).expect("a member");
        assert_eq!((record.kind, record.priority, status.votes), (wanted, 2, false));
        let holds = world.lines(fourth) == "a";
        assert_eq!(holds, wanted == MemberKind::Learner, "a reserve holds no log");
        let (leader, stats) = (world.leader().expect("one"), |world: &World, server: usize| {
            let stats = world.engine(server).stats();
            (stats.joins, stats.promotions)
        });
        assert_eq!(stats(&world, leader), (1, 0));
        // The role that an operator gives counts.
        if wanted == MemberKind::Reserve {
            world.changed(|change| change.set_kind = vec![(ServerId(4), MemberKind::Learner)]);
            world.until("the state", |world| world.lines(fourth) == "a");
        }
        world.changed(|change| change.set_kind = vec![(ServerId(4), MemberKind::Voter)]);
        world.until("a vote", |world| world.status(fourth).votes);
    }
}

#[test]
fn r7_a_server_does_not_ask_again_for_a_vote_that_an_operator_took() {
    let mut world = formed();
    let fourth = world.joiner(&[0]);
    world.start(fourth);
    world.until("a vote", |world| world.agree(&[0, 1, 2, 3], &[1, 2, 3, 4]));
    world.run(Duration::from_secs(1));
    world.changed(|change| change.set_kind = vec![(ServerId(4), MemberKind::Learner)]);
    for restart in [false, true] {
        if restart {
            world.crash(fourth);
            world.start(fourth);
        }
        world.run(Duration::from_secs(5));
        assert_eq!(kind(&world, fourth, 4), Some(MemberKind::Learner), "after a restart: {restart}");
        assert!(world.status(fourth).notice.contains("won't ask"), "{}", world.status(fourth).notice);
    }
}

/// Found with the real binary: a server that was killed between the two steps stayed without a vote for ever.
#[test]
fn r7_a_joiner_that_was_interrupted_goes_on_when_it_is_started_again() {
    for wanted in [MemberKind::Voter, MemberKind::Learner] {
        let mut world = formed();
        let fourth = world.joiner(&[0]);
        if wanted == MemberKind::Learner {
            world.options = |options| options.kind = MemberKind::Learner;
        }
        for _ in 0..2 {
            world.start(fourth);
            world.until("a learner", |world| world.status(fourth).server.is_some());
            world.crash(fourth);
            world.run(Duration::from_secs(2));
            let leader = world.leader().expect("one");
            assert_eq!(kind(&world, leader, 4), Some(MemberKind::Learner), "nobody else asks for it");
        }
        world.start(fourth);
        if wanted == MemberKind::Voter {
            assert!(world.status(fourth).notice.contains("majority"), "{}", world.status(fourth).notice);
            world.until("a vote", |world| world.agree(&[0, 1, 2, 3], &[1, 2, 3, 4]));
        }
        world.run(Duration::from_secs(2));
        assert_eq!(kind(&world, fourth, 4), Some(wanted));
        assert_eq!(world.status(fourth).notice, "");
    }
}

/// Its log no longer shows its earlier role. An operator may have taken its vote.
#[test]
fn r7_a_server_that_may_have_had_a_vote_does_not_ask_for_one() {
    let mut world = formed();
    world.options = |options| options.snapshot_log_bytes = 512;
    let fourth = world.joiner(&[0]);
    world.start(fourth);
    world.until("a vote", |world| world.agree(&[0, 1, 2, 3], &[1, 2, 3, 4]));
    world.changed(|change| change.set_kind = vec![(ServerId(4), MemberKind::Learner)]);
    let demoted = world.status(0).configuration_index;
    let client = world.client(None);
    for number in 1..200 {
        world.write(client, &format!("line {number}"));
    }
    world.until("a snapshot", |world| world.status(fourth).snapshot_index > demoted);
    world.crash(fourth);
    world.start(fourth);
    assert!(world.servers[fourth].notices.contains(&Notice::PromotionNotRequested));
    world.run(Duration::from_secs(5));
    assert_eq!(kind(&world, fourth, 4), Some(MemberKind::Learner));
    assert!(world.status(fourth).notice.contains("atomix member promote"));
}

#[test]
fn r7_an_eighth_voter_is_told_that_there_may_be_no_more() {
    let mut world = World::formed(7);
    let eighth = world.joiner(&[0]);
    world.start(eighth);
    let notice = |world: &World| world.status(eighth).notice;
    world.until("its word", |world| notice(world).contains("the maximum of 7 voters"));
    world.changed(|change| change.remove = vec![ServerId(7)]);
    world.until("a vote", |world| world.status(eighth).votes && notice(world).is_empty());
}

#[test]
fn r7_a_reserve_says_that_all_is_well() {
    let mut world = formed();
    let fourth = world.joiner(&[0]);
    world.options = |options| options.kind = MemberKind::Reserve;
    world.start(fourth);
    world.until("a member", |world| world.status(fourth).server.is_some());
    world.run(Duration::from_secs(2));
    assert_eq!((world.status(fourth).leader, world.status(fourth).notice), (None, String::new()));
    world.isolate(fourth);
    world.run(Duration::from_secs(5));
    assert_eq!(world.status(fourth).notice, "no other member is reachable");
}

/// Its directory has an id, and gets no other one. If an operator added it again, the new member would never
/// connect.
#[test]
fn i3_a_removed_directory_is_not_added_again_as_a_member_that_never_comes() {
    let mut world = formed();
    let victim = (world.leader().expect("one") + 1) % 3;
    let id = world.id(victim);
    let newcomer = world.newcomer(victim, MemberKind::Learner);
    world.changed(|change| change.remove = vec![id]);
    world.until("its end", |world| world.status(victim).role == "removed");
    let (leader, change) = world.change_at_leader(|change| change.add = vec![newcomer.clone()]);
    let desk = world.desk(leader);
    let refused = ChangeRefused::AlreadyMember(id);
    match world.ordered(desk, 1, ManageAction::Plan(change.clone())) {
        ManageOutcome::Planned(plan) => assert_eq!(plan.refused, Some(refused.clone())),
        other => panic!("{other:?}"),
    }
    let outcome = world.ordered(desk, 2, ManageAction::Change(change));
    assert_eq!(outcome, ManageOutcome::ChangeRefused(refused));
    assert_eq!(world.status(leader).members.len(), 2);
    // With an empty directory it comes back under a new id.
    world.crash(victim);
    world.wipe(victim);
    world.start(victim);
    world.run(Duration::from_secs(1));
    let newcomer = world.newcomer(victim, MemberKind::Learner);
    world.changed(|change| change.add = vec![newcomer.clone()]);
    world.until("a member", |world| world.status(victim).server == Some(ServerId(4)));
}

#[test]
fn i3_a_removed_server_that_still_wants_a_vote_does_not_come_back() {
    let mut world = formed();
    let fourth = world.joiner(&[0]);
    world.start(fourth);
    world.until("a learner", |world| world.status(fourth).server.is_some());
    world.isolate(fourth);
    world.changed(|change| change.remove = vec![ServerId(4)]);
    // It may connect for a while to learn of its removal. Its join request was in flight already.
    let leader = world.leader().expect("one");
    let newcomer = world.newcomer(fourth, MemberKind::Voter);
    let cluster = world.status(leader).cluster;
    let hello = Hello {
        role: Role::Peer,
        server: Some(ServerId(4)),
        incarnation: newcomer.incarnation,
        ..Hello::of_client(cluster, BootNonce(4))
    };
    let desk = world.desk_of(leader, hello);
    world.say(desk, &Frame::Bootstrap(BootstrapMessage::Join(newcomer)));
    world.run(Duration::from_secs(1));
    let status = world.status(leader);
    assert_eq!((status.members.len(), world.engine(leader).stats().joins), (3, 1), "{status:?}");
    world.heal();
    world.until("its end", |world| world.status(fourth).role == "removed");
    world.run(Duration::from_secs(10));
    assert_eq!(world.status(leader).members.len(), 3);
}

/// Found by the simulator (full, seed 10354): an old join request arrived after the server had been added and
/// removed again. It was added once more, under an id that its directory did not have, and never used that
/// id.
#[test]
fn i3_a_join_request_from_before_a_removal_is_void() {
    let mut world = formed();
    let fourth = world.joiner(&[0]);
    world.start(fourth);
    world.until("a learner", |world| world.status(fourth).server.is_some());
    let leader = world.leader().expect("one");
    let newcomer = world.newcomer(fourth, MemberKind::Voter);
    let hello =
        Hello { role: Role::Peer, incarnation: newcomer.incarnation, ..Hello::of_client(None, BootNonce(4)) };
    let desk = world.desk_of(leader, hello);
    world.isolate(fourth);
    world.changed(|change| change.remove = vec![ServerId(4)]);
    world.say(desk, &Frame::Bootstrap(BootstrapMessage::Join(newcomer)));
    world.run(Duration::from_secs(1));
    let status = world.status(leader);
    assert_eq!((status.members.len(), world.engine(leader).stats().joins), (3, 1), "{status:?}");
}

/// Found by the simulator (full, seed 17079): while a joining server was being added again, a server with an
/// old configuration sent it its earlier record, and it adopted that.
#[test]
fn i3_a_joiner_takes_no_place_that_it_is_known_to_have_lost() {
    let mut joiner = SingleServer::empty(3);
    let link = joiner.greeted_by(single_server::peer(2));
    let asked = joiner.dialed(&single_server::address(3));
    joiner.hear(asked, &Frame::Hello(single_server::peer(3)));
    // Servers 2 and 3, and this one if it has an id.
    let configuration = |index, own: Option<u64>| {
        let mut configuration = single_server::configuration(3);
        (configuration.index, configuration.next_server_id) = (Index(index), 9);
        let mut place = configuration.members.remove(0);
        if let Some(id) = own {
            (place.id, place.kind) = (ServerId(id), MemberKind::Learner);
            configuration.members.push(place);
        }
        configuration
    };
    let address = single_server::address(3);
    let incarnation = single_server::incarnation(3);
    let report =
        BootstrapMessage::Report { address, incarnation, configuration: Some(configuration(7, None)) };
    joiner.hear(asked, &Frame::Bootstrap(report));
    // A configuration sent unasked that names another server. It shows nothing about this one.
    for (index, own, taken) in
        [(u64::MAX / 4, None, None), (5, Some(6), None), (8, Some(7), Some(ServerId(7)))]
    {
        let form = BootstrapMessage::Form { configuration: configuration(index, own) };
        joiner.hear(link, &Frame::Bootstrap(form));
        joiner.write();
        assert_eq!(joiner.engine.status(joiner.now).server, taken, "configuration {index}");
    }
}

/// Found by the simulator (full, seed 10063): a joining server was killed while it was being added. After its
/// restart, a server with an old configuration sent it a record that had been removed since.
#[test]
fn i3_a_joiner_asks_under_another_name_each_time_it_comes_up_until_it_has_a_place() {
    let mut world = formed();
    let fourth = world.joiner(&[0]);
    world.isolate(fourth);
    let mut names = Vec::new();
    for _ in 0..2 {
        world.start(fourth);
        world.run(Duration::from_millis(100));
        names.push(world.servers[fourth].disk.identity);
        world.crash(fourth);
    }
    assert!(names[0].is_some() && names[1].is_some() && names[0] != names[1], "{names:?}");
    world.heal();
    world.start(fourth);
    world.until("a vote", |world| world.status(fourth).votes && !world.status(fourth).joint);
    let member = world.servers[fourth].disk.identity;
    world.crash(fourth);
    world.start(fourth);
    world.until("a leader", |world| world.status(fourth).leader.is_some());
    assert_eq!((world.servers[fourth].disk.identity, world.status(fourth).members.len()), (member, 4));
}

/// Wipes a server of three, which comes back through the others. Returns its number.
fn wiped() -> (World, usize) {
    let mut world = formed();
    let leader = world.leader().expect("one");
    let victim = (leader + 1) % 3;
    world.crash(victim);
    world.wipe(victim);
    (world, victim)
}

#[test]
fn i3_a_wiped_server_joins_again_in_the_place_of_its_old_self() {
    let (mut world, victim) = wiped();
    let client = world.client(None);
    assert_eq!(world.write(client, "a"), "1");
    let old = victim as u64 + 1;
    let others: Vec<usize> = (0..3).filter(|server| *server != victim).collect();
    world.servers[victim].join = others.iter().map(|server| world.servers[*server].address.clone()).collect();
    world.servers[victim].list.clear();
    world.start(victim);
    // The old record keeps its vote until the new server has caught up.
    world.until("a learner", |world| world.status(victim).server == Some(ServerId(4)));
    world.until("a vote", |world| world.status(victim).votes && !world.status(victim).joint);
    let expected: Vec<u64> = (1..=4).filter(|id| *id != old).collect();
    world.until("one configuration", |world| world.agree(&[0, 1, 2], &expected));
    let leader = world.leader().expect("one");
    assert_eq!(world.status(leader).members.len(), 3, "in one change");
    assert_eq!(world.engine(leader).stats().replacements, 1);
    assert_eq!(world.lines(victim), "a");
    // The new server and one other have a quorum.
    let other = others.into_iter().find(|server| *server != leader).expect("another");
    world.crash(other);
    assert_eq!(world.write(client, "b"), "2");
}

#[test]
fn i3_a_wiped_server_that_only_bootstraps_is_replaced_by_an_operator() {
    let (mut world, victim) = wiped();
    let old = ServerId(victim as u64 + 1);
    world.start(victim);
    world.run(Duration::from_secs(3));
    assert_eq!((world.status(victim).role.as_str(), world.status(victim).server), ("joiner", None));
    let newcomer = world.newcomer(victim, MemberKind::Learner);
    let configuration = world.changed(|change| change.add = vec![newcomer.clone()]);
    assert_eq!((configuration.members.len(), configuration.voters().count()), (4, 3));
    world.until("a member", |world| world.status(victim).server == Some(ServerId(4)));
    let configuration = world.changed(|change| {
        change.set_kind = vec![(ServerId(4), MemberKind::Voter)];
        change.remove = vec![old];
    });
    assert_eq!((configuration.members.len(), configuration.voters().count()), (3, 3));
    assert!(configuration.member(old).is_none());
    let voters: Vec<u64> = configuration.voters().map(|id| id.0).collect();
    world.until("one configuration", |world| world.agree(&[0, 1, 2], &voters));
}

#[test]
fn a_server_wiped_again_while_it_joins_leaves_no_record_behind() {
    let (mut world, victim) = wiped();
    let others: Vec<usize> = (0..3).filter(|server| *server != victim).collect();
    world.servers[victim].join = others.iter().map(|server| world.servers[*server].address.clone()).collect();
    for _ in 0..3 {
        world.start(victim);
        world.until("a learner", |world| world.status(victim).server.is_some());
        world.crash(victim);
        world.wipe(victim);
    }
    world.start(victim);
    world.until("a vote", |world| world.status(victim).votes && !world.status(victim).joint);
    let id = world.id(victim);
    assert!(id > ServerId(6), "every directory got an id of its own: {id}");
    world.run(Duration::from_secs(1));
    let leader = world.leader().expect("one");
    assert_eq!(world.status(leader).members.len(), 3, "{}", world.describe());
}

#[test]
fn r7_a_stray_server_with_the_address_of_a_member_takes_nobodys_place() {
    let mut world = formed();
    let leader = world.leader().expect("one");
    let others: Vec<usize> = (0..3).filter(|server| *server != leader).collect();
    // It pretends to have that member's address, but does not answer there.
    let stray = world.joiner(&[0, 1, 2]);
    let address = world.servers[others[0]].address.clone();
    world.servers[stray].address = address;
    world.start(stray);
    world.run(Duration::from_secs(10));
    let client = world.client(None);
    assert_eq!(world.write(client, "a"), "1");
    assert_eq!(world.voters(leader), [1, 2, 3]);
    assert!(!world.status(stray).votes);
    // The member is connected again after its links broke.
    world.cut(leader, others[0]);
    world.run(Duration::from_millis(100));
    world.heal();
    world.crash(others[1]);
    assert_eq!(world.write(client, "b"), "2");
}

#[test]
fn r7_the_place_in_an_uncommitted_configuration_is_told_to_nobody() {
    let mut world = formed();
    let leader = world.leader().expect("one");
    let fourth = world.joiner(&[leader]);
    world.start(fourth);
    let used = |world: &World| world.status(leader).configuration_index;
    world.until("a learner in use", |world| used(world) > Index::ZERO);
    // The joining server still reaches the leader, which reaches no other server any more.
    for other in (0..3).filter(|server| *server != leader) {
        world.cut(leader, other);
    }
    // It tries no other server so soon. By now it would have reached this one.
    world.run(Duration::from_millis(100));
    assert_eq!((world.status(fourth).server, world.status(fourth).role.as_str()), (None, "joiner"));
    world.run(Duration::from_secs(5));
    assert!(used(&world) > Index::ZERO, "it is in the leader's log");
    let placed = world.status(fourth);
    assert_ne!(placed.committed_configuration, used(&world), "of another leader, if of any");
    world.heal();
    world.until("one configuration", |world| world.agree(&[0, 1, 2, 3], &[1, 2, 3, 4]));
    world.until("a vote", |world| world.status(fourth).votes);
}

/// Found by the simulator (full, seed 9569): a join request was taken for that of another directory, and the
/// link was closed twice a second.
#[test]
fn r7_a_server_that_is_behind_does_not_hang_up_on_a_newer_member() {
    let mut behind = SingleServer::member(3);
    let link = behind.greeted_by(single_server::peer(4));
    assert!(!behind.is_closed(link), "a newer member is let in");
    let newcomer = NewMember {
        incarnation: single_server::incarnation(4),
        peer_address: single_server::address(4),
        client_address: single_server::address(4),
        kind: MemberKind::Voter,
        priority: 0,
    };
    behind.hear(link, &Frame::Bootstrap(BootstrapMessage::Join(newcomer)));
    assert!(!behind.is_closed(link));
}

/// A joining server that knows of servers 2, 3 and 4, and its links to them.
struct Joiner {
    server: SingleServer,
    links: Vec<(u64, LinkId)>,
}

impl Joiner {
    fn new() -> Self {
        let mut server = SingleServer::with(Recovered::default(), Vec::new(), |options| {
            options.join = [2, 3, 4].map(single_server::address).into();
        });
        server.write();
        Joiner { server, links: Vec::new() }
    }

    /// The server at an address reports that it is a member of a cluster.
    fn meets(&mut self, server: u64, cluster: ClusterId) {
        let link = self.server.dialed(&single_server::address(server));
        self.server
            .hear(link, &Frame::Hello(Hello { cluster: Some(cluster), ..single_server::peer(server) }));
        let mut configuration = single_server::configuration(4);
        configuration.members.remove(0);
        configuration.cluster = cluster;
        let address = single_server::address(server);
        let incarnation = single_server::incarnation(server);
        let configuration = Some(configuration);
        let report = BootstrapMessage::Report { address, incarnation, configuration };
        self.server.hear(link, &Frame::Bootstrap(report));
        self.links.push((server, link));
    }

    fn loses(&mut self, server: u64) {
        let place = self.links.iter().position(|(of, _)| *of == server).expect("a link");
        let (_, link) = self.links.remove(place);
        self.server.step(Input::Closed(link));
    }

    /// The servers to which it repeats its join request.
    fn asks(&mut self) -> Vec<u64> {
        self.server.outputs.retain(|output| !matches!(output, Output::Send(..)));
        for (_, link) in self.links.clone() {
            self.server.hear(link, &Frame::Pong(0));
        }
        self.server.wait(Duration::from_secs(1));
        let join = |frame: &Frame| matches!(frame, Frame::Bootstrap(BootstrapMessage::Join(_)));
        let asked = self.links.iter().filter(|(_, link)| self.server.sent(*link).iter().any(join));
        asked.map(|(server, _)| *server).collect()
    }
}

/// Found by the simulator (full, seed 9108342): one server had the directory of another cluster for a while,
/// and the joining server sent its requests to that cluster for ever.
#[test]
fn r7_a_joiner_asks_the_cluster_that_most_of_its_list_belong_to() {
    let mut joiner = Joiner::new();
    joiner.meets(2, ClusterId(8));
    assert_eq!(joiner.asks(), [2], "as far as it knows");
    joiner.meets(3, single_server::CLUSTER);
    assert_eq!(joiner.asks(), [2], "between equals it stays with the first");
    joiner.meets(4, single_server::CLUSTER);
    assert_eq!(joiner.asks(), [3, 4]);
}

#[test]
fn r7_a_joiner_leaves_a_cluster_that_is_not_reached_any_more() {
    let mut joiner = Joiner::new();
    joiner.meets(2, ClusterId(8));
    joiner.loses(2);
    joiner.meets(3, single_server::CLUSTER);
    assert_eq!(joiner.asks(), [3]);
    joiner.meets(4, single_server::CLUSTER);
    joiner.loses(3);
    joiner.loses(4);
    joiner.meets(2, ClusterId(8));
    assert_eq!(joiner.asks(), [0; 0], "one that is back does not outweigh two that are away");
}
