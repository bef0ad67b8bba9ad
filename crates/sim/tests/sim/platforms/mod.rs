//! Tests services with different cluster names on an unreliable container platform. The clusters must never
//! merge, lose a write or need an operator's help.

mod disks;
mod dns;
mod platform;
mod pods;

use std::time::Duration;

use atomix_sim::{Simulation, mark, now};
use tokio::time::timeout;

use self::platform::Platform;
use self::pods::{COPY, NEWCOMERS, REPLACE_AFTER, SHOP, STAGING, Spec};
use crate::SECOND;
use crate::instances::lost_writes;
use crate::neighbours::check_client;

/// Time in which a server looks its seeds up again, and dials a new address.
const LOOKUP: Duration = Duration::from_millis(3500);

/// How a rollout ends a pod.
#[derive(Clone, Copy, Debug)]
enum Ending {
    Graceful,
    ShortGrace,
    /// A wrapper swallows SIGTERM.
    Kill,
}

/// Starts the shop. The name of each service may also list the other one, for some seconds or for good.
fn first_start(platform: &mut Platform) {
    // Without a head start, staging is still empty too.
    let head_start = platform.choose(&[Duration::ZERO, SECOND]);
    platform.pass(head_start);
    for _ in 0..platform.choose(&[3, 3, 3, 4, 5]) {
        platform.start(SHOP);
    }
    for (name, other) in [(SHOP, STAGING), (STAGING, SHOP)] {
        let Some(time) = platform.choose(&[None, Some(3 * SECOND), Some(3600 * SECOND)]) else { continue };
        mark("a name lists a neighbour");
        platform.note(format!("the name of {name} lists the pods of {other} for {time:?}"));
        for machine in pods::machines(other) {
            dns::list(name, &machine, Duration::ZERO);
            dns::unlist(name, &machine, time);
        }
    }
}

/// Sends SIGTERM to several pods or to all, at about the same time, and brings as many back.
fn drain(platform: &mut Platform) {
    let mut victims = platform.shuffled();
    let survivors = platform.choose(&[0, 1, 1, 2]);
    victims.truncate(victims.len() - survivors);
    for machine in &victims {
        platform.terminate(machine);
        if !platform.disks_last {
            platform.retire(machine);
        }
        let gap = platform.time_below(&[1, 10, 200]);
        platform.pass(gap);
    }
    if platform.disks_last {
        mark("a drain with lasting disks");
        platform.wait_for_stops();
        // Any two survivors can hold two of the three votes.
        if survivors == 2 {
            platform.wait_for_a_write();
        }
        victims.iter().for_each(|machine| platform.restart(machine));
        return;
    }
    if survivors > 0 && platform.choose(&[true, false]) {
        mark("the survivors serve alone");
        platform.wait_for_stops();
        platform.wait_for_a_write();
    } else {
        mark(if survivors == 0 { "the last member waits" } else { "replacements follow a drain" });
        let delay = platform.time_below(&[20, 2000]);
        platform.pass(delay);
    }
    for _ in &victims {
        platform.start(SHOP);
    }
    platform.wait_for_stops();
}

/// Replaces each pod. Only the readiness of the new pod holds the next step back.
fn rollout(platform: &mut Platform) {
    let ending = platform.choose(&[Ending::Graceful, Ending::ShortGrace, Ending::Kill, Ending::Kill]);
    let starts_first = platform.choose(&[true, false]);
    mark(&format!("rollout: {ending:?}"));
    for old in platform.shuffled() {
        if starts_first {
            add_pod(platform);
            platform.retire(&old);
            end_pod(platform, &old, ending);
        } else if platform.disks_last {
            end_pod(platform, &old, ending);
            platform.restart(&old);
            platform.wait_until_ready(&old);
        } else {
            platform.retire(&old);
            end_pod(platform, &old, ending);
            add_pod(platform);
        }
    }
}

fn add_pod(platform: &mut Platform) {
    let machine = platform.start(SHOP);
    platform.wait_until_ready(&machine);
}

fn end_pod(platform: &mut Platform, machine: &str, ending: Ending) {
    match ending {
        Ending::Graceful => {
            platform.terminate(machine);
            platform.wait_for_stops();
        }
        Ending::ShortGrace => {
            platform.terminate(machine);
            let grace = platform.time_below(&[30, 150]);
            platform.kill_after(grace);
        }
        Ending::Kill => platform.kill(machine),
    }
}

/// Kills a pod that does not lead. The others must stay ready, also while its vote moves.
fn lose_pod(platform: &mut Platform) {
    let before = pods::statuses(SHOP);
    let victim = platform.shuffled().into_iter().find(|it| before[it].role != "leader").expect("a follower");
    platform.retire(&victim);
    platform.kill(&victim);
    let end = now() + REPLACE_AFTER + SECOND;
    while now() < end {
        for (machine, status) in pods::statuses(SHOP) {
            if !status.is_ready() {
                platform.fail(&format!("the death of {victim} has made {machine} unready"));
            }
        }
        platform.pass(SECOND / 50);
    }
    add_pod(platform);
}

/// Adds three pods without `expect_cluster`, which for a while find only each other in DNS. The members have
/// dialled the first one, so the three must form no cluster.
fn scale_out_with_split_dns(platform: &mut Platform) {
    mark("empty pods see only each other");
    let spec =
        Spec { view: NEWCOMERS, dns_lag: Duration::ZERO, expects_cluster: false, ..platform.spec(SHOP) };
    let newcomers = [LOOKUP, Duration::ZERO, SECOND].map(|pause| {
        let machine = platform.world.add_instance();
        platform.note(format!("{machine} starts empty, and its seeds name only such pods"));
        dns::list(NEWCOMERS, &machine, Duration::ZERO);
        pods::assign(&machine, spec);
        platform.pass(pause);
        machine
    });
    newcomers.iter().for_each(|machine| dns::unlist(NEWCOMERS, machine, Duration::ZERO));
    platform.settle();
    for machine in &newcomers {
        platform.retire(machine);
        platform.terminate(machine);
    }
    platform.wait_for_stops();
}

/// Starts a service from copies of the shop's disks, and lets the shop's name list it for a while. Only the names
/// tell the two apart.
fn copy_disks(platform: &mut Platform) {
    mark("a copy has another name");
    platform.note("copies of all disks start, and the name of the shop lists them".into());
    let before = pods::statuses(SHOP);
    for original in before.keys() {
        let machine = format!("{COPY}-{}-{original}", now().as_secs());
        platform.world.add_neighbour(&machine, Some(original.as_str()), pods::run);
        pods::assign(&machine, Spec { dns_lag: Duration::ZERO, ..platform.spec(COPY) });
        dns::list(SHOP, &machine, Duration::ZERO);
    }
    platform.pass(LOOKUP);
    for (machine, status) in pods::statuses(SHOP) {
        if status.incarnation != before[&machine].incarnation {
            platform.fail(&format!("{machine} has set its data aside"));
        }
    }
    for machine in pods::machines(COPY) {
        platform.kill(&machine);
        dns::unlist(SHOP, &machine, platform.dns_lag);
    }
}

/// Reads through clients with the shop's name: one has only the addresses of staging, and one has all.
fn audit(platform: &mut Platform) {
    let foreign = addresses(STAGING);
    platform.world.complete("stray", 60 * SECOND, async move |process| {
        if let Ok(Ok(client)) =
            timeout(SECOND / 4, process.client().cluster_name(SHOP).connect(foreign)).await
        {
            check_client(&client).await;
        }
        Ok(())
    });
    check_writes(platform);
}

fn addresses(service: &str) -> Vec<String> {
    pods::machines(service).iter().map(|machine| dns::address(machine)).collect()
}

fn check_writes(platform: &mut Platform) {
    let all = [addresses(STAGING), addresses(SHOP)].concat();
    let lost = lost_writes(platform.world, async move |process| {
        process.client().cluster_name(SHOP).connect(all).await
    });
    if lost > 0 {
        platform.fail(&format!("{lost} acknowledged writes are lost"));
    }
}

#[test]
fn named_services_stay_apart_and_keep_their_writes() {
    let situations = test_sizes::rare([
        "a name lists a neighbour",
        "shop reuses an address",
        "staging reuses an address",
        "a drain with lasting disks",
        "the survivors serve alone",
        "the last member waits",
        "rollout: Kill",
        "SIGKILL during a graceful stop",
        "empty pods see only each other",
        "a copy has another name",
    ]);
    Simulation::seeds(0..test_sizes::pick(1, 60)).must_reach(situations).check(|world| {
        let platform = &mut Platform::draw(world);
        first_start(platform);
        platform.settle();
        platform.wait_for_a_write();
        for _ in 0..2 {
            match platform.world.random(0..14) {
                0..6 => drain(platform),
                6..11 => rollout(platform),
                11 => lose_pod(platform),
                12 => scale_out_with_split_dns(platform),
                _ => copy_disks(platform),
            }
            platform.settle();
        }
        platform.wait_for_a_write();
        audit(platform);
    });
}
