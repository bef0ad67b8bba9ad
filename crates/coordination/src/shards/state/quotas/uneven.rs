//! Divides the shards while a deployment or a crash loop postpones an even spread (L21, L32).
//!
//! Absent members gain nothing, and nobody gains a shard beyond two shares.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::Load;

/// Updates `loads` to the number of shards that each member should have. At least one member must be running.
pub(super) fn divide(shards: usize, loads: &mut [Load], has_crash_loop: bool) {
    let is_deploying = loads.iter().any(|load| load.is_deployed);
    if is_deploying && assigned(loads) == shards {
        free_one_for_canary(loads);
    }
    // The new version may be the one that is crashing.
    let preferred_shares = if has_crash_loop { 1 } else { 2 };
    hand_out(shards, loads, preferred_shares * shards.div_ceil(loads.len()));
    top_up(loads, is_deploying);
}

/// Returns the number of shards that a member has at least once it got its share. All shards must be
/// assigned.
pub(in crate::shards::state) fn fair_share(loads: &[Load]) -> usize {
    let (shards, members) = in_use(loads);
    (shards / members).min(two_shares(assigned(loads), loads))
}

fn assigned(loads: &[Load]) -> usize {
    loads.iter().map(|load| load.shards).sum()
}

fn two_shares(shards: usize, loads: &[Load]) -> usize {
    2 * shards.div_ceil(loads.iter().filter(|load| !load.is_absent).count().max(1))
}

/// Returns the number of shards that aren't reserved for a restart, and the number of members that divide
/// them. Waiting members without shards don't count, because they may be dead names of one crashing instance.
fn in_use(loads: &[Load]) -> (usize, usize) {
    let members = loads.iter().filter(|load| load.is_admitted() || (load.is_waiting && load.shards > 0));
    (members.clone().map(|load| load.shards).sum(), members.count().max(1))
}

/// Takes one shard away from a member if no member with the new application version has any. This lets a
/// canary instance get some work immediately.
///
/// The shard comes from the running member with the most shards, unless that member has only one. Ties go to
/// the oldest member, because a deployment tends to replace that member first.
fn free_one_for_canary(loads: &mut [Load]) {
    if loads.iter().any(|load| load.is_deployed && load.shards > 0) {
        return;
    }
    let donors = loads.iter_mut().filter(|load| !load.is_absent && load.shards > 1);
    if let Some(donor) = donors.min_by_key(|load| (Reverse(load.shards), load.member)) {
        donor.shards -= 1;
    }
}

/// The order in which members get unassigned shards. Within each group, the least loaded member comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Choice {
    /// The member runs the new application version, so the shard won't have to move again.
    Deployed,
    /// The member isn't waiting, and has fewer than two shares.
    Admitted,
    Last,
}

/// Gives out the unassigned shards. The new application version is preferred until a member has `preferred`.
fn hand_out(shards: usize, loads: &mut [Load], preferred: usize) {
    let two_shares = two_shares(shards, loads);
    let turn = |at: usize, load: &Load| {
        let choice = if load.is_deployed && load.shards < preferred {
            Choice::Deployed
        } else if !load.is_waiting && load.shards < two_shares {
            Choice::Admitted
        } else {
            Choice::Last
        };
        Reverse((choice, load.shards, load.rank, at))
    };
    let running = loads.iter().enumerate().filter(|(_, load)| !load.is_absent);
    let mut turns = BinaryHeap::from_iter(running.map(|(at, load)| turn(at, load)));
    for _ in assigned(loads)..shards {
        let Some(Reverse((.., at))) = turns.pop() else { break };
        loads[at].shards += 1;
        turns.push(turn(at, &loads[at]));
    }
}

/// Moves shards from the most loaded members to those that aren't waiting, until the latter have their
/// shares. During a deployment, only the members that are due gain shards.
fn top_up(loads: &mut [Load], is_deploying: bool) {
    let (mut shards, members) = in_use(loads);
    let two_shares = two_shares(assigned(loads), loads);
    // A deployment moves as little as it can. Also, a receiver and a waiting member may be names of the same
    // instance, which rounding up could leave with more than one share.
    let rounds_down = is_deploying || loads.iter().any(|load| load.is_waiting && load.shards > 0);
    let share = |shards: usize| if rounds_down { shards / members } else { shards.div_ceil(members) };

    // Among equally loaded members, take from an absent one, which interrupts nothing, or else from the
    // oldest.
    let donor = |at: usize, load: &Load| (load.shards, load.is_absent, Reverse(at));
    let mut donors = BinaryHeap::from_iter(loads.iter().enumerate().map(|(at, load)| donor(at, load)));
    let may_gain = |load: &Load| load.is_admitted() && (load.is_due || !is_deploying);
    let receivers = loads.iter().enumerate().filter(|(_, load)| may_gain(load));
    let mut receivers = BinaryHeap::from_iter(receivers.map(|(at, load)| Reverse((load.shards, at))));
    // The gap between the most and the least loaded member only shrinks, so no member both gives and gains.
    while let Some((most, is_absent, Reverse(from))) = donors.pop()
        && let Some(Reverse((least, to))) = receivers.pop()
        && least < share(shards).min(two_shares)
        && least + 1 < most
    {
        loads[from].shards -= 1;
        loads[to].shards += 1;
        shards += usize::from(is_absent);
        donors.push(donor(from, &loads[from]));
        receivers.push(Reverse((least + 1, to)));
    }
}
