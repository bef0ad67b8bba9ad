//! Assigns shards to members evenly, while moving as few shards as possible (L21).

use std::collections::BTreeMap;

use atomix_resource::{ClusterTime, Context, Feature, Index};

use super::health::Stage;
use super::quotas::{Load, Quotas, free_one_for_canary, quotas, total};
use super::{MemberId, Shards, Slot};
use crate::shards::layout::ShardId;

impl Shards {
    /// Recomputes the assignment of all shards, reviews failures, and starts any moves that result.
    ///
    /// `joiner` is the new member whose join caused this call, if any. Calling this again moves nothing more.
    pub(super) fn rebalance(&mut self, cx: &mut Context<'_>, joiner: Option<MemberId>) {
        let is_current = cx.is_on(Feature::Evidence);
        if is_current {
            self.supervision.legacy.clear(cx);
        }
        let mut assigned: BTreeMap<_, _> = self.members.keys().map(|member| (*member, Vec::new())).collect();
        let mut loose = Vec::new();
        for (shard, slot) in &self.slots {
            let list = slot.member.and_then(|member| assigned.get_mut(&member));
            list.unwrap_or(&mut loose).push(shard.clone());
        }
        let newest =
            self.newest_of_several_releases(cx.time()).filter(|_| !self.supervision.deployment.is_empty());
        let deployed = newest.map(|(_, process)| self.label_of(process));
        let loads = self.members.iter().zip(assigned.values()).map(|((id, member), shards)| Load {
            member: *id,
            shards: shards.len(),
            is_absent: member.process.is_none(),
            is_new: joiner == Some(*id),
            rank: member.process.and_then(|process| self.terms_of(process)).map(|terms| terms.rank),
            limit: self.supervision.legacy.limit_of(&member.name),
            is_deployed: deployed.is_some() && self.release_of(member) == deployed,
            is_suspect: false,
        });
        let loads = Vec::from_iter(loads);
        let quotas = if cx.is_on(Feature::EvenShares) {
            self.plan(cx.time(), loads, deployed.is_some())
        } else {
            self.plan_before_even_shares(cx, loads, deployed.is_some())
        };

        let mut room = BTreeMap::new();
        for (member, quota) in quotas {
            let mut shards = assigned.remove(&member).unwrap_or_default();
            if shards.len() > quota {
                // Choose which shards to take from the member. Start with those that it isn't working on,
                // because moving them interrupts nothing. Take faulty shards last.
                shards.sort_by_cached_key(|shard| {
                    (self.stage_of(shard) != Stage::Faulty, !self.is_served_by(shard, member))
                });
                loose.extend(shards.drain(quota..));
            }
            room.insert(member, quota - shards.len());
        }
        self.place(loose, room, cx.index());
        // After a join, offer only the shards that were just assigned. If every join repeated all earlier
        // offers, the number of events would be quadratic in the number of members.
        let earlier_offers_hold = is_current && joiner.is_some() && self.supervision.health.cases.is_empty();
        let since = if earlier_offers_hold { cx.index() } else { Index::ZERO };
        self.review_health(cx);
        self.hand_over(cx, since);
    }

    /// Decides how many shards each member should have.
    ///
    /// No shard moves away from a running member unless the receiver ends up with at most an even share.
    fn plan(&self, now: ClusterTime, mut loads: Vec<Load>, is_deploying: bool) -> Quotas {
        let shards = self.slots.len();
        let is_waiting = |load: &Load| self.newcomers().is_waiting(load.member);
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
            load.is_suspect = self.newcomers().is_suspect(now, load.member);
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

    /// Unassigns all of a member's shards. The caller must rebalance afterward.
    pub(super) fn unassign(&mut self, member: MemberId) {
        for (shard, slot) in self.slots.clone().into_iter().filter(|(_, slot)| slot.member == Some(member)) {
            self.slots.insert(shard, Slot { member: None, ..slot });
        }
    }

    /// Returns whether `member` holds `shard` and hasn't been asked to release it.
    pub(super) fn is_served_by(&self, shard: &ShardId, member: MemberId) -> bool {
        self.grants.get(shard).is_some_and(|grant| grant.member == member && !grant.is_recalled)
    }

    /// Assigns `shards` to members, where `room` says how many more each member should get. A shard goes back
    /// to the member that still holds it if possible, which avoids a move.
    fn place(&mut self, shards: Vec<ShardId>, mut room: BTreeMap<MemberId, usize>, since: Index) {
        let mut rest = Vec::new();
        for shard in shards {
            let holder = self.grants.get(&shard).map(|grant| grant.member);
            match holder.and_then(|holder| room.get_mut(&holder)).filter(|room| **room > 0) {
                Some(room) => {
                    *room -= 1;
                    self.slots.insert(shard, Slot { member: holder, since });
                }
                None => rest.push(shard),
            }
        }
        let mut places = room.into_iter().flat_map(|(member, room)| std::iter::repeat_n(member, room));
        for shard in rest {
            self.slots.insert(shard, Slot { member: places.next(), since });
        }
    }
}
