//! How many shards each member should have (L21).

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::MemberId;

/// How many shards are assigned to a member, and what else decides its quota.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) member: MemberId,
    pub(super) shards: usize,
    pub(super) is_absent: bool,
    /// Whether it has just joined.
    pub(super) is_new: bool,
    /// `None` without terms.
    pub(super) rank: Option<u64>,
    /// Maximum number of shards of a member that the legacy rules have suspended.
    pub(super) limit: Option<usize>,
    /// Whether it has the release that is being deployed.
    pub(super) is_deployed: bool,
    /// Whether it may be part of a crash loop.
    pub(super) is_suspect: bool,
}

pub(super) type Quotas = Vec<(MemberId, usize)>;

/// Returns the quota of each member. Limits count only while an active member has none.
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

/// The members that have most get the larger shares, which takes the fewest moves. An absent member keeps its
/// share, but gains nothing, because no process would work on it.
fn even(shards: usize, mut loads: Vec<Load>) -> Quotas {
    loads.sort_by_key(|load| (Reverse(load.shards), load.is_absent, load.member));
    let absent = shares(shards, &loads).filter(|(load, _)| load.is_absent);
    let mut quotas = Vec::from_iter(absent.map(|(load, share)| (load.member, share.min(load.shards))));
    let left = shards - total(&quotas);
    loads.retain(|load| !load.is_absent);
    if loads.iter().any(|load| load.rank.is_some()) {
        // Otherwise the first members of a service would keep the remainder of each of its layouts.
        let smaller_share = left / loads.len();
        let competes = |load: &Load| load.shards > smaller_share || (load.is_new && load.rank.is_some());
        loads.sort_by_key(|load| (!competes(load), load.rank));
    }
    quotas.extend(shares(left, &loads).map(|(load, share)| (load.member, share)));
    quotas
}

/// Divides shards among members. The first members get the remainder.
fn shares(shards: usize, loads: &[Load]) -> impl Iterator<Item = (&Load, usize)> {
    let share = move |rank| shards / loads.len() + usize::from(rank < shards % loads.len());
    loads.iter().enumerate().map(move |(rank, load)| (load, share(rank)))
}

/// Each member keeps its shards. Those without a member go to the new release, where they can stay. A member of
/// that release is preferred until it has twice its even share, or one share if it is a suspect.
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

/// Frees a shard if the new release has none, so that a canary shows at once whether it works. Among the members
/// that have most, the oldest gives it, because a deployment tends to replace that one first.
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
