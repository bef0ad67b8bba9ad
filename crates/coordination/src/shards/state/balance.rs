//! Assigns shards to members evenly, while moving as few shards as possible (L21).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use atomix_resource::{Context, Feature, Index};

use super::health::Stage;
use super::quotas::{Load, Quotas, quotas};
use super::{MemberId, Shards, Slot};
use crate::shards::layout::ShardId;

impl Shards {
    /// Recomputes the assignment of all shards, reviews failures, and starts any moves that result.
    /// Calling this again moves nothing more.
    pub(super) fn rebalance(&mut self, cx: &mut Context<'_>) {
        self.rebalance_for(cx, None, &[]);
    }

    /// Works like `rebalance`. `joiner` is the new member whose join caused this call, if any. The members in
    /// `due` get their shares even during a deployment.
    pub(super) fn rebalance_for(&mut self, cx: &mut Context<'_>, joiner: Option<MemberId>, due: &[MemberId]) {
        let is_current = cx.is_on(Feature::Evidence);
        if is_current {
            self.supervision.legacy.clear(cx);
        }
        self.return_left_shards(cx.index());
        let mut assigned: BTreeMap<_, _> = self.members.keys().map(|member| (*member, Vec::new())).collect();
        let mut loose = Vec::new();
        for (shard, slot) in &self.slots {
            let list = slot.member.and_then(|member| assigned.get_mut(&member));
            list.unwrap_or(&mut loose).push(shard.clone());
        }
        let loads = self.members.iter().zip(assigned.values()).map(|((id, member), shards)| Load {
            member: *id,
            shards: shards.len(),
            is_absent: member.process.is_none(),
            is_new: joiner == Some(*id),
            rank: member.process.and_then(|process| self.terms_of(process)).map(|terms| terms.rank),
            is_waiting: self.is_waiting(*id),
            is_deployed: false,
            is_due: due.contains(id),
        });
        let loads = Vec::from_iter(loads);
        let quotas =
            if cx.is_on(Feature::ShardBounds) { self.plan(cx, loads) } else { self.legacy_quotas(cx, loads) };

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

    /// Decides how many shards each member should have. `loads` has an entry for each member, in order.
    fn plan(&mut self, cx: &mut Context<'_>, mut loads: Vec<Load>) -> Quotas {
        let deployed = self.deployed_release();
        for (member, load) in self.members.values().zip(&mut loads) {
            load.is_deployed = deployed.is_some() && !load.is_waiting && self.release_of(member) == deployed;
        }
        let quotas = quotas(self.slots.len(), loads.clone(), self.newcomers().has_crash_loop(cx.time()));
        let planned = BTreeMap::from_iter(quotas.iter().copied());
        for load in &mut loads {
            load.shards = planned.get(&load.member).copied().unwrap_or_default();
        }
        self.note_shortfalls(cx, &loads);
        quotas
    }

    /// Assigns the shards of removed members that were never established to the least loaded members that
    /// aren't waiting. Otherwise, the names of a crash loop could pass those shards on to each other forever.
    fn return_left_shards(&mut self, since: Index) {
        let former = self.forget_removed_members();
        if former.is_empty() || !self.members.keys().any(|id| self.is_waiting(*id)) {
            return;
        }
        let mut loads = BTreeMap::from_iter(self.admitted().map(|(id, _)| (id, 0usize)));
        let mut left = Vec::new();
        for (shard, member) in self.slots.iter().filter_map(|(shard, slot)| Some((shard, slot.member?))) {
            loads.entry(member).and_modify(|load| *load += 1);
            left.extend(former.contains(&member).then(|| shard.clone()));
        }
        let mut turns = BinaryHeap::from_iter(loads.into_iter().map(|(id, load)| Reverse((load, id))));
        for shard in left {
            let Some(Reverse((load, member))) = turns.pop() else { return };
            self.slots.insert(shard, Slot { member: Some(member), since });
            turns.push(Reverse((load + 1, member)));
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
