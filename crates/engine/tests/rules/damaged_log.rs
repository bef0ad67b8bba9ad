//! Tests what operators and clients see when a server finds that its log is corrupt (D4).

use std::time::Duration;

use atomix_engine::{Notice, Recovered, StopReason};
use atomix_protocol::durable::REACH_UNKNOWN;
use atomix_protocol::{Index, MemberKind};

use crate::support::disk::DAMAGE;
use crate::support::single_server::{SingleServer, address, configuration, on_disk};
use crate::support::world::World;

/// Three servers with six lines. One of them, a follower or the leader, has lost all lines when it restarts.
fn damaged(leads: bool) -> (World, usize, usize) {
    let mut world = World::formed(3);
    let client = world.client(None);
    for line in ["a", "b", "c", "d", "e", "f"] {
        world.write(client, line);
    }
    world.until("copies", |world| (0..3).all(|server| world.lines(server) == "a,b,c,d,e,f"));
    let leader = world.leader().expect("one");
    let server = if leads { leader } else { (leader + 1) % 3 };
    world.crash(server);
    world.servers[server].disk.lose(2);
    (world, server, client)
}

#[test]
fn d4_a_server_with_a_damaged_log_says_so_and_votes_when_it_is_whole_again() {
    for leads in [false, true] {
        let (mut world, server, client) = damaged(leads);
        if leads {
            world.until("another leader", |world| world.leader().is_some());
        }
        let until = world.servers[server].disk.repair_until.expect("it lost something");
        world.start(server);
        let status = world.status(server);
        assert_eq!(
            (status.role.as_str(), status.votes, status.abstains_until),
            ("follower", false, Some(until))
        );
        assert_eq!(status.damage, [DAMAGE]);
        let notice = format!(
            "no vote: part of the log was corrupted and has been repaired through entry 2 of {until}; no leader is known"
        );
        assert!(status.notice.starts_with(&notice), "{}", status.notice);
        let told = Notice::Corrupt { damage: vec![DAMAGE.into()], repair_until: Some(until) };
        assert!(world.servers[server].notices.contains(&told));
        assert_eq!(world.write(client, "g"), "7");
        world.until("its readiness", |world| world.status(server).is_ready());
        let status = world.status(server);
        assert!(status.votes);
        assert_eq!((status.abstains_until, status.notice.as_str()), (None, ""));
        assert_eq!(status.damage, [DAMAGE], "what was found stays to be seen");
        assert!(world.servers[server].notices.contains(&Notice::Repaired(until)));
        assert_eq!(world.servers[server].disk.repair_until, None);
        // The repaired server counts again: without one of the others, it elects a leader or is elected.
        let leader = world.leader().expect("one");
        world.crash(leader);
        assert_eq!(world.write(client, "h"), "8");
        world.until("all of it", |world| world.lines(server) == "a,b,c,d,e,f,g,h");
    }
}

/// Two of three servers have lost entries that the third never had. No leader is elected, and the entries are
/// not lost.
#[test]
fn d4_no_leader_is_elected_without_entries_that_only_damaged_servers_had() {
    let (mut world, server, client) = damaged(false);
    world.start(server);
    let leader = world.leader().expect("one");
    let third = (0..3).find(|other| ![server, leader].contains(other)).expect("three");
    world.isolate(third);
    assert_eq!(world.write(client, "g"), "7");
    world.until("its vote", |world| world.status(server).votes);
    world.crash(server);
    world.servers[server].disk.lose(2);
    world.crash(leader);
    world.heal();
    world.start(server);
    world.run(Duration::from_secs(20));
    assert_eq!(world.leader(), None, "{}", world.describe());
    world.start(leader);
    world.until("its vote", |world| world.status(server).votes);
    assert_eq!(world.write(client, "h"), "8");
    world.until("all of it", |world| (0..3).all(|server| world.lines(server) == "a,b,c,d,e,f,g,h"));
}

#[test]
fn d4_the_only_voter_stops_for_nobody_can_repair_it() {
    let mut world = World::formed(1);
    let client = world.client(None);
    assert_eq!(world.write(client, "a"), "1");
    world.crash(0);
    let last = world.servers[0].disk.entries.last().expect("entries").id.index;
    world.servers[0].disk.lose(1);
    for damage in [vec![DAMAGE.into()], vec!["x".into(); 9], vec![]] {
        world.servers[0].disk.damage = damage.clone();
        world.start(0);
        let Some(StopReason::Damaged(why)) = world.servers[0].stopped.clone() else {
            panic!("{:?}", world.servers[0].stopped);
        };
        let what = match damage.len() {
            0 => "the log is corrupt:".into(),
            1 => format!("the log is corrupt ({DAMAGE}):"),
            _ => "the log is corrupt (x; x; x; and 6 more):".into(),
        };
        assert!(
            why.starts_with(&format!(
                "{what} the entries after entry 1 may be lost (up to entry {last}), and no other server has them"
            )),
            "{why}"
        );
    }
    world.crash(0);
    world.servers[0].disk.repair_until = Some(REACH_UNKNOWN);
    world.start(0);
    let Some(StopReason::Damaged(why)) = world.servers[0].stopped.clone() else { panic!("it runs") };
    assert!(why.contains("may be lost (the number of entries is unknown), and no other"), "{why}");
}

/// A log segment is missing together with its mark, so the number of lost entries is unknown. The notice
/// gives no number.
#[test]
fn d4_the_notice_describes_a_loss_of_unknown_length() {
    let (mut world, server, _) = damaged(false);
    world.servers[server].disk.repair_until = Some(REACH_UNKNOWN);
    world.start(server);
    let status = world.status(server);
    assert_eq!(status.abstains_until, Some(REACH_UNKNOWN));
    let notice = "no vote: part of the log was corrupted and has been repaired through entry 2, and the rest of the leader's log still has to be copied";
    assert!(status.notice.starts_with(notice), "{}", status.notice);
    world.until("its vote", |world| world.status(server).votes);
    let through = world.servers[server].notices.iter().find_map(|notice| match notice {
        Notice::Repaired(through) => Some(*through),
        _ => None,
    });
    assert!(through.is_some_and(|through| (Index(6)..=Index(50)).contains(&through)), "{through:?}");
}

/// Two of three servers are corrupt, and all three are up. The third can't lead, and its notice names the
/// servers without a vote.
#[test]
fn d4_the_notice_names_the_servers_without_a_vote() {
    let (mut world, server, _) = damaged(false);
    let leader = world.leader().expect("one");
    let third = (0..3).find(|other| ![server, leader].contains(other)).expect("three");
    world.crash(leader);
    world.servers[leader].disk.lose(1);
    world.start(server);
    world.start(leader);
    let address = |world: &World, of: usize| world.status(of).address.clone();
    let first = address(&world, server);
    let second = address(&world, leader);
    world.until("refusals", |world| {
        let notice = world.status(third).notice;
        notice.starts_with("no leader is known; ")
            && notice.contains("declined to vote for this server")
            && [&first, &second].iter().all(|address| notice.contains(address.as_str()))
            && notice.contains("corrupt and hasn't been repaired yet")
    });
    world.run(Duration::from_secs(5));
    assert_eq!(world.leader(), None, "{}", world.describe());
    for damaged in [server, leader] {
        let notice = world.status(damaged).notice;
        assert!(notice.contains("a majority of the voters is reachable"), "{notice}");
    }
    // A server that is not connected is not named as one that refused. Without two servers, the majority is
    // missing.
    world.crash(leader);
    world.until("one", |world| {
        let notice = world.status(third).notice;
        notice.contains(first.as_str()) && !notice.contains(second.as_str())
    });
    world.crash(server);
    world.until("none", |world| world.status(third).notice.ends_with("must be reachable"));
}

/// An operator replaces a member's directory by an older copy. Nothing in the copy shows that entries are
/// missing, but the leader notices.
#[test]
fn d4_a_follower_whose_directory_is_an_older_copy_is_named() {
    let (mut world, server, client) = damaged(false);
    let leader = world.leader().expect("one");
    let told = |world: &World| {
        let notices = world.servers[leader].notices.iter();
        let named = notices.filter_map(|notice| match notice {
            Notice::Forgetful { server, address } => Some((*server, address.clone())),
            _ => None,
        });
        named.collect::<Vec<_>>()
    };
    // This server knows of its corruption and is repairing, so no other one has to report it.
    world.start(server);
    world.until("its vote", |world| world.status(server).votes);
    // The leader has the entries itself.
    world.run(Duration::from_secs(1));
    assert_eq!(told(&world), []);
    world.crash(server);
    world.servers[server].disk.lose(2);
    (world.servers[server].disk.repair_until, world.servers[server].disk.damage) = (None, vec![]);
    world.start(server);
    assert_eq!(world.write(client, "g"), "7");
    world.until("all of it", |world| world.lines(server) == "a,b,c,d,e,f,g");
    let status = world.status(server);
    assert_eq!(told(&world), [(status.server.expect("a member"), status.address)]);
}

/// The only voter can't be repaired, even if a server without a vote has a copy. One of two voters can, and
/// so can a server without a vote.
#[test]
fn d4_only_the_only_voter_stops() {
    for (voters, own_kind, stops) in [
        (1, MemberKind::Voter, true),
        (2, MemberKind::Voter, false),
        (3, MemberKind::Voter, false),
        (3, MemberKind::Learner, false),
        (3, MemberKind::Reserve, false),
    ] {
        let mut configuration = configuration(3);
        for (member, place) in configuration.members.iter_mut().zip(1..) {
            member.kind = if place <= voters { MemberKind::Voter } else { MemberKind::Learner };
        }
        configuration.members[0].kind = own_kind;
        let repair_until = Some(Index(7));
        let recovered = Recovered { configuration: Some(configuration), repair_until, ..on_disk(3) };
        let mut rig = SingleServer::recovered(recovered, vec![]);
        rig.wait(Duration::from_secs(5));
        let stopped = rig.outputs.iter().any(|output| matches!(output, atomix_engine::Output::Stop(_)));
        assert_eq!(stopped, stops, "{own_kind:?}, {voters} voters");
        assert!(!rig.engine.status(rig.now).votes);
    }
}

/// Corruption does not change what a directory is that was removed, or never was a member's.
#[test]
fn d4_damage_does_not_turn_a_non_member_into_a_member() {
    let damage = || vec![DAMAGE.to_owned()];
    let removed = |index: u64| {
        let mut configuration = configuration(4);
        configuration.members.remove(0);
        configuration.index = Index(index);
        let repair_until = Some(Index(9));
        let configuration = Some(configuration);
        Recovered { configuration, repair_until, damage: damage(), ..on_disk(3) }
    };
    let empty =
        Recovered { configuration: None, damage: damage(), repair_until: Some(Index(9)), ..on_disk(3) };
    for (recovered, role) in [(removed(3), "removed"), (removed(0), "joiner"), (empty, "forming")] {
        let mut rig = SingleServer::recovered(recovered, vec![address(1), address(2)]);
        rig.wait(Duration::from_secs(5));
        let status = rig.engine.status(rig.now);
        assert_eq!((status.role.as_str(), status.votes), (role, false));
        assert_eq!(status.damage, damage());
    }
}

/// A learner was a voter before, and an operator took its vote. The entry with that change is among the lost
/// ones.
#[test]
fn d4_a_damaged_log_does_not_show_that_a_server_never_was_what_it_wants_to_be() {
    for (damage, asks) in [(vec![], true), (vec![DAMAGE.to_owned()], false)] {
        let mut configuration = configuration(3);
        configuration.members[0].kind = MemberKind::Learner;
        let recovered = Recovered { configuration: Some(configuration), damage, ..on_disk(3) };
        let rig = SingleServer::with(recovered, vec![], |options| {
            options.join = vec![address(2)];
            options.kind = MemberKind::Voter;
        });
        let says_not = rig
            .outputs
            .iter()
            .any(|output| matches!(output, atomix_engine::Output::Notice(Notice::PromotionNotRequested)));
        assert_eq!(!says_not, asks);
    }
}
