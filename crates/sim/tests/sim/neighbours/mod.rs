//! Tests a running service whose seeds also include servers from a second cluster.

mod clones;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use atomix::guests::{Guest, Reception};
use atomix::{Atomix, MemberKind, Replica, Status};
use atomix_sim::{Fault, Process, Result, Simulation, World};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::SECOND;
use crate::instances::{check_writes, observe, settle, write};

/// A path that only the second cluster has.
const MARK: &str = "/staging";

/// The last status of each server of the second cluster.
static STAGING: Mutex<BTreeMap<String, Status>> = Mutex::new(BTreeMap::new());
/// The servers of the second cluster that must leave it.
static LEAVING: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// How the second cluster was made.
#[derive(Clone, Copy, PartialEq)]
enum Origin {
    Empty,
    /// From copies of the service's disks. Each instance has a live twin.
    Copied,
    /// As `Copied`, and a deployment has removed the twins.
    Deployed,
    /// As `Deployed`, but so lately that the second cluster would still accept the instances as its members.
    JustDeployed,
}

async fn instance(process: Process) -> Result {
    let replica = process.replica().start(process.seeds()).await?;
    tokio::select! {
        error = replica.failed() => panic!("the server has stopped: {error}"),
        () = observe(&process, &replica) => {}
        () = write(&process, &replica, SECOND) => {}
        () = check_server(&replica) => {}
        () = check_clients(&process, &replica) => {}
    }
    Ok(())
}

async fn check_server(replica: &Replica) {
    let directory = replica.status().incarnation;
    loop {
        sleep(SECOND / 4).await;
        let status = replica.status();
        assert_eq!(status.incarnation, directory, "an instance has set its data aside");
        let are_own =
            status.members.iter().all(|member| member.peer_address.as_str().starts_with("instance"));
        assert!(are_own, "an instance has members of the second cluster");
    }
}

/// Reads through each kind of client that a replica offers.
async fn check_clients(process: &Process, replica: &Replica) {
    // A gateway gets its settings before the server knows its cluster.
    let reception = Reception::from(&replica.atomix());
    let Ok(guest) = reception.builder(&Guest::Anonymous) else { panic!("no client for a guest") };
    let ways = [replica.client_builder(), (guest, reception.servers())];
    loop {
        check_client(&replica.atomix()).await;
        let (builder, servers) = ways[process.random(0..2) as usize].clone();
        if let Ok(client) = builder.connect(servers).await {
            check_client(&client).await;
        }
        sleep(SECOND).await;
    }
}

pub(crate) async fn check_client(client: &Atomix) {
    assert!(!matches!(client.exists(MARK).await, Ok(Some(_))), "a client has read the second cluster's data");
}

/// Creates the path by which [`check_client`] recognises a second cluster.
pub(crate) async fn leave_mark(replica: &Replica) {
    let mark = async || -> Result { Ok(replica.atomix().set::<u64>(MARK).await?.add(&0).await.map(drop)?) };
    while mark().await.is_err() {
        sleep(SECOND / 4).await;
    }
}

async fn neighbour(process: Process) -> Result {
    let name = process.name();
    let replica = process.replica().standbys(3).start(process.seeds()).await?;
    leave_mark(&replica).await;
    while !LEAVING.lock().contains(&name) {
        STAGING.lock().insert(name.clone(), replica.status());
        sleep(SECOND / 4).await;
    }
    STAGING.lock().remove(&name);
    // The test waits until the remaining servers report the removal.
    _ = replica.leave().await;
    Ok(())
}

fn names(numbers: Range<u64>) -> Vec<String> {
    numbers.map(|number| format!("staging-{number}")).collect()
}

/// Lets time pass until the second cluster has this many members, all ready and at their own addresses.
fn settle_staging(world: &mut World, count: usize) {
    let is_settled = |status: &Status| {
        let members = &status.members;
        let has_moved = members.iter().all(|member| member.peer_address.as_str().starts_with("staging"));
        let voters = members.iter().filter(|member| member.kind == MemberKind::Voter).count();
        let is_committed = status.committed_configuration == status.configuration_index;
        status.is_ready() && has_moved && is_committed && members.len() == count && voters == 3
    };
    world.run_until(60 * SECOND, || {
        STAGING.lock().values().filter(|status| is_settled(status)).count() == count
    });
}

/// Starts the second cluster, and returns its machines, the leader first.
fn start_staging(world: &mut World, origin: Origin) -> Vec<String> {
    for (name, original) in names(1..4).iter().zip(world.instance_names()) {
        world.add_neighbour(name, (origin != Origin::Empty).then_some(original.as_str()), neighbour);
    }
    settle_staging(world, 3);
    if matches!(origin, Origin::Deployed | Origin::JustDeployed) {
        names(4..7).iter().for_each(|name| world.add_neighbour(name, None, neighbour));
        settle_staging(world, 6);
        LEAVING.lock().extend(names(1..4));
        settle_staging(world, 3);
    }
    if origin == Origin::Deployed {
        // Removed members may connect for six more seconds. The lookup of the seeds takes up the rest.
        world.run_for(4 * SECOND);
    }
    let statuses = STAGING.lock();
    let mut machines: Vec<String> = statuses.keys().cloned().collect();
    machines.sort_by_key(|name| statuses[name].role != "leader");
    machines
}

fn disturb(world: &mut World, origin: Origin) {
    let instances = world.instance_names();
    let mut others: Vec<&str> = instances.iter().map(String::as_str).collect();
    let victim = others.remove(world.random(0..3) as usize);
    let time = SECOND * world.random(2..14) as u32 / 2;
    // An instance without its majority can't tell a copy that accepts it from its own cluster at new addresses.
    let kinds = if origin == Origin::JustDeployed { 3 } else { 6 };
    match world.random(0..kinds) {
        0 => _ = world.add_instance(),
        1 => _ = world.change_leader(),
        2 => world.inject(victim, Fault::Crash, SECOND / 2),
        3 => world.partition(&[victim], &others, time),
        4 => others.iter().for_each(|name| world.inject(name, Fault::Crash, time)),
        _ => {
            world.inject(victim, Fault::Crash, SECOND / 2);
            others.iter().for_each(|name| world.inject(name, Fault::Crash, time));
        }
    }
    world.run_for(time);
}

// Rule: U5
#[test]
fn a_second_cluster_among_the_seeds_gets_no_server_and_no_client() {
    Simulation::seeds(test_sizes::seeds(0..16)).check(|world| {
        let origins = [Origin::Copied, Origin::Deployed, Origin::Empty, Origin::JustDeployed];
        let origin = origins[world.seed() as usize % origins.len()];
        world.instances(3, instance);
        world.coarse_timers();
        settle(world);
        let staging = start_staging(world, origin);
        // A new instance joins the cluster that has most of its seeds.
        let stale = world.random(1..3) as usize;
        world.set_stale_seeds(&staging[..stale]);
        world.run_for(SECOND * 5 / 2);
        disturb(world, origin);
        settle(world);
        check_writes(world);
    });
}
