//! The properties that the search checks after every log entry and in every state that it reaches.

use std::collections::BTreeMap;
use std::time::Duration;

use super::super::{Member, MemberId, Shards};
use super::fleet::{Fleet, Name, Step, load, loads, name_of};
use super::server::{SHARDS, encode};
use crate::shards::op::Departure;

/// Longer than all grace periods, waits, loans and deployment pauses together.
const REST: Duration = Duration::from_secs(15 * 60);
/// A process that exits within this time of its start always counts as an early exit.
pub(super) const EARLY: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Promise {
    /// A shard never moves from a healthy owner to a member that then has more than an even share.
    NoPileUp,
    /// A waiting name keeps its shards. If all running members are waiting, they still share the shards evenly,
    /// because otherwise the first instance of a recovering service would have to serve them all.
    WaitingKeepsShards,
    /// A release without early exits rolls out as it would once the crash loop is forgotten.
    ///
    /// Its first process looks exactly like a restart under a new label. `OneShare` therefore takes precedence
    /// until a second process joins. It also does if a name of the loop would be left with more than one share.
    CleanRollout,
    /// The names that one instance uses after its crash loop was detected never have more than one share.
    ///
    /// This excludes a name that got shards because all running members were waiting (`WaitingKeepsShards`), and
    /// one that ran alongside another member of a release without early exits (`CleanRollout`). While a waiting
    /// member has shards, a name may keep a share that has become too large, because of `NoPileUp`.
    OneShare,
    /// As long as any member is running, even a waiting one, every shard is assigned.
    AllAssigned,
    /// Once the faults stop, all shards are served, the assignment is even, no timer is left to change it, and the
    /// crash loop is forgotten.
    ComesToRest,
    /// The state survives a snapshot.
    Restores,
}

impl Fleet {
    fn require(&mut self, promise: Promise, holds: bool, details: impl FnOnce() -> String) {
        if !holds {
            self.broken.push((promise, format!("at {} ms, {}", self.server.now.0, details())));
        }
    }

    pub(super) fn check_entry(&mut self, before: &Shards, after: &Shards) {
        self.note_exemptions(after);
        let change = || format!("the shards per name go from {:?} to {:?}", loads(before), loads(after));
        let is_running = after.members.values().any(|member| member.process.is_some());
        let are_assigned = after.slots.values().all(|slot| slot.member.is_some());
        self.require(Promise::AllAssigned, are_assigned || !is_running, change);
        for (id, member) in after.members.iter().filter(|(id, _)| !before.members.contains_key(*id)) {
            let release = self.names[name_of(member)].release;
            let is_clean = !self.exited.contains(&release) && self.running(after, release).len() > 1;
            let waits = after.newcomers().is_waiting(*id);
            self.require(Promise::CleanRollout, !(is_clean && waits && self.knows_releases), || {
                format!("{} waits", member.name)
            });
        }
        let can_even_out =
            after.members.keys().all(|id| !after.newcomers().is_waiting(*id) || load(after, *id) == 0);
        for id in after.members.keys().filter(|id| can_even_out && load(after, **id) > 0) {
            self.check_one_share(after, *id, change);
        }
        for ((shard, old), new) in before.slots.iter().zip(after.slots.values()) {
            let Some(receiver) = new.member.filter(|_| new.member != old.member) else { continue };
            self.check_one_share(after, receiver, change);
            let Some(owner) = old.member.filter(|owner| before.is_served_by(shard, *owner)) else { continue };
            let stays = |it: &Member| it.process == Some(before.grants[shard].process) && self.is_alive(it);
            if !after.members.get(&owner).is_some_and(stays) {
                continue;
            }
            let running = after.members.iter().filter(|(_, member)| member.process.is_some());
            let holders = running.filter(|(id, _)| **id == receiver || load(before, **id) > 0);
            let share = SHARDS.div_ceil(holders.count());
            self.require(Promise::NoPileUp, load(after, receiver) <= share, change);
            let may_lose = !after.newcomers().is_waiting(owner) || all_wait(after);
            self.require(Promise::WaitingKeepsShards, may_lose, change);
        }
    }

    /// Returns the names of the members that the servers consider to be running a release.
    fn running(&self, shards: &Shards, release: usize) -> Vec<usize> {
        let processes = shards.members.values().filter_map(|member| self.process_of(member));
        processes.filter(|process| process.release == release).map(|process| process.name).collect()
    }

    fn has_failed(&self, release: usize) -> bool {
        self.early_exits.get(&release).is_some_and(|exit| self.server.now.since(*exit) < EARLY)
    }

    fn note_exemptions(&mut self, shards: &Shards) {
        for member in shards.members.values() {
            let Some(release) = self.process_of(member).map(|process| process.release) else { continue };
            let is_rollout = !self.has_failed(release) && self.running(shards, release).len() > 1;
            self.names[name_of(member)].is_limited &= !is_rollout && !all_wait(shards);
        }
    }

    fn check_one_share(&mut self, shards: &Shards, receiver: MemberId, change: impl FnOnce() -> String) {
        let is_limited = |name: &Name| name.is_limited && self.server.now.since(name.joined) < EARLY;
        if !is_limited(&self.names[name_of(&shards.members[&receiver])]) {
            return;
        }
        // The receiver could be the same instance as any names whose lifetimes overlap neither with its own
        // nor with each other.
        let name = |id: &MemberId| &self.names[name_of(&shards.members[id])];
        let precedes = |first, second| name(&first).died.is_some_and(|died| died < name(&second).joined);
        let mut instance = vec![receiver];
        for other in shards.members.keys().copied().filter(|id| is_limited(name(id)) && load(shards, *id) > 0)
        {
            if instance.iter().all(|own| precedes(*own, other) || precedes(other, *own)) {
                instance.push(other);
            }
        }
        let healthy = shards.members.iter().filter(|(id, member)| {
            self.is_alive(member) && !shards.newcomers().is_waiting(**id) && !instance.contains(id)
        });
        let share = SHARDS.div_ceil(healthy.count() + 1);
        let cost = instance.iter().map(|member| load(shards, *member)).sum::<usize>();
        self.require(Promise::OneShare, cost <= share, change);
    }

    /// Checks the promises about the future of this state, on copies of it.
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
        let is_still =
            rested.server.next_timer().is_none() && !end.newcomers().keep_exiting_early(rested.server.now);
        self.require(Promise::ComesToRest, is_even && is_served && is_still, || format!("{:?}", *end));

        let is_calm = self.processes.len() == self.live().count() && shards.newcomers().waits.is_empty();
        if shards.newcomers().keep_exiting_early(self.server.now)
            && self.knows_releases
            && is_calm
            && loads(&shards) == counts
        {
            self.compare_rollouts(&rested);
        }
    }

    /// Rolls out a new release now, and in a copy that has the same assignment but has forgotten the crash loop.
    fn compare_rollouts(&mut self, rested: &Fleet) {
        let shards = self.server.shards();
        let suspects =
            shards.members.iter().filter(|(id, _)| shards.newcomers().is_suspect(self.server.now, **id));
        let suspects = Vec::from_iter(suspects.map(|(_, member)| name_of(member)));
        // Next to a mix of releases, a lone new label is taken for the loop, which must not take over a rollout.
        let is_mixed = self.live().any(|one| self.live().any(|other| one.release != other.release));
        let may_start_alone = suspects.is_empty() && !is_mixed;
        // The number of processes that start first, and the seconds between steps.
        for (surge, seconds) in [(1, 1), (2, 1), (2, 70)].into_iter().skip(usize::from(!may_start_alone)) {
            let release = self.newest_release + 1;
            let join = |number| Step::Join { name: self.names.len() + number, release };
            let mut steps = Vec::from_iter((0..surge).map(join));
            for (number, old) in self.live().enumerate() {
                let exit = Step::Exit { name: old.name, departure: Departure::HandOver };
                steps.extend([Step::Wait { seconds }, exit, Step::Wait { seconds }, join(surge + number)]);
            }
            let mut fleets = [Fleet { broken: Vec::new(), ..self.clone() }, rested.clone()];
            for (taken, step) in steps.iter().enumerate() {
                fleets.iter_mut().for_each(|fleet| fleet.take(*step));
                let rollout = &steps[..=taken];
                for (promise, details) in fleets[0].broken.drain(..) {
                    self.broken.push((promise, format!("in the rollout {rollout:?}, {details}")));
                }
                let [actual, expected] = fleets.each_ref().map(|fleet| loads(&fleet.server.shards()));
                let is_alone = fleets[0].names.len() == self.names.len() + 1;
                let is_limited =
                    |name: &usize| suspects.contains(name) || (is_alone && *name == self.names.len());
                if expected
                    .iter()
                    .any(|(name, load)| is_limited(name) && *load > SHARDS.div_ceil(expected.len()))
                {
                    break;
                }
                // It doesn't matter which of the new members gets the canary's shard.
                let old = |loads: &BTreeMap<usize, usize>| {
                    Vec::from_iter(loads.range(..self.names.len()).map(|(_, load)| *load))
                };
                if taken + 1 >= surge && old(&actual) != old(&expected) {
                    return self.require(Promise::CleanRollout, false, || {
                        format!("the rollout {rollout:?} leads to {actual:?} instead of {expected:?}")
                    });
                }
            }
        }
    }
}

fn all_wait(shards: &Shards) -> bool {
    shards.members.iter().all(|(id, member)| member.process.is_none() || shards.newcomers().is_waiting(*id))
}
