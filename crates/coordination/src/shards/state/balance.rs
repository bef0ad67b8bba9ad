//! Assigns the shards to the members: evenly, and with the fewest moves (L21).

use std::collections::BTreeMap;
use std::time::Duration;

use atomix_resource::{ClusterTime, Context, Feature, Index};

use super::health::Stage;
use super::quotas::{Load, free_one_for_canary, quotas, total};
use super::{Member, MemberId, Shards, Slot};
use crate::shards::layout::ShardId;

/// Time after a change of the members for which several releases count as a deployment that is in progress.
pub(super) const DEPLOYMENT_PAUSE: Duration = Duration::from_secs(120);

impl Shards {
    /// Returns the release of a member's active process.
    pub(super) fn release_of(&self, member: &Member) -> Option<Option<&str>> {
        Some(self.terms_of(member.process?).and_then(|terms| terms.release.as_deref()))
    }

    /// Returns the release of the youngest process, if another one has a different release.
    fn newest_of_several_releases(&self) -> Option<Option<&str>> {
        let joined = |member: &&Member| Some(self.processes.get(&member.process?)?.joined);
        let admitted = || {
            self.members.iter().filter(|(id, _)| !self.newcomers().is_waiting(**id)).map(|(_, member)| member)
        };
        let newest = self.release_of(admitted().max_by_key(joined)?)?;
        let mut releases = admitted().filter_map(|member| self.release_of(member));
        releases.any(|release| release != newest).then_some(newest)
    }

    /// Begins or prolongs a deployment, after a member has come or gone. A crash loop would prolong it for ever.
    pub(super) fn follow_deployment(&mut self, cx: &mut Context<'_>) {
        if self.newest_of_several_releases().is_none() {
            self.supervision.deployment.clear_all(cx);
        } else if self.supervision.deployment.is_empty() || !self.newcomers().keep_ending(cx.time()) {
            self.supervision.deployment.set(cx, (), DEPLOYMENT_PAUSE);
        }
    }

    /// Returns whether a deployment could leave a suspect with more than its share, given the free shards.
    fn may_favour_suspect(&self, now: ClusterTime, loads: &[Load], free: usize) -> bool {
        let mut suspects = loads.iter().filter(|load| self.newcomers().is_suspect(now, load.member));
        suspects.any(|load| load.shards + free > self.slots.len().div_ceil(loads.len()))
    }

    /// Assigns all shards, and begins the handovers that follow from that. A second call moves nothing. `joiner`
    /// is a member that has just come.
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
        let deployed = self.newest_of_several_releases().filter(|_| !self.supervision.deployment.is_empty());
        let loads = self.members.iter().zip(assigned.values()).map(|((id, member), shards)| Load {
            member: *id,
            shards: shards.len(),
            is_absent: member.process.is_none(),
            is_new: joiner == Some(*id),
            rank: member.process.and_then(|process| self.terms_of(process)).map(|terms| terms.rank),
            limit: self.supervision.legacy.limit_of(&member.name),
            is_deployed: deployed.is_some() && self.release_of(member) == deployed,
        });
        let mut loads = Vec::from_iter(loads);
        let waiting = Vec::from_iter(loads.extract_if(.., |load| self.newcomers().is_waiting(load.member)));
        let free = loose.len() + waiting.iter().map(|load| load.shards).sum::<usize>();
        let is_deploying = deployed.is_some() && !self.may_favour_suspect(cx.time(), &loads, free);
        if is_current && is_deploying && free == 0 {
            free_one_for_canary(&mut loads);
        }
        let admitted = quotas(self.slots.len(), loads, is_deploying);
        // Members that wait get only the shards that would otherwise have no member.
        let stand_ins = quotas(self.slots.len() - total(&admitted), waiting, false);

        let mut room = BTreeMap::new();
        for (member, quota) in admitted.into_iter().chain(stand_ins) {
            let mut shards = assigned.remove(&member).unwrap_or_default();
            if shards.len() > quota {
                // A shard on which the member does not work yet moves for free. A faulty one moves last.
                shards.sort_by_cached_key(|shard| {
                    (self.stage_of(shard) != Stage::Faulty, !self.is_served_by(shard, member))
                });
                loose.extend(shards.drain(quota..));
            }
            room.insert(member, quota - shards.len());
        }
        self.place(loose, room, cx.index());
        // If each of many joins repeated all offers, their number would grow with the square of the members.
        let earlier_offers_hold = is_current && joiner.is_some() && self.supervision.health.cases.is_empty();
        let since = if earlier_offers_hold { cx.index() } else { Index::ZERO };
        self.review_health(cx);
        self.hand_over(cx, since);
    }

    pub(super) fn is_served_by(&self, shard: &ShardId, member: MemberId) -> bool {
        self.grants.get(shard).is_some_and(|grant| grant.member == member && !grant.is_recalled)
    }

    /// Assigns shards to the members that have room. A member that still holds a shard comes first.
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
