//! Tests upgrade holds (M12), and binaries that don't support a feature that the cluster uses (M2).

use std::time::Duration;

use atomix_engine::{Notice, StopReason, replay};
use atomix_protocol::bootstrap::BootstrapMessage;
use atomix_protocol::change::NewMember;
use atomix_protocol::client::{ClientRequest, ClientResponse};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{FEATURE_LEVEL, Hello, OLDEST_LEVEL, RefusalReason, Role};
use atomix_protocol::session::{RaiseLevel, SessionEntry};
use atomix_protocol::upgrade::{Hold, UpgradeAction, UpgradeStatus};
use atomix_protocol::{ClusterTime, Entry, EntryId, EntryKind, Incarnation, Index, MemberKind, Term};
use atomix_session::table::{Limits, Table};

use crate::levels::{NEW, OLD, all_have, formed, replace};
use crate::support::journal::Journal;
use crate::support::single_server::client;
use crate::support::world::World;

type Program = &'static [(&'static str, u16)];

const BEFORE: (u16, u16) = (2, 0);
const AFTER: (u16, u16) = (3, 1);
const MINUTE: Duration = Duration::from_secs(60);
const WHILE: Duration = Duration::from_secs(3);

fn old_cluster() -> World {
    let mut world = formed([OLD; 3]);
    world.until("levels", |world| all_have(world, BEFORE));
    world
}

/// Restarts these servers with a program, one at a time.
fn deploy(world: &mut World, servers: impl IntoIterator<Item = usize>, program: Program) {
    for server in servers {
        replace(world, server, program);
        world.run(WHILE);
    }
}

fn ask(world: &mut World, action: UpgradeAction) -> UpgradeStatus {
    let request = Frame::Request(ClientRequest::Upgrade(action));
    let (link, mut heard) = world.exchange(None, &[Frame::Hello(client(None)), request]);
    world.run(Duration::from_millis(90));
    let later = world.heard.drain(..).filter(|(_, to, _)| *to == link);
    heard.extend(later.map(|(.., frame)| Frame::decode(&frame).expect("a frame")));
    match heard.pop() {
        Some(Frame::Response(ClientResponse::Upgrade(status))) => *status,
        other => panic!("{other:?}"),
    }
}

fn finishes(world: &World) -> usize {
    let notices = world.servers.iter().flat_map(|server| &server.notices);
    notices.filter(|notice| matches!(notice, Notice::UpgradeFinished(_))).count()
}

#[test]
fn m12_without_a_hold_an_upgrade_finishes_and_says_so() {
    let mut world = old_cluster();
    deploy(&mut world, 0..3, OLD);
    assert_eq!(finishes(&world), 0, "neither a new cluster nor a restart is an upgrade");
    deploy(&mut world, 0..3, NEW);
    assert!(all_have(&world, AFTER));
    assert_eq!(finishes(&world), 1);
    assert_eq!(ask(&mut world, UpgradeAction::Status), UpgradeStatus::default());
}

#[test]
fn m12_a_hold_outlasts_leaders_restarts_and_a_rollback() {
    let mut world = old_cluster();
    assert!(ask(&mut world, UpgradeAction::Hold(Hold::UntilFinished)).hold.is_some());
    for program in [NEW, OLD, NEW] {
        deploy(&mut world, 0..3, program);
        // The next leader has applied nothing when it is elected.
        (0..3).for_each(|server| world.crash(server));
        world.start_all();
        world.run(WHILE);
        assert!(all_have(&world, BEFORE), "a level was raised during the hold");
    }
    assert_eq!(world.counter("upgrade_held"), 1);
    assert_eq!(ask(&mut world, UpgradeAction::Status).pending, ["lock", "map"]);
    let status = ask(&mut world, UpgradeAction::Finish);
    assert_eq!((status.switched_on.len(), status.pending.len(), status.hold), (2, 0, None));
    assert!(all_have(&world, AFTER));
}

#[test]
fn m12_an_upgrade_is_not_finished_before_all_members_have_it() {
    let mut world = old_cluster();
    ask(&mut world, UpgradeAction::Hold(Hold::UntilFinished));
    deploy(&mut world, 0..2, NEW);
    for is_down in [false, true] {
        if is_down {
            world.crash(2);
            world.run(WHILE);
        }
        let status = ask(&mut world, UpgradeAction::Finish);
        assert_eq!(status.waiting_for, [world.servers[2].address.clone()]);
        assert!(status.hold.is_some() && status.switched_on.is_empty());
    }
    deploy(&mut world, [2], NEW);
    assert!(all_have(&world, BEFORE));
}

#[test]
fn m12_the_setting_of_one_follower_holds_each_upgrade_but_no_new_cluster() {
    let mut world = World::new(3);
    world.options = |options| options.hold = Some(Hold::UntilFinished);
    world.servers.iter_mut().for_each(|server| server.kinds = OLD);
    world.start_all();
    world.until("levels", |world| all_have(world, BEFORE));
    for (program, levels) in [(NEW, BEFORE), (&[("lock", 1), ("map", 4)], AFTER)] {
        world.options = |_| ();
        deploy(&mut world, 0..2, program);
        world.options = |options| options.hold = Some(Hold::UntilFinished);
        deploy(&mut world, [2], program);
        assert!(all_have(&world, levels));
        assert!(ask(&mut world, UpgradeAction::Status).hold.is_some_and(|hold| hold.is_from_setting));
        assert_eq!(ask(&mut world, UpgradeAction::Finish).hold, None);
    }
    assert!(all_have(&world, (4, 1)));
}

#[test]
fn m12_the_time_of_a_hold_outlasts_restarts_and_begins_again_after_a_rollback() {
    let mut world = old_cluster();
    world.options = |options| options.hold = Some(Hold::For(3 * MINUTE));
    deploy(&mut world, 0..3, NEW);
    world.run(2 * MINUTE);
    deploy(&mut world, 0..3, OLD);
    // The log has the length of the hold.
    world.options = |_| ();
    deploy(&mut world, 0..3, NEW);
    world.run(2 * MINUTE);
    deploy(&mut world, 0..3, NEW);
    world.run(MINUTE / 2);
    assert!(all_have(&world, BEFORE));
    world.run(MINUTE);
    assert!(all_have(&world, AFTER));
    assert_eq!(world.counter("upgrade_held"), 0);
}

#[test]
fn m12_a_manual_hold_outlasts_its_setting_a_rollback_and_a_further_release() {
    let mut world = old_cluster();
    world.options = |options| options.hold = Some(Hold::UntilFinished);
    deploy(&mut world, 0..3, NEW);
    world.options = |_| ();
    deploy(&mut world, [0], OLD);
    deploy(&mut world, [0], NEW);
    let hotfix: Program = &[("lock", 1), ("map", 4)];
    deploy(&mut world, 0..2, hotfix);
    assert!(all_have(&world, BEFORE));
    assert!(ask(&mut world, UpgradeAction::Finish).hold.is_some(), "one server lacks the hotfix");
    deploy(&mut world, [2], hotfix);
    assert!(all_have(&world, AFTER));
}

#[test]
fn m12_a_hold_that_no_leader_could_end_on_time_begins_again() {
    let mut world = old_cluster();
    world.options = |options| options.hold = Some(Hold::For(MINUTE));
    deploy(&mut world, 0..3, NEW);
    // Writes move the cluster time on, as they do while servers run that know no holds.
    let client = world.client(None);
    world.crash(2);
    world.run(4 * MINUTE);
    world.write(client, "a");
    deploy(&mut world, [2], NEW);
    assert!(all_have(&world, BEFORE));
    world.run(MINUTE);
    assert!(all_have(&world, AFTER));
}

#[test]
fn m12_a_hold_that_no_upgrade_has_used_ends_on_time() {
    let mut world = old_cluster();
    ask(&mut world, UpgradeAction::Hold(Hold::UntilFinished));
    ask(&mut world, UpgradeAction::Hold(Hold::For(WHILE)));
    world.run(2 * WHILE);
    assert_eq!(ask(&mut world, UpgradeAction::Status).hold, None);
    assert_eq!(finishes(&world), 0);
}

#[test]
fn m2_a_server_stops_at_a_feature_of_a_later_version() {
    const LATER: Program = &[("(0.2.0 example)", 1), ("map", 2)];
    let mut world = formed([LATER; 3]);
    world.until("levels", |world| all_have(world, BEFORE));
    // This program stands for a later version, because it offers the feature.
    assert!(world.servers.iter().all(|server| server.stopped.is_none()));
    deploy(&mut world, [0], OLD);
    let Some(StopReason::Outdated(reason)) = &world.servers[0].stopped else { panic!("it runs") };
    assert!(reason.contains("(0.2.0 example)") && reason.contains(env!("CARGO_PKG_VERSION")), "{reason}");
}

#[test]
fn m2_a_restore_refuses_a_feature_of_a_later_version() {
    for (kind, is_refused) in
        [("(0.2.0 example)", true), ("(transactions)", false), ("(hold) 1", false), ("lock", false)]
    {
        let raise = SessionEntry::RaiseLevel(RaiseLevel { kind: kind.into(), level: 1, decided_in: Term(1) });
        let id = EntryId::new(Term(1), Index(1));
        let entry = Entry { id, time: ClusterTime::ZERO, kind: EntryKind::Session, payload: raise.encode() };
        let mut table = Table::new(Limits { sessions: 1, window: 1 });
        assert_eq!(replay(&mut table, &mut Journal::of_kinds(OLD), &[entry]).is_err(), is_refused, "{kind}");
    }
}

#[test]
fn m2_a_server_of_an_earlier_version_can_not_join() {
    let mut world = formed([&[("(transactions)", 1), ("map", 2)]; 3]);
    world.until("levels", |world| all_have(world, BEFORE));
    for (feature_level, members) in [(OLDEST_LEVEL - 1, 3), (FEATURE_LEVEL, 4)] {
        let incarnation = Incarnation(77);
        let hello = Hello { role: Role::Peer, incarnation, feature_level, ..client(None) };
        let (peer_address, client_address) = ("new:1".into(), "new:1".into());
        let joining =
            NewMember { incarnation, peer_address, client_address, kind: MemberKind::Voter, priority: 0 };
        let (_, heard) =
            world.exchange(None, &[Frame::Hello(hello), Frame::Bootstrap(BootstrapMessage::Join(joining))]);
        let is_refusal = |frame: &Frame| matches!(frame, Frame::Refusal(it) if it.reason == RefusalReason::Version && it.detail.contains("0.2.0 or later"));
        assert_eq!(heard.iter().any(is_refusal), members == 3, "{heard:?}");
        world.run(WHILE);
        assert_eq!(world.status(0).members.len(), members);
    }
}
