//! Records what the servers could know about a history, in the terms of the bounds.
//!
//! This code reads only the members and their processes from the state, so a bug in how the rules detect a
//! crash loop can't turn a check off.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix_resource::ClusterTime;

use super::super::{MemberId, Shards};
use super::fleet::{Fleet, Process, name_of};
use crate::shards::ShardId;

/// The pause of a deployment. An exit within this time of a start is always early, and a crash loop always
/// lasts this long after its last exit.
pub(super) const TWO_MINUTES: Duration = Duration::from_secs(120);

#[derive(Clone, Default)]
pub(super) struct Witness {
    pub(super) members: BTreeMap<MemberId, Seen>,
    /// The releases of the members, in the order in which they appeared.
    releases: Vec<usize>,
    losses: Vec<Loss>,
    /// The servers must treat the time until then as a crash loop.
    pub(super) looping_until: ClusterTime,
    /// The servers may suspect the longest-running release until then.
    oldest_suspected_until: ClusterTime,
    /// The shards that the first bound sent to their members, or that no established member could take.
    pub(super) forced: BTreeSet<ShardId>,
}

#[derive(Clone)]
pub(super) struct Seen {
    pub(super) name: usize,
    release: usize,
    timeout: Duration,
    pub(super) joined: ClusterTime,
    pub(super) established: ClusterTime,
    /// When it became absent or was removed.
    pub(super) left: Option<ClusterTime>,
    /// Whether it joined during a crash loop, and may be the crashing instance.
    pub(super) is_limited: bool,
    /// When it must have its share, if it has less now.
    pub(super) share_due: Option<ClusterTime>,
}

/// An exit without a handoff.
#[derive(Clone)]
struct Loss {
    death: ClusterTime,
    noticed: ClusterTime,
    is_early: bool,
    has_oldest_release: bool,
}

impl Witness {
    /// Returns whether a member has the longest-running release.
    pub(super) fn has_oldest_release(&self, member: MemberId) -> bool {
        let runs =
            |release: &&usize| self.members.values().any(|it| it.left.is_none() && it.release == **release);
        self.releases.iter().find(runs) == Some(&self.members[&member].release)
    }

    pub(super) fn may_suspect_oldest_release(&self, now: ClusterTime) -> bool {
        self.losses.len() > 1 && now < self.oldest_suspected_until
    }

    fn recent_losses(&self, now: ClusterTime) -> impl Iterator<Item = &Loss> {
        let recent = self.losses.iter().rev().take_while(move |loss| now.since(loss.noticed) < TWO_MINUTES);
        recent.filter(|loss| loss.is_early)
    }
}

impl Fleet {
    /// Returns a time by which the servers must have forgotten an exit that they notice now.
    fn forgotten(&self) -> ClusterTime {
        let timeouts = self.witness.members.values().map(|seen| seen.timeout);
        let timeout = timeouts.fold(self.settings.timeout, Duration::max);
        self.server.now.plus(2 * (TWO_MINUTES + 2 * timeout + self.settings.grace))
    }

    /// Records that the servers are about to notice an exit without a handoff.
    pub(super) fn note_loss(&mut self, process: &Process, death: ClusterTime) {
        let (now, forgotten, shards) = (self.server.now, self.forgotten(), self.server.shards());
        let Some((id, _)) = shards.members.iter().find(|(_, it)| it.process == Some(process.join)) else {
            return;
        };
        let witness = &mut self.witness;
        let has_oldest_release = witness.has_oldest_release(*id);
        let is_early = now.since(process.started) < TWO_MINUTES;
        if is_early && witness.recent_losses(now).any(|loss| loss.death < witness.members[id].joined) {
            witness.looping_until = now.plus(TWO_MINUTES);
        }
        if has_oldest_release || now < witness.oldest_suspected_until {
            witness.oldest_suspected_until = witness.oldest_suspected_until.max(forgotten);
        }
        witness.losses.push(Loss { death, noticed: now, is_early, has_oldest_release });
    }

    /// A new leader renews all sessions, so the members that aren't established yet start over.
    pub(super) fn note_leader(&mut self) {
        let now = self.server.now;
        for seen in self.witness.members.values_mut().filter(|it| it.left.is_none() && now < it.established) {
            seen.established = now.plus(2 * seen.timeout);
            seen.share_due = None;
        }
        if now < self.witness.oldest_suspected_until {
            self.witness.oldest_suspected_until = self.forgotten().max(self.witness.oldest_suspected_until);
        }
    }

    /// Forgets what the older rules didn't record.
    pub(super) fn note_upgrade(&mut self) {
        let (forgotten, shards) = (self.forgotten(), self.server.shards());
        let witness = &mut self.witness;
        witness.losses.iter_mut().for_each(|loss| loss.is_early = false);
        witness.looping_until = ClusterTime::default();
        witness.oldest_suspected_until = forgotten;
        for seen in witness.members.values_mut() {
            seen.established =
                seen.joined.plus(if seen.left.is_none() { 2 * seen.timeout } else { Duration::ZERO });
            seen.release = if seen.left.is_none() { seen.release } else { usize::MAX };
            seen.is_limited = false;
            seen.share_due = None;
        }
        let running = self
            .processes
            .iter()
            .filter(|it| shards.members.values().any(|own| own.process == Some(it.join)));
        witness.releases.clear();
        for process in running {
            if !witness.releases.contains(&process.release) {
                witness.releases.push(process.release);
            }
        }
    }

    /// Records the joins and exits of the latest log entry. Removed members remain until `forget_removed`.
    pub(super) fn note_members(&mut self, shards: &Shards) {
        let now = self.server.now;
        for (id, seen) in &mut self.witness.members {
            let is_running = shards.members.get(id).is_some_and(|member| member.process.is_some());
            seen.left = if is_running { None } else { seen.left.or(Some(now)) };
        }
        for (id, member) in &shards.members {
            let Some(&Process { release, timeout, .. }) = self.process_of(member) else { continue };
            let witness = &mut self.witness;
            if !witness.releases.contains(&release) {
                witness.releases.push(release);
            }
            if let Some(seen) = witness.members.get_mut(id) {
                (seen.release, seen.timeout) = (release, timeout);
                continue;
            }
            let (name, established) = (name_of(member), now.plus(2 * timeout));
            let (left, is_limited, share_due) = Default::default();
            let seen = Seen { name, release, timeout, joined: now, established, left, is_limited, share_due };
            witness.members.insert(*id, seen);
            let is_spared = witness.has_oldest_release(*id)
                && !witness.recent_losses(now).any(|it| it.has_oldest_release);
            witness.members.get_mut(id).unwrap().is_limited = now < witness.looping_until && !is_spared;
        }
    }

    pub(super) fn forget_removed(&mut self, shards: &Shards) {
        let Witness { members, releases, .. } = &mut self.witness;
        members.retain(|id, _| shards.members.contains_key(id));
        releases.retain(|release| members.values().any(|seen| seen.release == *release));
    }
}
