//! Runs the real policy on every small cluster, and checks each step that it proposes.
//!
//! `clusters` lists the clusters, `walk` follows the policy from every assignment of roles, and `properties` says what
//! must hold. Checking every condition in every zone would take hours for four members, so each test below gives up a
//! different dimension. Add `--nocapture` to see how many views a test covered.
//!
//! No time passes during a search, so it misses cycles that depend on a timeout or on a change in a member's
//! condition. It doesn't cover a server that is waiting for space in the member list. Nor does it check
//! whether a stopping member waits longer than necessary while another member is new or catching up, or while
//! one of too many voters is unresponsive.

mod clusters;
mod properties;
mod walk;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use self::clusters::{ALL_CONDITIONS, ALL_DISKS, Cluster, KNOWN_DISKS, Scope, ZONES};
use self::walk::Walk;
use super::*;

/// Searches clusters in order of size, and stops at the first size that has a fault.
fn search(scope: &Scope) {
    let mut walk = Walk::default();
    for size in 1..=scope.members {
        scope.for_each_cluster(size, |cluster| walk.visit_all_roles(cluster));
        walk.assert_no_faults();
    }
    println!("up to {} members: {} views, {} steps", scope.members, walk.views, walk.steps);
}

#[test]
fn u2_every_condition_in_every_order() {
    search(&Scope {
        members: test_sizes::pick(2, 3),
        disks: ALL_DISKS,
        conditions: ALL_CONDITIONS,
        zones: 1,
        goals: test_sizes::pick(&[(1, 0), (2, 1), (3, 2)], &[(1, 0), (1, 2), (2, 1), (3, 2), (4, 0)]),
        has_every_order: true,
    });
}

#[test]
fn u2_every_mix_of_role_disk_zone_health_and_intent() {
    search(&Scope {
        members: test_sizes::pick(3, 4),
        disks: test_sizes::pick(KNOWN_DISKS, ALL_DISKS),
        // These are: healthy, briefly unresponsive, unresponsive for longer than `replace_after`, and out of
        // disk space.
        conditions: &["", "5", "40", "full"],
        zones: test_sizes::pick(2, 3),
        goals: test_sizes::pick(&[(1, 1), (2, 0)], &[(1, 2), (2, 1), (3, 0), (3, 2), (5, 2)]),
        has_every_order: false,
    });
}

#[test]
fn u9_usual_settings_with_more_members() {
    search(&Scope {
        members: test_sizes::pick(4, 5),
        disks: KNOWN_DISKS,
        conditions: test_sizes::pick(&["", "5"], &["", "5", "40"]),
        zones: test_sizes::pick(1, 2),
        goals: test_sizes::pick(&[(3, 2)], &[(3, 2), (5, 2)]),
        has_every_order: false,
    });
}

/// Tests a random sample of clusters that are too large to enumerate, in which many members can compete to
/// become standbys.
#[test]
fn u2_random_larger_clusters() {
    let traits = clusters::traits(ALL_DISKS, ALL_CONDITIONS);
    let well = clusters::traits(&["", "E"], &[""]);
    let mut walk = Walk::default();
    for seed in test_sizes::seeds(0..20_000) {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let share_of_well = random.random_range(2..=4);
        let (mut members, mut roles) = (vec![(&well[random.random_range(0..2)], ZONES[0])], vec![Voter]);
        for _ in 0..random.random_range(4..12) {
            let choices = if random.random_ratio(share_of_well, 4) { &well } else { &traits };
            members.push((&choices[random.random_range(0..choices.len())], ZONES[random.random_range(0..3)]));
            roles.push([Voter, Learner, Reserve][random.random_range(0..3)]);
        }
        let cluster = Cluster::new((random.random_range(1..=7), random.random_range(0..=3)), members);
        walk.visit_one(&cluster, &roles);
    }
    walk.assert_no_faults();
    println!("random clusters: {} views, {} steps", walk.views, walk.steps);
}
