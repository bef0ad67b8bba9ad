//! Tests clients behind a tunnel or a load balancer. Anything that these clients send directly to a server's
//! own address is silently dropped.

use std::cell::Cell;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use atomix::admin::{ManageAction, ManageOutcome, manage_over};
use atomix::{Atomix, ClientState, MemberKind, cluster_counters_over, cluster_status_over, with_relays};
use atomix_programs::{coarse_if_small, simulate, simulate_known};
use atomix_sim::{Fault, Process, Result, World, mark};
use tokio::time::{sleep, timeout};

use crate::drivers::{SECOND, script};

const SERVERS: [&str; 3] = ["server-1", "server-2", "server-3"];
const DOOR: &str = "door:80";
/// Longer than each scenario.
const ALWAYS: Duration = Duration::from_secs(300);

/// Starts a proxy that leads each connection to the next of these machines.
fn door(world: &mut World, machines: &[&str]) {
    let servers: Vec<String> = machines.iter().map(|machine| format!("{machine}:8701")).collect();
    world.processes(["door"], async move |process| {
        let mut listener = process.transport().listen(DOOR).await?;
        for server in servers.clone().into_iter().cycle() {
            let near = listener.accept().await?;
            tokio::spawn(async move {
                let Ok(far) = process.transport().connect(&server).await else { return };
                for (mut from, mut to) in [(near.receiver, far.sender), (far.receiver, near.sender)] {
                    tokio::spawn(async move {
                        let mut frames = Vec::new();
                        while from.receive(&mut frames).await == Ok(true)
                            && to.send(&mut frames).await.is_ok()
                        {}
                    });
                }
            });
        }
        Ok(())
    });
}

fn follower(world: &mut World) -> &'static str {
    let leader = world.leader();
    SERVERS.into_iter().find(|server| *server != leader).expect("there are three")
}

/// Runs a program once on the machine `visitor`, which reaches no server.
fn from_outside<T: 'static>(
    world: &mut World,
    program: impl AsyncFnOnce(Process) -> Result<T> + 'static,
) -> T {
    world.complete("visitor", SECOND, async |_| Ok(()));
    world.partition(&["visitor"], &SERVERS, ALWAYS);
    // The limit of a command with `--timeout 4s`.
    world.complete("visitor", 4 * SECOND, program)
}

async fn connect(process: Process) -> Result<Atomix> {
    Ok(process.client().connect(DOOR).await?)
}

fn counter(world: &mut World, server: &str, name: &'static str) -> u64 {
    let address = format!("{server}:8701");
    world.complete("monitor", SECOND, async move |process| {
        let counters = cluster_counters_over(process.transport(), address).await?;
        Ok(counters.into_iter().find(|(found, _)| found == name).expect("such a counter").1)
    })
}

#[test]
fn s17_a_command_and_each_request_of_an_operator_work_from_outside() {
    simulate_known(&[], 4, &[2, 3], |world| {
        world.cluster(3);
        let follower = follower(world);
        let has_balancer = world.seed() % 2 == 0;
        door(world, &if has_balancer { SERVERS.to_vec() } else { vec![follower] });
        world.run_for(SECOND);
        for round in 1..=3 {
            let count = from_outside(world, async |process| {
                let atomix = connect(process).await?;
                atomix.long("/count").await?.add_and_get(1).await?;
                Ok(atomix.long("/count").await?.get().await?)
            });
            assert_eq!(count, round);
            from_outside(world, async |process| {
                let transport = with_relays(process.transport(), DOOR);
                for member in cluster_status_over(transport.clone(), DOOR).await?.members {
                    let status = cluster_status_over(transport.clone(), member.client_address).await?;
                    assert_eq!(status.server, Some(member.id));
                }
                Ok(())
            });
            let outcome = from_outside(world, async |process| {
                Ok(manage_over(process.transport(), DOOR, ManageAction::Transfer(None), 4 * SECOND).await?)
            });
            assert!(matches!(outcome, ManageOutcome::Transferred(_)), "{outcome:?}");
        }
    });
}

#[test]
fn s17_a_client_that_lists_all_servers_and_reaches_one_is_served() {
    simulate(&[], 6, |world| {
        world.cluster(5);
        let leader = world.leader();
        let mut hidden: Vec<String> = (1..=5).map(|number| format!("server-{number}")).collect();
        hidden.remove(hidden.iter().rposition(|server| *server != leader).expect("a follower"));
        world.complete("visitor", SECOND, async |_| Ok(()));
        world.partition(&["visitor"], &hidden.iter().map(String::as_str).collect::<Vec<_>>(), ALWAYS);
        world.complete("visitor", 4 * SECOND, async |process| {
            Ok(process.atomix().await?.long("/count").await?.add_and_get(1).await?)
        });
        let outcome = world.complete("visitor", 4 * SECOND, async |process| {
            let action = ManageAction::Transfer(None);
            Ok(manage_over(process.transport(), process.servers(), action, 4 * SECOND).await?)
        });
        assert!(matches!(outcome, ManageOutcome::Transferred(_)), "{outcome:?}");
    });
}

#[test]
fn s17_a_reserve_member_serves_clients_and_operators() {
    script(|world| {
        world.cluster(3);
        world.processes(["spare"], async |process| {
            let replica = process.replica().member_kind(MemberKind::Reserve).join(process.servers()).await?;
            Err(replica.failed().await.into())
        });
        door(world, &["spare"]);
        world.run_for(4 * SECOND);
        from_outside(world, async |process| {
            Ok(connect(process).await?.long("/count").await?.add_and_get(1).await?)
        });
        let outcome = from_outside(world, async |process| {
            Ok(manage_over(process.transport(), DOOR, ManageAction::Transfer(None), 4 * SECOND).await?)
        });
        assert!(matches!(outcome, ManageOutcome::Transferred(_)), "{outcome:?}");
    });
}

#[test]
fn s17_a_session_and_its_events_outlast_each_loss_of_a_leader() {
    simulate_known(&[], 4, &[2, 3], |world| {
        coarse_if_small(world);
        world.cluster(3);
        let follower = follower(world);
        let has_balancer = world.seed() % 2 == 0;
        door(world, &if has_balancer { SERVERS.to_vec() } else { vec![follower] });
        let received = Rc::new(Cell::new(0));
        let count = received.clone();
        world.processes(["alice"], async move |process| {
            let atomix = connect(process).await.expect("a session");
            let _guard = atomix.lock("/lock").await?.lock().await?;
            let topic = atomix.topic::<u64>("/news").await?;
            let mut news = topic.on_message().await?;
            for number in 1.. {
                topic.publish(&number).await.expect("the session goes on");
                assert_eq!(news.next().await.expect("the session goes on"), number);
                count.set(number);
                sleep(SECOND / 5).await;
            }
            Ok(())
        });
        world.partition(&["alice"], &SERVERS, ALWAYS);
        for fault in [Fault::Pause, Fault::Crash, Fault::ChangeLeader, Fault::PowerCut, Fault::Isolate] {
            world.run_for(3 * SECOND);
            let leader = world.leader();
            let before = received.get();
            world.inject(&leader, fault, 2 * SECOND);
            world.run_until(8 * SECOND, || received.get() > before + 2);
        }
    });
}

#[test]
fn s17_commands_from_outside_count_once_under_drawn_faults() {
    simulate(&["added from outside"], 2, |world| {
        coarse_if_small(world);
        world.cluster(3);
        door(world, &SERVERS);
        let begun = Rc::new(Cell::new(0));
        let done = Rc::new(Cell::new(0));
        let counts = (begun.clone(), done.clone());
        world.processes(["alice", "bob"], async move |process| {
            let count = connect(process).await?.long("/count").await?;
            loop {
                let least = counts.1.get();
                counts.0.set(counts.0.get() + 1);
                let sum = count.add_and_get(1).await?;
                assert!(least < sum && sum <= counts.0.get(), "a command is lost or counts twice");
                counts.1.set(counts.1.get() + 1);
                mark("added from outside");
                sleep(SECOND / 5).await;
            }
        });
        world.partition(&["alice", "bob"], &SERVERS, ALWAYS);
        world.run_with_faults(test_sizes::per_seed(15, 30) * SECOND);
        let before = done.get();
        world.run_until(60 * SECOND, || done.get() > before + 10);
    });
}

#[test]
fn s17_a_relayed_client_moves_to_the_leader_without_a_suspension() {
    script(|world| {
        coarse_if_small(world);
        world.cluster(3);
        let follower = follower(world);
        door(world, &[follower]);
        world.processes(["alice"], async |process| {
            let atomix = connect(process).await?;
            let mut states = atomix.states();
            states.wait_for(|state| matches!(state, ClientState::Connected { .. })).await?;
            states.changed().await?;
            panic!("the state has changed to {:?}", *states.borrow())
        });
        world.partition(&["alice"], &SERVERS, 5 * SECOND);
        world.run_for(20 * SECOND);
        assert_eq!(counter(world, follower, "relayed_connections_total"), 1);
        world.inject("door", Fault::Crash, 10 * SECOND);
        world.run_for(7 * SECOND);
    });
}

#[test]
fn a8_a_relay_holds_few_results_for_a_client_that_does_not_read() {
    const VALUE_BYTES: usize = 200_000;
    simulate(&["all answered"], 1, |world| {
        world.cluster(3);
        let follower = follower(world);
        door(world, &[follower]);
        let has_asked = Rc::new(Cell::new(false));
        let asked = has_asked.clone();
        world.processes(["alice"], async move |process| {
            let value = connect(process).await?.value::<String>("/large").await?;
            value.set(&"x".repeat(VALUE_BYTES)).await?;
            let reads: Vec<_> = (0..150).map(|_| value.get()).collect();
            sleep(SECOND / 1_000).await;
            asked.set(true);
            for read in reads {
                timeout(20 * SECOND, read).await??;
            }
            mark("all answered");
            pending().await
        });
        world.partition(&["alice"], &SERVERS, ALWAYS);
        world.run_until(10 * SECOND, || has_asked.get());
        world.inject("alice", Fault::Pause, 3 * SECOND);
        world.run_for(2 * SECOND);
        let received = counter(world, follower, "received_bytes_total");
        assert!((8 << 20..12 << 20).contains(&received), "the relay has received {received} bytes");
        world.run_for(15 * SECOND);
    });
}
