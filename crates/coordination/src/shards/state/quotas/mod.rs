//! Computes each member's *quota*, which is the number of shards that it should have (L21).
//!
//! A *share* is the number of shards divided by the number of running members, rounded up. The shards are
//! spread evenly, unless a deployment or a crash loop postpones that (see `uneven`).

mod uneven;

use std::cmp::Reverse;

pub(super) use self::uneven::fair_share;
use super::MemberId;

/// A member's current number of shards, together with the other facts that determine its quota.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    pub(super) member: MemberId,
    pub(super) shards: usize,
    pub(super) is_absent: bool,
    /// Whether the member just joined.
    pub(super) is_new: bool,
    /// The tiebreaker that decides which members get an extra shard, or `None` if the member has no active
    /// process that sent `Terms`.
    pub(super) rank: Option<u64>,
    /// Whether the member is waiting because of a crash loop.
    pub(super) is_waiting: bool,
    /// Whether a deployment is in progress and prefers this member's application version.
    pub(super) is_deployed: bool,
    /// Whether the member must get its share now, even during a deployment.
    pub(super) is_due: bool,
}

impl Load {
    /// Returns whether the member is running and isn't waiting.
    pub(super) fn is_admitted(&self) -> bool {
        !self.is_absent && !self.is_waiting
    }
}

pub(super) type Quotas = Vec<(MemberId, usize)>;

/// Returns how many shards each member should have.
pub(super) fn quotas(shards: usize, mut loads: Vec<Load>, has_crash_loop: bool) -> Quotas {
    if loads.iter().any(|load| !load.is_absent) {
        // If all running members are waiting, nobody else can serve the shards, so nobody is held back.
        let is_postponed = loads.iter().any(|load| load.is_waiting || load.is_deployed);
        if !is_postponed || !loads.iter().any(Load::is_admitted) {
            return even(shards, loads);
        }
        uneven::divide(shards, &mut loads, has_crash_loop);
    }
    loads.iter().map(|load| (load.member, load.shards)).collect()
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
///
/// The price of using ranks is that a join may move one more shard than is strictly necessary.
///
/// Log entries of older versions use this function too, so its results must not change.
pub(super) fn even(shards: usize, mut loads: Vec<Load>) -> Quotas {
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

#[cfg(test)]
mod tests;
