//! Tests what the commands for resources do when `--timeout` or `--wait` expires.

use std::time::Duration;

use atomix::coordination::Permit;
use atomix::messaging::{DistributedTopic, Messages};
use atomix::resource::encoding::Any;
use atomix::{Atomix, DistributedMap, LockGuard};
use atomix_http::transactions::Plan;
use tokio::time::sleep;

use super::coordination::{acquire, await_latch, lock, pass, share};
use super::management::{delete_all, delete_one};
use super::revocation::{end_session_with, revoke_with};
use super::{topic, txn};
use crate::args::{Barrier, Command, EndSession, Latch, Lock, Semaphore, Session, Topic};
use crate::exit::Exit::{self, OutcomeUnknown, Refused, Unreachable};
use crate::exit::Result;
use crate::fixture::stages::{Scene, Stage, check_stages};
use crate::fixture::{Fixture, Outcome, TIMEOUT, parse};

const PUT: &str = r#"txn {"then":[{"op":"map_put","path":"/maps/a","key":"k","value":2}]}"#;
const GET: &str = r#"txn {"read":[{"op":"map_get","path":"/maps/a","key":"k"}]}"#;
const GET_AND_PUT: &str = concat!(
    r#"txn {"read":[{"op":"map_get","path":"/maps/a","key":"k"}],"#,
    r#""then":[{"op":"map_put","path":"/maps/b","key":"k","value":2}]}"#
);

/// Another client, which holds `/lock` and the only permit of `/permits`, and has written to two maps.
struct Holder {
    atomix: Atomix,
    grants: Option<(LockGuard, Permit)>,
    maps: Vec<DistributedMap<String, u32>>,
}

impl Scene for Holder {
    async fn prepare(atomix: Atomix) -> Self {
        let guard = atomix.lock("/lock").await.unwrap().lock().await.unwrap();
        let permit = atomix.semaphore("/permits", 1).await.unwrap().acquire(1).await.unwrap();
        let mut maps = Vec::new();
        for path in ["/maps/a", "/maps/b"] {
            let map: DistributedMap<String, u32> = atomix.map(path).await.unwrap();
            map.put("k", &1).await.unwrap();
            maps.push(map);
        }
        Holder { atomix, grants: Some((guard, permit)), maps }
    }

    async fn state(&self) -> String {
        let Ok(participants) = self.atomix.participants("/").await else { return "no session".into() };
        let participants = Vec::from_iter(participants.iter().map(|it| (&it.path, it.role, it.is_revoked)));
        let mut values = Vec::new();
        for map in &self.maps {
            values.push(map.get("k").await.ok().flatten());
        }
        format!("{participants:?} {values:?}")
    }

    async fn execute(atomix: &Atomix, command: &Command) -> Result {
        match command {
            Command::Lock(Lock::Run { at, shared: false, wait, .. }) => {
                lock(atomix, at, wait).await.map(drop)
            }
            Command::Lock(Lock::Run { at, wait, .. }) => share(atomix, at, wait).await.map(drop),
            Command::Semaphore(Semaphore::Run { at, permits, take, wait, .. }) => {
                acquire(atomix, &atomix.semaphore(&at.path, *permits).await?, *take, at, wait).await.map(drop)
            }
            Command::Barrier(Barrier::Wait { look, parties, wait }) => {
                let path = &look.at.path;
                pass(&atomix.barrier(path, *parties).await?, path, *parties, *wait).await.map(drop)
            }
            Command::Latch(Latch::Wait { latch, wait }) => await_latch(atomix, latch, *wait).await,
            Command::Delete { at, force, recursive: false } => {
                delete_one(atomix, &at.path, *force, at.cluster.timeout).await.map(drop)
            }
            Command::Delete { at, force, .. } => {
                delete_all(atomix, &atomix.keys(&at.path).await?, *force, at.cluster.timeout).await
            }
            Command::Revoke(args) => revoke_with(atomix, args).await,
            Command::Session(Session::End(args)) => {
                // The holder's session ID isn't known when the row is written.
                let session = atomix.participants_at("/lock").await?[0].client.session.0;
                let cluster = args.cluster.clone();
                end_session_with(atomix, &EndSession { session, cluster, ..*args }).await
            }
            Command::Txn(args) => {
                // A command line is split at spaces, so the rows write `map put` as `map_put`.
                let json = args.transaction.as_deref().unwrap().replace('_', " ");
                let plan = Plan::parse(&super::values::typed(&json, true)?).unwrap();
                txn::execute(atomix, &plan, args.cluster.timeout).await.map(drop)
            }
            other => panic!("no table covers {other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_for_a_lock_or_permit_times_out_in_each_stage() {
    // The request may be granted, but closing the session releases the grant.
    let request = Stage::harmless("request", OutcomeUnknown);
    let compare = Stage::harmless("compare the number of permits", Unreachable);
    let stages = [Stage::CONNECT, Stage::OPEN, request];
    check_stages::<Holder>(&[
        ("lock run /free --no-wait -- true", &stages),
        ("lock run /free --shared --no-wait -- true", &stages),
        (
            "semaphore run /free --permits 1 --no-wait -- true",
            &[Stage::CONNECT, Stage::OPEN, compare, request],
        ),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_deletion_times_out_in_each_stage() {
    let list = Stage::harmless("list a page of the folder", Unreachable);
    let revoked = Stage::unknown("wait for the release").saying("/lock was revoked").polling();
    check_stages::<Holder>(&[
        ("delete /maps/a", &[Stage::CONNECT, Stage::unknown("delete")]),
        ("delete /lock --force", &[Stage::CONNECT, Stage::unknown("revoke"), revoked]),
        (
            "delete /maps --recursive",
            &[Stage::CONNECT, list, list, Stage::unknown("first"), Stage::unknown("second")],
        ),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_revocation_times_out_in_each_stage() {
    let find = Stage::harmless("find the session", Unreachable);
    let wait = Stage::unknown("wait").saying("the cluster will finish this automatically").polling();
    check_stages::<Holder>(&[
        ("revoke /lock", &[Stage::CONNECT, Stage::unknown("revoke"), wait]),
        ("session end 1", &[Stage::CONNECT, find, Stage::unknown("end"), wait]),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_transaction_times_out_in_each_stage() {
    let read = Stage::harmless("read", Unreachable);
    check_stages::<Holder>(&[
        (GET, &[Stage::CONNECT, Stage::OPEN, read]),
        (PUT, &[Stage::CONNECT, Stage::OPEN, Stage::unknown("commit")]),
    ])
    .await;
}

/// Something that happens while a command is waiting, at the given millisecond.
#[derive(Clone, Copy, Debug)]
enum Event {
    Nothing,
    /// The holder releases its lock and permit, opens the latch and arrives at the barrier.
    Release(u64),
    Outage(u64),
}

/// Checks rows that consist of a command line, an event, and the expected time in milliseconds, exit code and
/// part of the message.
async fn check_waits(rows: &[(&str, Event, u64, Exit, &str)]) {
    let mut failures = Vec::new();
    for &(line, event, time, exit, words) in rows {
        let command = parse(line);
        let fixture = Fixture::start(1).await;
        let mut holder = Box::pin(Holder::prepare(fixture.cluster.client().await.unwrap())).await;
        let before = holder.state().await;
        let happen = Box::pin(async {
            match event {
                Event::Nothing => {}
                Event::Release(at) => {
                    sleep(Duration::from_millis(at)).await;
                    holder.grants = None;
                    holder.atomix.latch("/latch", 1).await.unwrap().count_down(1).await.unwrap();
                    holder
                        .atomix
                        .barrier("/barrier", 2)
                        .await
                        .unwrap()
                        .wait_for(Duration::ZERO)
                        .await
                        .unwrap();
                }
                Event::Outage(at) => {
                    sleep(Duration::from_millis(at)).await;
                    fixture.proxy.stall();
                }
            }
        });
        let run = fixture.run(async |atomix| Box::pin(Holder::execute(atomix, &command)).await);
        let (outcome, ()) = tokio::join!(run, happen);
        fixture.settle().await;
        let has_left_traces = matches!(exit, Refused | Unreachable) && holder.state().await != before;
        if !outcome.is(exit, words) || !outcome.took(Duration::from_millis(time)) || has_left_traces {
            failures.push(format!("`{line}`, {event:?}: {outcome:?}; the state is {}", holder.state().await));
        }
    }
    assert!(failures.is_empty(), "these waits had the wrong outcome:\n{}", failures.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn only_the_wait_option_limits_the_wait_for_a_lock_or_permit() {
    for command in ["lock run /lock", "lock run /lock --shared", "semaphore run /permits --permits 1"] {
        let [unlimited, limited, immediate] =
            ["", "--wait 3s", "--no-wait"].map(|option| format!("{command} {option} -- true"));
        check_waits(&[
            (&unlimited, Event::Release(20_000), 20_000, Exit::Ok, ""),
            (&limited, Event::Release(2_990), 2_990, Exit::Ok, ""),
            (&limited, Event::Nothing, 3_000, Refused, "is held by another client after 3000 ms: session"),
            // The command spends one more second trying to find out who the holder is.
            (&limited, Event::Outage(2_900), 4_000, Refused, "after 3000 ms; see `atomix"),
            (&immediate, Event::Nothing, 0, Refused, "is held by another client: session"),
        ])
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_wait_option_limits_the_wait_at_a_latch_or_barrier() {
    for (unlimited, words) in [
        ("latch wait /latch --count 1", "did not open in time"),
        ("barrier wait /barrier --parties 2", "arrived in time"),
    ] {
        let limited = format!("{unlimited} --wait 3s");
        check_waits(&[
            (unlimited, Event::Release(20_000), 20_000, Exit::Ok, ""),
            (&limited, Event::Release(2_990), 2_990, Exit::Ok, ""),
            (&limited, Event::Nothing, 3_000, Refused, words),
            (&limited, Event::Outage(2_900), 3_000, Refused, words),
        ])
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn commands_that_take_a_lock_away_wait_for_its_holder() {
    check_waits(&[
        ("delete /lock", Event::Nothing, 0, Refused, "--force"),
        ("delete /lock --force", Event::Release(990), 990, Exit::Ok, ""),
        ("delete /lock --force", Event::Nothing, 1_000, OutcomeUnknown, "has not released it"),
        ("revoke /lock --no-wait", Event::Nothing, 0, Exit::Ok, ""),
        ("session end 1 --no-wait", Event::Nothing, 0, Exit::Ok, ""),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_revocation_may_take_longer_than_the_timeout() {
    for line in ["revoke /lock --grace 20s", "session end 1"] {
        let fixture = Fixture::start(1).await;
        let _holder = Box::pin(Holder::prepare(fixture.cluster.client().await.unwrap())).await;
        let outcome = fixture.run(async |atomix| Box::pin(Holder::execute(atomix, &parse(line))).await).await;
        assert!(outcome.is(Exit::Ok, ""), "`{line}`: {outcome:?}");
        assert!(outcome.took_between(2 * TIMEOUT, Duration::from_secs(30)), "`{line}`: {outcome:?}");
        let holders = fixture.cluster.client().await.unwrap().participants_at("/lock").await.unwrap();
        assert!(holders.is_empty(), "`{line}` exited before the lock was free");
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_retries_conflicts_until_the_timeout() {
    for (row, writes, exit, words, earliest, written) in [
        ("the other writer stops in time", 80, Exit::Ok, "", 800, 2),
        ("the other writer never stops", 200, Refused, "kept conflicting", 1_000, 1),
    ] {
        let fixture = Fixture::start(1).await;
        let holder = Box::pin(Holder::prepare(fixture.cluster.client().await.unwrap())).await;
        fixture.proxy.set_latency(Duration::from_millis(10));
        let write = async {
            for value in 0..writes {
                holder.maps[0].put("k", &value).await.unwrap();
                sleep(Duration::from_millis(10)).await;
            }
        };
        let run = fixture.run(async |atomix| Box::pin(Holder::execute(atomix, &parse(GET_AND_PUT))).await);
        let (outcome, ()) = tokio::join!(run, write);
        // The margin covers the round trips for connecting and for the last attempt.
        let (earliest, margin) = (Duration::from_millis(earliest), Duration::from_millis(300));
        assert!(
            outcome.is(exit, words) && outcome.took_between(earliest, earliest + margin),
            "{row}: {outcome:?}"
        );
        assert_eq!(holder.maps[1].get("k").await.unwrap(), Some(written), "{row}");
    }
}

/// Another client, which follows `/topic`.
struct Subscriber(tokio::sync::Mutex<Messages<Any>>);

impl Scene for Subscriber {
    async fn prepare(atomix: Atomix) -> Self {
        let topic: DistributedTopic<Any> = atomix.get("/topic").await.unwrap();
        Subscriber(topic.on_message().await.unwrap().into())
    }

    async fn state(&self) -> String {
        format!("{:?}", tokio::time::timeout(TIMEOUT, self.0.lock().await.next()).await)
    }

    async fn execute(atomix: &Atomix, command: &Command) -> Result {
        let Command::Topic(Topic::Publish { value, atomic }) = command else { panic!("{command:?}") };
        topic::publish(atomix, &value.at, &Any::Null, *atomic).await.map(drop)
    }
}

#[tokio::test(start_paused = true)]
async fn publishing_times_out_in_each_stage() {
    let stages = [Stage::CONNECT, Stage::OPEN, Stage::unknown("publish")];
    check_stages::<Subscriber>(&[("topic publish /topic m", &stages)]).await;
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_subscriber_delays_only_an_atomic_message() {
    for (line, exit, time) in [
        ("topic publish /topic m", Exit::Ok, Duration::ZERO),
        ("topic publish /topic m --atomic", OutcomeUnknown, TIMEOUT),
    ] {
        let fixture = Fixture::start(1).await;
        let client = fixture.connect().await.unwrap();
        let _subscriber = Subscriber::prepare(client.clone()).await;
        fixture.proxy.stall();
        let publisher = fixture.cluster.client().await.unwrap();
        let outcome = Outcome::of(Box::pin(Subscriber::execute(&publisher, &parse(line)))).await;
        assert!(outcome.is(exit, "") && outcome.took(time), "`{line}`: {outcome:?}");
    }
}
