//! Tests what `atomix member` does when `--timeout` expires, and when the response to a change is lost.

use std::sync::Arc;
use std::time::Duration;

use atomix::{Replica, ServerId};
use atomix_storage::MemoryStorage;
use tokio::time::sleep;

use super::*;
use crate::args::Command;
use crate::exit::Exit::{self, OutcomeUnknown, Refused, Unreachable};
use crate::fixture::proxy::{Held, Scope};
use crate::fixture::{Fixture, NEWCOMER, Outcome, TIMEOUT, parse};

/// What goes wrong while a command runs.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// No server responds.
    Silence,
    /// Only one voter is running.
    NoLeader,
    /// The proxy stalls after forwarding this many changes.
    Stall(usize, Held, Scope),
    /// The new server is never started.
    NoNewcomer,
    /// The new server stops just before it is added, so it never catches up.
    NewcomerStops,
}

/// Returns an operator that sends its requests to the server with the number `first` before any other.
fn operator(fixture: &Fixture, first: usize) -> Operator {
    let mut options = fixture.options.clone();
    options.cluster.swap(0, first);
    let network = Arc::new(fixture.proxy.network.clone());
    Operator::over(network.clone(), move || Ok(network.clone()), &options)
}

async fn leader(fixture: &Fixture) -> atomix::Status {
    fixture.cluster.replica(fixture.cluster.leader().await.unwrap()).unwrap().status()
}

/// Returns the ID of a voter that isn't the leader.
async fn follower(fixture: &Fixture) -> ServerId {
    let leader = leader(fixture).await;
    leader.members.iter().map(|member| member.id).find(|id| Some(*id) != leader.server).unwrap()
}

/// Returns the numbers of voters and of learners.
async fn members(fixture: &Fixture) -> [usize; 2] {
    let members = leader(fixture).await.members;
    [MemberKind::Voter, MemberKind::Learner].map(|kind| members.iter().filter(|it| it.kind == kind).count())
}

/// Starts a server that waits to be added.
async fn start_newcomer(fixture: &Fixture) -> Replica {
    let servers = fixture.options.cluster.iter().map(String::as_str).chain([NEWCOMER]);
    let builder =
        Replica::builder(NEWCOMER).transport(fixture.cluster.transport()).host(fixture.cluster.host());
    Box::pin(builder.storage(Box::new(MemoryStorage::new())).bootstrap(Vec::from_iter(servers)))
        .await
        .unwrap()
}

/// Runs a command against three voters, and returns its outcome and the members after the fault has ended.
async fn run_with_fault(line: &str, fault: Fault) -> (Outcome, [usize; 2]) {
    let mut fixture = Fixture::start(3).await;
    let line = line.replace("FOLLOWER", &follower(&fixture).await.to_string()).replace("NEWCOMER", NEWCOMER);
    let Command::Member(args) = parse(&line) else { panic!("{line}") };
    let first = fixture.cluster.leader().await.unwrap();
    let needs_newcomer = matches!(args, Member::Add(_)) && !matches!(fault, Fault::NoNewcomer);
    let mut newcomer = if needs_newcomer { Some(start_newcomer(&fixture).await) } else { None };
    match fault {
        Fault::Silence => fixture.proxy.stall(),
        Fault::NoLeader => {
            for server in 0..2 {
                fixture.cluster.kill(server).await.unwrap();
            }
            sleep(2 * TIMEOUT).await;
        }
        Fault::Stall(skip, held, scope) => fixture.proxy.stall_after(skip, held, scope),
        Fault::NoNewcomer => {}
        Fault::NewcomerStops => fixture.proxy.stall_after(0, Held::Request, Scope::Connection),
    }
    let stop_newcomer = async {
        if matches!(fault, Fault::NewcomerStops) {
            fixture.proxy.stalled().await;
            newcomer.take().unwrap().shutdown().await.unwrap();
            fixture.proxy.heal();
        }
    };
    let (outcome, ()) =
        tokio::join!(Outcome::of(Box::pin(execute(&args, operator(&fixture, first)))), stop_newcomer);
    if matches!(fault, Fault::NoLeader) {
        Box::pin(fixture.cluster.restart(0)).await.unwrap();
    }
    fixture.proxy.heal();
    sleep(TIMEOUT).await;
    (outcome, members(&fixture).await)
}

/// Checks rows that consist of a command line, a fault, the exit code, part of the message, and the final
/// numbers of voters and learners.
async fn check(rows: &[(&str, Fault, Exit, &str, [usize; 2])]) {
    let mut failures = Vec::new();
    for &(line, fault, exit, words, expected) in rows {
        let (outcome, members) = Box::pin(run_with_fault(line, fault)).await;
        // After its deadline, a command finishes its pause or request. If it sent a change, it also queries
        // the members once more, which takes another timeout if nobody responds.
        let last_query =
            if matches!(fault, Fault::Stall(_, _, Scope::Network)) { TIMEOUT } else { Duration::ZERO };
        let is_on_time = outcome.took_between(TIMEOUT, TIMEOUT + Duration::from_millis(250) + last_query);
        if !outcome.is(exit, words) || !is_on_time || members != expected {
            failures.push(format!("`{line}`, {fault:?}: {outcome:?}; voters and learners: {members:?}"));
        }
    }
    assert!(failures.is_empty(), "these rows had the wrong outcome:\n{}", failures.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn a_command_that_finds_no_leader_changes_nothing() {
    check(&[
        ("member list", Fault::Silence, Unreachable, "no server answered", [3, 0]),
        ("member remove FOLLOWER", Fault::Silence, Unreachable, "no server answered", [3, 0]),
        ("member remove FOLLOWER", Fault::NoLeader, Unreachable, "leader", [3, 0]),
        ("member plan --remove FOLLOWER", Fault::NoLeader, Unreachable, "leader", [3, 0]),
        ("member transfer", Fault::NoLeader, Unreachable, "leader", [3, 0]),
        ("member add NEWCOMER", Fault::NoLeader, Unreachable, "the cluster has no leader", [3, 0]),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_change_without_a_response_is_unknown_until_the_leader_shows_it() {
    let stall = |held, scope| Fault::Stall(0, held, scope);
    let [remove, demote] = ["member remove FOLLOWER", "member demote FOLLOWER"];
    let advice = "`atomix member list`";
    check(&[
        (remove, stall(Held::Request, Scope::Network), OutcomeUnknown, advice, [2, 0]),
        (remove, stall(Held::Request, Scope::Connection), OutcomeUnknown, advice, [2, 0]),
        (demote, stall(Held::Response, Scope::Network), OutcomeUnknown, advice, [2, 1]),
        (demote, stall(Held::Response, Scope::Connection), Exit::Ok, "", [2, 1]),
        ("member plan --remove FOLLOWER", stall(Held::Request, Scope::Connection), Unreachable, "", [3, 0]),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_transfer_without_a_response_is_unknown_until_the_new_leader_shows_up() {
    let stall = |held, scope| Fault::Stall(0, held, scope);
    let [named, any] = ["member transfer FOLLOWER", "member transfer"];
    check(&[
        (named, stall(Held::Request, Scope::Connection), OutcomeUnknown, "`atomix status`", [3, 0]),
        (any, stall(Held::Request, Scope::Connection), OutcomeUnknown, "`atomix status`", [3, 0]),
        (named, stall(Held::Response, Scope::Network), OutcomeUnknown, "`atomix status`", [3, 0]),
        (named, stall(Held::Response, Scope::Connection), Exit::Ok, "", [3, 0]),
        (any, stall(Held::Response, Scope::Connection), Exit::Ok, "", [3, 0]),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn adding_a_server_times_out_in_each_stage() {
    let add = "member add NEWCOMER";
    check(&[
        (add, Fault::NoNewcomer, Unreachable, "start the new server first", [3, 0]),
        (add, Fault::Stall(0, Held::Request, Scope::Connection), OutcomeUnknown, "", [3, 1]),
        (add, Fault::NewcomerStops, Refused, "is still a learner", [3, 1]),
        (add, Fault::Stall(1, Held::Request, Scope::Connection), OutcomeUnknown, "", [4, 0]),
    ])
    .await;
}

/// The command may only conclude that a change is lost if the leader that could still make it is gone.
#[tokio::test(start_paused = true)]
async fn a_change_that_is_delayed_on_its_way_to_a_new_leader_is_not_reported_as_lost() {
    let fixture = Fixture::start(3).await;
    let successor = (fixture.cluster.leader().await.unwrap() + 1) % 3;
    let mut first = operator(&fixture, successor);
    let configuration = first.view().await.unwrap().configuration;
    operator(&fixture, successor).transfer(Some(&fixture.options.cluster[successor])).await.unwrap();
    let remove = vec![follower(&fixture).await];
    let change = Change { expected: configuration.index, remove, ..Change::default() };
    fixture.proxy.stall_after(0, Held::Request, Scope::Connection);
    let outcome =
        Outcome::of(Box::pin(async { first.make(&change).await?.map(drop).map_err(refusal) })).await;
    fixture.settle().await;
    assert_eq!(members(&fixture).await, [2, 0]);
    assert!(outcome.is(OutcomeUnknown, ""), "the change was made after {outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn a_change_is_reported_as_lost_each_time_that_its_leader_fails() {
    let mut fixture = Fixture::start(3).await;
    fixture.options.timeout = 60 * TIMEOUT;
    for failure in ["first failure", "second failure"] {
        let doomed = fixture.cluster.leader().await.unwrap();
        let mut operator = operator(&fixture, doomed);
        let expected = operator.view().await.unwrap().configuration.index;
        let change = Change { expected, remove: vec![follower(&fixture).await], ..Change::default() };
        fixture.proxy.stall_after(0, Held::Request, Scope::Connection);
        let make = Box::pin(async { operator.make(&change).await?.map(drop).map_err(refusal) });
        let kill = async {
            fixture.proxy.stalled().await;
            fixture.cluster.kill(doomed).await.unwrap();
        };
        let (outcome, ()) = tokio::join!(Outcome::of(make), kill);
        assert!(outcome.is(Refused, "nothing was changed"), "{failure}: {outcome:?}");
        Box::pin(fixture.cluster.restart(doomed)).await.unwrap();
        fixture.settle().await;
        assert_eq!(members(&fixture).await, [3, 0], "{failure}");
    }
}
