//! Tests that starting clones of a running service's machines never affects the original service.
//!
//! The test never starts a clone that has no distinguishing name while its original is unreachable, because
//! no server could tell that situation apart from the original moving to a new address.

use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use atomix::{Error, MemberKind, ReplicaBuilder};
use atomix_sim::{Fault, Process, Result, Simulation, World};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{MARK, check_server, leave_mark};
use crate::SECOND;
use crate::instances::{check_writes, observe, settle, write};

/// The names of the service and of the clones. Different ones come twice, because only such clones go on.
const NAMES: [(Option<&str>, Option<&str>); 6] = [
    (Some("shop"), Some("shop")),
    (Some("shop"), Some("drill")),
    (None, None),
    (Some("shop"), Some("drill")),
    (Some("shop"), None),
    (None, Some("drill")),
];
/// The duration of a fault that does not end during a run.
const FOR_GOOD: Duration = Duration::from_secs(3_600);

/// The clones that have stopped at each of their starts.
static STOPPED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
/// The clones of voters.
static VOTERS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
/// Whether a client that was sent to a clone has written.
static HAS_REHEARSED: Mutex<bool> = Mutex::new(false);

#[derive(Clone, Copy)]
struct Settings {
    name: Option<&'static str>,
    election: Duration,
}

impl Settings {
    fn builder(self, process: &Process) -> ReplicaBuilder {
        let builder = process.replica().election_timeout(self.election, 2 * self.election);
        self.name.into_iter().fold(builder, ReplicaBuilder::cluster_name)
    }
}

async fn original(process: Process, builder: ReplicaBuilder) -> Result {
    let replica = builder.start(process.seeds()).await?;
    tokio::select! {
        error = replica.failed() => panic!("an original has stopped: {error}"),
        () = observe(&process, &replica) => {}
        () = write(&process, &replica, 2 * SECOND) => {}
        () = check_server(&replica) => {}
    }
    Ok(())
}

async fn clone(process: Process, settings: Settings) -> Result {
    // The second start shows that the first one has kept the directory.
    for _ in 0..2 {
        let replica = settings.builder(&process).start(process.seeds()).await?;
        let status = replica.status();
        if status.members.iter().any(|it| Some(it.id) == status.server && it.kind == MemberKind::Voter) {
            VOTERS.lock().insert(process.name());
        }
        let program = async {
            leave_mark(&replica).await;
            pending().await
        };
        // The program outlives its server for a moment.
        let server = async {
            let error = replica.failed().await;
            assert!(matches!(error, Error::DuplicateIdentity(_)), "a clone has failed: {error}");
            sleep(SECOND / 2).await;
        };
        tokio::select! {
            () = program => {}
            () = server => {}
        }
    }
    STOPPED.lock().insert(process.name());
    Ok(())
}

/// Writes at a clone's address, without knowing any name.
async fn rehearse(process: Process, address: &str) -> Result {
    let builder = process.client().session_timeout(2 * SECOND);
    let client = builder.connect(address).await?;
    loop {
        let mark = async || -> Result { Ok(client.set::<u64>(MARK).await?.add(&1).await.map(drop)?) };
        let is_done = mark().await.is_ok();
        *HAS_REHEARSED.lock() |= is_done;
        sleep(SECOND / 2).await;
    }
}

/// Draws a time from 2 ms to 2 s.
fn pause(world: &mut World) -> Duration {
    Duration::from_millis(2 << world.random(0..11))
}

/// Starts clones of any subset of the instances, and a client for the first one.
///
/// The disks are copied at one moment. A later copy could have a snapshot with writes that the other clones' leader
/// lacks, and would rightly seal itself (R9).
fn start_clones(world: &mut World, settings: Settings, is_fenced: bool) -> Vec<String> {
    let instances = world.instance_names();
    let originals = Vec::from_iter(instances.iter().map(String::as_str));
    let subset = world.random(1..1 << originals.len());
    let mut clones = Vec::new();
    let mut boot = Duration::ZERO;
    for (_, original) in originals.iter().enumerate().filter(|(place, _)| subset >> place & 1 == 1) {
        let name = format!("clone-of-{original}");
        world.add_clone(&name, original, async move |process| {
            sleep(boot).await;
            clone(process, settings).await
        });
        if is_fenced {
            world.partition(&[&name], &originals, FOR_GOOD);
        }
        if clones.is_empty() {
            let address = format!("{name}:8701");
            world.processes(["operator"], async move |process| {
                while rehearse(process, &address).await.is_err() {
                    sleep(SECOND).await;
                }
                Ok(())
            });
        }
        clones.push(name);
        boot += pause(world);
    }
    world.run_for(boot);
    clones
}

// Rule: I7 U8
#[test]
fn clones_and_their_clients_never_change_the_original() {
    Simulation::seeds(test_sizes::seeds(0..48)).check(|world| {
        let (ours, theirs) = NAMES[world.seed() as usize % NAMES.len()];
        let is_renamed = ours.zip(theirs).is_some_and(|(ours, theirs)| ours != theirs);
        let settings = Settings { name: ours, election: Duration::from_millis(300 << world.random(0..4)) };
        let count = world.random(3..6) as usize;
        world.instances(count, async move |process| original(process, settings.builder(&process)).await);
        world.coarse_timers();
        settle(world);

        // Behind a firewall, the clones can't know what the addresses in their configuration lead to.
        let is_fenced = is_renamed && world.random(0..2) == 0;
        let clones = start_clones(world, Settings { name: theirs, ..settings }, is_fenced);
        world.run_for(2 * SECOND);
        if is_renamed && VOTERS.lock().len() >= 2 {
            world.run_until(120 * SECOND, || *HAS_REHEARSED.lock());
        }
        let stopped = STOPPED.lock().len();
        assert_eq!(
            stopped,
            if is_renamed { 0 } else { clones.len() },
            "the number of clones that have stopped"
        );

        for name in world.instance_names() {
            let time = 2 * pause(world);
            world.inject(&name, Fault::Crash, time);
        }
        settle(world);
        if is_renamed {
            // The client now tries each address that it has learned.
            clones.iter().for_each(|name| world.inject(name, Fault::Crash, FOR_GOOD));
            world.run_for(4 * SECOND);
        }
        check_writes(world);
        let mark = world.complete("inspector", 60 * SECOND, async |process| {
            Ok(process.atomix().await?.exists(MARK).await?)
        });
        assert!(mark.is_none(), "the rehearsal has written to the original");
    });
}

// Rule: U8
#[test]
fn a_connected_client_follows_its_cluster_to_a_new_name() {
    Simulation::seeds(test_sizes::seeds(0..8)).check(|world| {
        let is_rolling = world.seed() % 2 == 1;
        let names: &[_] =
            if is_rolling { &[Some("old"), None, Some("new")] } else { &[Some("old"), Some("new")] };
        world.instances(4, async move |process| {
            let name = names[process.restarts() as usize];
            let builder = Settings { name, election: SECOND / 2 }.builder(&process);
            original(process, builder.replace_after(3 * SECOND)).await
        });
        world.coarse_timers();
        settle(world);
        let given = world.instance_names().remove(0);
        let address = format!("{given}:8701");
        world.processes(["program"], async move |process| rehearse(process, &address).await);
        let writes = |world: &mut World| {
            *HAS_REHEARSED.lock() = false;
            world.run_until(60 * SECOND, || *HAS_REHEARSED.lock());
        };
        writes(world);
        // From here on, the client has only learned addresses.
        world.kill_instance(&given);
        settle(world);
        for _ in 1..names.len() {
            writes(world);
            for name in world.instance_names() {
                world.inject(&name, Fault::Crash, SECOND / 4);
                if is_rolling {
                    settle(world);
                }
            }
            settle(world);
        }
        writes(world);
    });
}
