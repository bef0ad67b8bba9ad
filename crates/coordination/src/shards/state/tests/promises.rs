//! The properties that the search checks after every log entry and in every state that it reaches.
//!
//! A *share* is the number of shards divided by the number of running members, rounded up. The checks look at
//! the member that a shard is assigned to, which a test move doesn't change.

use std::collections::BTreeMap;
use std::time::Duration;

use super::super::{MemberId, Shards};
use super::fleet::{Fleet, loads};
use super::server::encode;
use super::witness::{Seen, TWO_MINUTES};

/// Longer than all grace periods, waits, loans and deployment pauses together.
const REST: Duration = Duration::from_secs(30 * 60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Promise {
    /// A shard of an established member never goes to a member that then has more than two shares.
    NoPiles,
    /// The shards that any other member leaves behind never go to a waiting member while an established one
    /// is running. This is the second half of the first bound.
    LeftToEstablished,
    /// A running member has its share, rounded down, within two minutes of being established or of falling
    /// short. A new member of the longest-running release has it at once, unless that release is crashing,
    /// and doesn't start or extend a deployment.
    NoStarvation,
    /// The names that one instance uses during a crash loop have at most one share of the real fleet, apart
    /// from the shards that `NoPiles` sends to them.
    LimitedDamage,
    /// As long as any member is running, even a waiting one, every shard is assigned.
    AllAssigned,
    /// Once the faults stop, all shards are served, the assignment is even, and no timer is left to change
    /// it.
    ComesToRest,
    /// The state survives a snapshot.
    Restores,
}

/// The assignment after a log entry.
struct Division {
    /// The number of shards of each member.
    loads: BTreeMap<MemberId, usize>,
    running: Vec<MemberId>,
    two_shares: usize,
    /// A share of the shards that aren't reserved for a restart, rounded down.
    least_share: usize,
}

impl Division {
    fn of(shards: &Shards) -> Self {
        let mut loads = BTreeMap::from_iter(shards.members.keys().map(|id| (*id, 0)));
        shards
            .slots
            .values()
            .filter_map(|slot| slot.member)
            .for_each(|id| *loads.entry(id).or_default() += 1);
        let running =
            Vec::from_iter(shards.members.iter().filter(|it| it.1.process.is_some()).map(|it| *it.0));
        let two_shares = 2 * shards.slots.len().div_ceil(running.len().max(1));
        let least_share = running.iter().map(|id| loads[id]).sum::<usize>() / running.len().max(1);
        Division { loads, running, two_shares, least_share }
    }
}

impl Fleet {
    fn require(&mut self, promise: Promise, holds: bool, details: impl FnOnce() -> String) {
        if !holds && self.broken.iter().all(|(known, _)| *known != promise) {
            self.broken.push((promise, format!("at {} ms, {}", self.server.now.0, details())));
        }
    }

    pub(super) fn check_entry(&mut self, before: &Shards, after: &Shards) {
        self.note_members(after);
        let now = self.server.now;
        let division = Division::of(after);
        let change = || format!("the shards per name go from {:?} to {:?}", loads(before), loads(after));
        let are_assigned = after.slots.values().all(|slot| slot.member.is_some());
        self.require(Promise::AllAssigned, are_assigned || division.running.is_empty(), change);

        let established = division.running.iter().filter(|id| self.witness.members[id].established < now);
        let least_established = established.map(|id| division.loads[id]).min();
        let mut receivers = Vec::new();
        for ((shard, old), new) in before.slots.iter().zip(after.slots.values()) {
            let Some(receiver) = new.member.filter(|_| new.member != old.member) else { continue };
            let owner = old.member.map(|owner| &self.witness.members[&owner]);
            let was_established = owner.is_some_and(|it| it.established <= it.left.unwrap_or(now));
            let is_left_behind = old.member.is_some_and(|owner| !after.members.contains_key(&owner));
            let seen = &self.witness.members[&receiver];
            let is_waiting = seen.is_limited && now < seen.established;
            if was_established {
                self.require(Promise::NoPiles, division.loads[&receiver] <= division.two_shares, change);
            } else if is_left_behind && is_waiting {
                self.require(Promise::LeftToEstablished, least_established.is_none(), change);
            }
            let would_pile = |least| is_left_behind && was_established && least >= division.two_shares;
            if least_established.is_none_or(would_pile) {
                self.witness.forced.insert(shard.clone());
            } else {
                self.witness.forced.remove(shard);
                receivers.push(receiver);
            }
        }
        receivers.dedup();
        self.forget_removed(after);
        for receiver in receivers {
            self.require(Promise::LimitedDamage, self.is_damage_limited(after, receiver), change);
        }
        self.check_shares(before, after, &division);
    }

    fn check_shares(&mut self, before: &Shards, after: &Shards, division: &Division) {
        let now = self.server.now;
        for (id, seen) in &mut self.witness.members {
            let is_short = seen.left.is_none() && division.loads[id] < division.least_share;
            let due = seen.share_due.unwrap_or(now.max(seen.established).plus(TWO_MINUTES));
            seen.share_due = is_short.then_some(due);
        }
        let Some(joiner) = after.members.keys().find(|id| !before.members.contains_key(*id)) else { return };
        if self.witness.has_oldest_release(*joiner) {
            let pause = |shards: &Shards| shards.supervision.deployment.remaining(&(), now);
            let has_share = division.loads[joiner] >= division.least_share;
            let may_wait = self.witness.may_suspect_oldest_release(now);
            self.require(
                Promise::NoStarvation,
                (has_share || may_wait) && pause(after) <= pause(before),
                || {
                    let pauses = [before, after].map(pause);
                    format!(
                        "a join of the oldest release leads to {:?}, with the pauses {pauses:?}",
                        loads(after)
                    )
                },
            );
        }
    }

    /// Checks that no member is overdue for its share.
    pub(super) fn check_shortfalls(&mut self) {
        let is_overdue = |seen: &&Seen| seen.share_due.is_some_and(|due| due < self.server.now);
        if let Some(name) = self.witness.members.values().find(is_overdue).map(|seen| seen.name) {
            let loads = loads(&self.server.shards());
            self.require(Promise::NoStarvation, false, || format!("{name} still lacks its share: {loads:?}"));
        }
    }

    fn is_damage_limited(&self, shards: &Shards, receiver: MemberId) -> bool {
        let (now, members) = (self.server.now, &self.witness.members);
        let is_limited =
            |id: &MemberId| members[id].is_limited && now.since(members[id].joined) < TWO_MINUTES;
        if now >= self.witness.looping_until || !is_limited(&receiver) {
            return true;
        }
        let cost = |member: MemberId| {
            let own = shards.slots.iter().filter(|(_, slot)| slot.member == Some(member));
            own.filter(|(shard, _)| !self.witness.forced.contains(*shard)).count()
        };
        // The receiver could be the same instance as any names whose lifetimes overlap neither with its own
        // nor with each other.
        let precedes = |first: MemberId, second: MemberId| {
            self.names[members[&first].name].died.is_some_and(|died| died < members[&second].joined)
        };
        let mut instance = vec![receiver];
        for other in members.keys().copied().filter(|id| is_limited(id) && cost(*id) > 0) {
            if instance.iter().all(|own| precedes(*own, other) || precedes(other, *own)) {
                instance.push(other);
            }
        }
        let healthy = shards.members.iter().filter(|(id, member)| {
            self.is_alive(member) && members[*id].established < now && !instance.contains(id)
        });
        instance.iter().map(|id| cost(*id)).sum::<usize>() <= shards.slots.len().div_ceil(healthy.count() + 1)
    }

    /// Checks the promises about the future of this state, on a copy of it.
    pub(super) fn check_state(&mut self) {
        let shards = self.server.shards();
        let snapshot = encode(&*shards);
        let restored: Shards = postcard::from_bytes(&snapshot).unwrap();
        let is_same = restored.supervision == shards.supervision && encode(&restored) == snapshot;
        self.require(Promise::Restores, is_same, || format!("{restored:?} was {:?}", *shards));

        let mut rested = self.clone();
        rested.pass(REST);
        self.broken = std::mem::take(&mut rested.broken);
        let end = rested.server.shards();
        let counts = loads(&end);
        let is_even = counts.values().all(|most| counts.values().all(|least| *most <= least + 1));
        let is_served = counts.len() == rested.live().count()
            && end.slots.iter().all(|(shard, slot)| match slot.member {
                Some(member) => end.is_served_by(shard, member),
                None => counts.is_empty(),
            });
        let is_still = rested.server.next_timer().is_none();
        self.require(Promise::ComesToRest, is_even && is_served && is_still, || format!("{:?}", *end));
    }
}
