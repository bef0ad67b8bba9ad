//! Assigns the shards to the members: evenly, and with the fewest moves (L21).

use std::cmp::Reverse;
use std::collections::BTreeMap;

use atomix_resource::{Context, Index};

use super::{MemberId, Shards, Slot};
use crate::shards::layout::ShardId;

/// How many shards are assigned to a member.
#[derive(Clone, Copy, Debug)]
struct Load {
    member: MemberId,
    shards: usize,
    is_absent: bool,
}

impl Shards {
    /// Assigns all shards, and begins the handovers that follow from that. A second call moves nothing.
    pub(super) fn rebalance(&mut self, cx: &mut Context<'_>) {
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
        });

        let mut room = BTreeMap::new();
        for (member, quota) in quotas(self.slots.len(), loads.collect()) {
            let mut shards = assigned.remove(&member).unwrap_or_default();
            if shards.len() > quota {
                // A shard on which the member does not work yet moves for free.
                shards.sort_by_cached_key(|shard| !self.is_served_by(shard, member));
                loose.extend(shards.drain(quota..));
            }
            room.insert(member, quota - shards.len());
        }
        self.place(loose, room, cx.index());
        self.hand_over(cx);
    }

    fn is_served_by(&self, shard: &ShardId, member: MemberId) -> bool {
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

/// Returns how many shards each member should have.
///
/// The members that have most get the larger shares, which takes the fewest moves. An absent member keeps its
/// share, but gains nothing, because no process would work on it.
fn quotas(shards: usize, mut loads: Vec<Load>) -> Vec<(MemberId, usize)> {
    if loads.iter().all(|load| load.is_absent) {
        return loads.iter().map(|load| (load.member, load.shards)).collect();
    }
    loads.sort_by_key(|load| (Reverse(load.shards), load.is_absent, load.member));
    let absent = shares(shards, &loads).filter(|(load, _)| load.is_absent);
    let mut quotas = Vec::from_iter(absent.map(|(load, share)| (load.member, share.min(load.shards))));
    let kept: usize = quotas.iter().map(|(_, quota)| quota).sum();
    loads.retain(|load| !load.is_absent);
    quotas.extend(shares(shards - kept, &loads).map(|(load, share)| (load.member, share)));
    quotas
}

/// Divides shards among members. The first members get the remainder.
fn shares(shards: usize, loads: &[Load]) -> impl Iterator<Item = (&Load, usize)> {
    let share = move |rank| shards / loads.len() + usize::from(rank < shards % loads.len());
    loads.iter().enumerate().map(move |(rank, load)| (load, share(rank)))
}
