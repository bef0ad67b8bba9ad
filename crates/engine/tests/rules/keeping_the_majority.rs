//! Tests that the leader rejects a change to the voters if the change depends on a server that just stopped
//! (R7).

use std::time::Duration;

use atomix_engine::Input;
use atomix_protocol::bootstrap::BootstrapMessage;
use atomix_protocol::change::{Change, ChangeRefused};
use atomix_protocol::client::{ManageAction, ManageOutcome};
use atomix_protocol::codec::Frame;
use atomix_protocol::{GroupId, MemberKind, ServerId};

use crate::support::world::World;

/// Returns a cluster, and its servers with the leader first.
fn cluster(count: usize) -> (World, Vec<usize>) {
    let mut world = World::formed(count);
    world.run(Duration::from_secs(1));
    let leader = world.leader().expect("one");
    (world, (0..count).map(|step| (leader + step) % count).collect())
}

fn ask(world: &mut World, action: fn(Change) -> ManageAction, change: impl Fn(&mut Change)) -> ManageOutcome {
    let (leader, change) = world.change_at_leader(change);
    let desk = world.desk(leader);
    world.ordered(desk, 1, action(change))
}

#[track_caller]
fn assert_serves(world: &mut World) {
    world.run(Duration::from_secs(3));
    let client = world.client(None);
    assert_eq!(world.write(client, "a"), "1");
}

const ONE_OF_TWO: ChangeRefused = ChangeRefused::NoQuorum { answering: 1, voters: 2 };

#[test]
fn r7_a_healthy_voter_keeps_its_vote_just_after_another_has_stopped() {
    let changes: [fn(&mut Change, ServerId); 2] = [
        |change, id| change.remove = vec![id],
        |change, id| change.set_kind = vec![(id, MemberKind::Learner)],
    ];
    for stop in [World::crash, World::vanish] {
        for change in changes {
            // The change concerns the leader itself, or the other follower.
            for healthy in [0, 1] {
                let (mut world, servers) = cluster(3);
                let id = world.id(servers[healthy]);
                stop(&mut world, servers[2]);
                let outcome = ask(&mut world, ManageAction::Change, |asked| change(asked, id));
                assert_eq!(outcome, ManageOutcome::ChangeRefused(ONE_OF_TWO));
                assert_serves(&mut world);
            }
        }
    }
}

#[test]
fn r7_a_new_leader_waits_for_the_first_answer_of_a_voter_that_a_change_needs() {
    let (mut world, servers) = cluster(3);
    let [former, next, slow] = servers[..] else { unreachable!() };
    let (former_id, next_id) = (world.id(former), world.id(next));
    world.cut(next, slow);
    let desk = world.desk(former);
    assert_eq!(
        world.ordered(desk, 1, ManageAction::Transfer(Some(next_id))),
        ManageOutcome::Transferred(next_id)
    );
    world.run(Duration::from_millis(20));

    let (_, change) = world.change_at_leader(|change| change.remove = vec![former_id]);
    let desk = world.desk(next);
    world.order(desk, 2, ManageAction::Change(change));
    world.run(Duration::from_millis(10));
    world.heal();
    world.until("the answer", |world| world.outcome(desk, 2).is_some());
    let outcome = world.outcome(desk, 2);
    assert!(matches!(outcome, Some(ManageOutcome::Changed(_))), "{outcome:?}");
}

#[test]
fn r7_a_plan_does_not_count_a_voter_that_has_just_stopped() {
    let (mut world, servers) = cluster(3);
    let id = world.id(servers[1]);
    world.vanish(servers[2]);
    let ManageOutcome::Planned(plan) = ask(&mut world, ManageAction::Plan, |change| change.remove = vec![id])
    else {
        panic!("no plan")
    };
    assert_eq!((plan.before.answering, plan.refused), (2, Some(ONE_OF_TWO)));
}

#[test]
fn r7_a_learner_that_has_just_stopped_is_not_promoted() {
    let (mut world, servers) = cluster(2);
    let id = world.id(servers[1]);
    world.changed(|change| change.set_kind = vec![(id, MemberKind::Learner)]);
    world.run(Duration::from_secs(1));
    world.vanish(servers[1]);
    let outcome =
        ask(&mut world, ManageAction::Change, |change| change.set_kind = vec![(id, MemberKind::Voter)]);
    assert_eq!(outcome, ManageOutcome::ChangeRefused(ChangeRefused::NotCaughtUp { server: id, behind: 0 }));
    assert_serves(&mut world);
}

#[test]
fn r7_a_joiner_that_stops_after_its_request_for_a_vote_does_not_get_it() {
    for stops in [false, true] {
        let (mut world, servers) = cluster(2);
        let (leader, learner) = (servers[0], servers[1]);
        let id = world.id(learner);
        world.changed(|change| change.set_kind = vec![(id, MemberKind::Learner)]);
        world.run(Duration::from_secs(1));
        let request = Frame::Bootstrap(BootstrapMessage::Join(world.newcomer(learner, MemberKind::Voter)));
        if stops {
            world.vanish(learner);
        }
        world.step(
            leader,
            Input::Frames(world.accepted[&(learner, leader)], vec![request.encode(GroupId::DEFAULT)]),
        );
        assert_serves(&mut world);
        assert_eq!(world.voters(leader).len(), if stops { 1 } else { 2 });
    }
}

#[test]
fn r7_a_voter_that_has_just_stopped_is_removed_without_waiting_for_it() {
    let (mut world, servers) = cluster(3);
    let id = world.id(servers[2]);
    world.vanish(servers[2]);
    let begin = world.now;
    let outcome = ask(&mut world, ManageAction::Change, |change| change.remove = vec![id]);
    assert!(matches!(outcome, ManageOutcome::Changed(_)), "{outcome:?}");
    assert!(world.now.since(begin) < Duration::from_millis(50));
}

#[test]
fn r7_a_leader_that_was_just_cut_off_logs_no_change_of_the_voters() {
    let (mut world, servers) = cluster(3);
    let others = [1, 2].map(|place| world.id(servers[place])).to_vec();
    world.isolate(servers[0]);
    let outcome = ask(&mut world, ManageAction::Change, |change| change.remove = others.clone());
    assert!(matches!(outcome, ManageOutcome::ChangeRefused(ChangeRefused::NotLeader { .. })), "{outcome:?}");
    assert!(!world.status(servers[0]).joint);
}
