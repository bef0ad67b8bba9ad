//! How 0.1.6 and older decide the number of shards that each member should have.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use atomix_resource::{ClusterTime, Context, Feature};

use crate::shards::state::quotas::{self as current, Quotas, even, total};
use crate::shards::state::{MemberId, Shards};

/// A member's current number of shards, together with the other facts that determine its quota.
#[derive(Clone, Copy, Debug)]
struct Load {
    member: MemberId,
    shards: usize,
    is_absent: bool,
    /// Whether the member just joined.
    is_new: bool,
    /// The tiebreaker that decides which members get an extra shard, or `None` if the member has no active
    /// process that sent `Terms`.
    rank: Option<u64>,
    /// The maximum number of shards, if the legacy rules suspended the member or put it on probation.
    limit: Option<usize>,
    /// Whether the member runs the application version that is being deployed.
    is_deployed: bool,
    /// Whether the member may be part of a crash loop.
    is_suspect: bool,
}

impl From<Load> for current::Load {
    fn from(Load { member, shards, is_absent, is_new, rank, .. }: Load) -> Self {
        current::Load { member, shards, is_absent, is_new, rank, ..Self::default() }
    }
}

impl Shards {
    /// Decides how many shards each member should have. `loads` has an entry for each member, in order.
    pub(in crate::shards::state) fn legacy_quotas(
        &self,
        cx: &Context<'_>,
        loads: Vec<current::Load>,
    ) -> Quotas {
        let newest =
            self.newest_of_several_releases(cx.time()).filter(|_| !self.supervision.deployment.is_empty());
        let deployed = newest.map(|(_, process)| self.label_of(process));
        let loads = self.members.values().zip(loads).map(|(member, load)| Load {
            member: load.member,
            shards: load.shards,
            is_absent: load.is_absent,
            is_new: load.is_new,
            rank: load.rank,
            limit: self.supervision.legacy.limit_of(&member.name),
            is_deployed: deployed.is_some() && self.release_of(member) == deployed,
            is_suspect: false,
        });
        let loads = Vec::from_iter(loads);
        if cx.is_on(Feature::EvenShares) {
            self.plan_even_shares(cx.time(), loads, deployed.is_some())
        } else {
            self.plan_before_even_shares(cx, loads, deployed.is_some())
        }
    }

    /// Decides how many shards each member should have, using the rules of 0.1.6.
    ///
    /// No shard moves away from a running member unless the receiver ends up with at most an even share.
    fn plan_even_shares(&self, now: ClusterTime, mut loads: Vec<Load>, is_deploying: bool) -> Quotas {
        let shards = self.slots.len();
        let is_waiting = |load: &Load| self.suspects().is_waiting(load.member);
        if self.are_all_waiting() {
            // Every running member is waiting because of a crash loop, but nobody else can serve the shards.
            // Divide the shards among these members anyway, except for those that are reserved for an absent
            // member.
            let waiting = Vec::from_iter(loads.extract_if(.., |load| is_waiting(load)));
            let mut plan = quotas(shards, loads, false);
            plan.extend(quotas(shards - total(&plan), waiting, false));
            return plan;
        }
        loads.retain(|load| load.shards > 0 || !is_waiting(load));
        let share = shards.div_ceil(loads.len());
        for load in &mut loads {
            load.is_suspect = self.suspects().is_suspect(now, load.member);
            if load.is_suspect && load.is_absent {
                load.shards = load.shards.min(share);
            }
            // Treat a member that is waiting during a crash loop as absent, so that it keeps its shards but
            // gets no new ones.
            load.is_absent |= is_waiting(load);
        }
        // Postpone rebalancing while a waiting member has shards, because we couldn't spread the shards
        // evenly without taking some away from it.
        let has_waiting = loads.iter().any(is_waiting);
        if !has_waiting && loads.iter().any(|load| load.is_suspect && load.shards > share) {
            // A member that may be in a crash loop is limited to an even share of the shards. That share
            // shrinks as members join, so take away the excess and give it to the members with the fewest
            // shards. Ignore application versions here, because preferring one could give a member more than
            // an even share.
            for load in &mut loads {
                load.is_deployed = false;
                if load.is_suspect {
                    load.shards = load.shards.min(share);
                }
            }
        }
        if is_deploying && loads.iter().map(|load| load.shards).sum::<usize>() == shards {
            free_one_for_canary(&mut loads);
        }
        quotas(shards, loads, is_deploying || has_waiting)
    }

    /// Decides how many shards each member should have, using the rules of 0.1.5.
    ///
    /// A waiting member loses all its shards as soon as any other member can take them. The special rules for
    /// deployments don't apply if a suspect could end up with more than one share.
    fn plan_before_even_shares(&self, cx: &Context<'_>, mut loads: Vec<Load>, is_deploying: bool) -> Quotas {
        let shards = self.slots.len();
        let waiting = Vec::from_iter(loads.extract_if(.., |load| self.suspects().is_waiting(load.member)));
        let free = shards - loads.iter().map(|load| load.shards).sum::<usize>();
        let mut suspects = loads.iter().filter(|load| self.suspects().is_suspect(cx.time(), load.member));
        let is_deploying =
            is_deploying && !suspects.any(|load| load.shards + free > shards.div_ceil(loads.len()));
        if cx.is_on(Feature::Evidence) && is_deploying && free == 0 {
            free_one_for_canary(&mut loads);
        }
        let mut plan = quotas(shards, loads, is_deploying);
        plan.extend(quotas(shards - total(&plan), waiting, false));
        plan
    }
}

/// Returns how many shards each member should have. `Load::limit` is ignored unless at least one running
/// member has no limit.
fn quotas(shards: usize, mut loads: Vec<Load>, is_deploying: bool) -> Quotas {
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
        quotas.extend(even(left, loads.into_iter().map(Into::into).collect()));
    }
    quotas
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
fn free_one_for_canary(loads: &mut [Load]) {
    if loads.iter().any(|load| load.is_deployed && load.shards > 0) {
        return;
    }
    let donors = loads.iter_mut().filter(|load| !load.is_absent && load.shards > 1);
    if let Some(donor) = donors.min_by_key(|load| (Reverse(load.shards), load.member)) {
        donor.shards -= 1;
    }
}
