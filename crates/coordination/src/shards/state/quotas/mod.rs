//! Computes each member's *quota*, which is the number of shards that it should have (L21).
//!
//! A *share* is the number of shards that a member would have if they were spread evenly.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::MemberId;

/// A member's current number of shards, together with the other facts that determine its quota.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) member: MemberId,
    pub(super) shards: usize,
    pub(super) is_absent: bool,
    /// Whether the member just joined.
    pub(super) is_new: bool,
    /// The tiebreaker that decides which members get an extra shard, or `None` if the member has no active
    /// process that sent `Terms`.
    pub(super) rank: Option<u64>,
    /// The maximum number of shards, if the legacy rules suspended the member or put it on probation.
    pub(super) limit: Option<usize>,
    /// Whether the member runs the application version that is being deployed.
    pub(super) is_deployed: bool,
    /// Whether the member may be part of a crash loop.
    pub(super) is_suspect: bool,
}

pub(super) type Quotas = Vec<(MemberId, usize)>;

/// Returns how many shards each member should have. `Load::limit` is ignored unless at least one running
/// member has no limit.
pub(super) fn quotas(shards: usize, mut loads: Vec<Load>, is_deploying: bool) -> Quotas {
    let mut quotas = Quotas::new();
    if loads.iter().any(|load| !load.is_absent && load.limit.is_none()) {
        let share = shards / loads.len();
        for load in loads.extract_if(.., |load| load.limit.is_some()) {
            let max = if load.is_absent { load.shards.min(share) } else { share };
            quotas.push((load.member, max.min(load.limit.unwrap_or_default())));
        }
    }
    let left = shards - total(&quotas);
    if loads.iter().all(|load| load.is_absent) {
        quotas.extend(loads.iter().map(|load| (load.member, load.shards)));
    } else if is_deploying && loads.iter().map(|load| load.shards).sum::<usize>() <= left {
        quotas.extend(during_deployment(left, loads));
    } else {
        quotas.extend(even(left, loads));
    }
    quotas
}

pub(super) fn total(quotas: &Quotas) -> usize {
    quotas.iter().map(|(_, quota)| quota).sum()
}

/// Spreads the shards evenly.
///
/// The extra shards go to the members that already have the most, which minimizes moves. If members have
/// ranks, a member that just joined competes with those that already have extra shards, and the lowest ranks
/// win. An absent member keeps up to its share but gains nothing, because it has no process to work on more
/// shards.
fn even(shards: usize, mut loads: Vec<Load>) -> Quotas {
    loads.sort_by_key(|load| (Reverse(load.shards), load.is_absent, load.member));
    let absent = shares(shards, &loads).filter(|(load, _)| load.is_absent);
    let mut quotas = Vec::from_iter(absent.map(|(load, share)| (load.member, share.min(load.shards))));
    let left = shards - total(&quotas);
    loads.retain(|load| !load.is_absent);
    if loads.iter().any(|load| load.rank.is_some()) {
        // Choose by rank rather than by age. Otherwise, if a service uses several shards resources, its
        // oldest members would get the extra shards in all of them.
        let smaller_share = left / loads.len();
        let competes = |load: &Load| load.shards > smaller_share || (load.is_new && load.rank.is_some());
        loads.sort_by_key(|load| (!competes(load), load.rank));
    }
    quotas.extend(shares(left, &loads).map(|(load, share)| (load.member, share)));
    quotas
}

/// Divides `shards` evenly among `loads`. The first members get one extra shard each to cover the remainder.
fn shares(shards: usize, loads: &[Load]) -> impl Iterator<Item = (&Load, usize)> {
    let share = move |rank| shards / loads.len() + usize::from(rank < shards % loads.len());
    loads.iter().enumerate().map(move |(rank, load)| (load, share(rank)))
}

/// Computes the quotas during a deployment, in which every member keeps the shards that it has.
///
/// Unassigned shards preferably go to the new application version, so that they don't have to move again. A
/// member with that version is preferred until it has two shares, or one share if it is a suspect. Once no
/// member is preferred, the least loaded members get the rest.
fn during_deployment(shards: usize, mut loads: Vec<Load>) -> Quotas {
    let share = shards.div_ceil(loads.len());
    let turn = |at: usize, load: &Load| {
        let max = if load.is_suspect { share } else { 2 * share };
        Reverse((!load.is_deployed || load.shards >= max, load.shards, load.rank, at))
    };
    let active = loads.iter().enumerate().filter(|(_, load)| !load.is_absent);
    let mut turns = BinaryHeap::from_iter(active.map(|(at, load)| turn(at, load)));
    for _ in loads.iter().map(|load| load.shards).sum()..shards {
        let Some(Reverse((.., at))) = turns.pop() else { break };
        loads[at].shards += 1;
        turns.push(turn(at, &loads[at]));
    }
    loads.iter().map(|load| (load.member, load.shards)).collect()
}

/// Takes one shard away from a member if no member with the new application version has any. This lets a
/// canary instance get some work immediately.
///
/// The shard comes from the running member with the most shards, unless that member has only one. Ties go to
/// the oldest member, because a deployment tends to replace that member first.
pub(super) fn free_one_for_canary(loads: &mut [Load]) {
    if loads.iter().any(|load| load.is_deployed && load.shards > 0) {
        return;
    }
    let donors = loads.iter_mut().filter(|load| !load.is_absent && load.shards > 1);
    if let Some(donor) = donors.min_by_key(|load| (Reverse(load.shards), load.member)) {
        donor.shards -= 1;
    }
}

#[cfg(test)]
mod tests;
