//! Rules from older versions of Atomix. They must never change, because older log entries still use them.
//!
//! | Module | Rules | Replaced by |
//! |---|---|---|
//! | `health` | Suspending a failing member | `Feature::Evidence` |
//! | `newcomers` | Suspects in a crash loop, and overtaking | `Feature::ShardBounds` |
//! | `releases` | Deployments, and clean application versions | `Feature::ShardBounds` |
//! | `quotas` | How many shards each member gets | `Feature::ShardBounds` |
//!
//! This file converts their state when `Feature::ShardBounds` is enabled.

mod health;
mod newcomers;
mod quotas;
mod releases;

use std::collections::BTreeMap;

use atomix_resource::{Context, Feature};
use serde::{Deserialize, Serialize, Serializer};

pub(super) use self::health::Health;
use self::releases::FailedReleases;
use super::newcomers::{EarlyExits, Life, Newcomers};
use super::{Shards, is_default, read_last};

/// What the crash loop rules know about the members. At least one of the two fields is always empty.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Arrivals {
    pub(super) legacy: newcomers::Newcomers,
    /// Empty until `Feature::ShardBounds` is enabled, so that 0.1.6 can read the snapshot.
    #[serde(default, skip_serializing_if = "is_default")]
    #[serde(serialize_with = "write_after_legacy", deserialize_with = "read_last")]
    pub(super) current: Newcomers,
}

/// The empty legacy state omits its last field, but a reader looks for that field if more bytes follow. This
/// function therefore writes it first.
fn write_after_legacy<S: Serializer>(current: &Newcomers, serializer: S) -> Result<S::Ok, S::Error> {
    (FailedReleases::default(), current).serialize(serializer)
}

impl Shards {
    /// Converts the records of the older crash loop rules, if `Feature::ShardBounds` was enabled since the
    /// last call. No hook reports that, so every log entry must call this before it changes members or
    /// rebalances.
    ///
    /// A crash loop goes on, and a waiting member waits until it is established under the current rules.
    pub(super) fn adopt_legacy_members(&mut self, cx: &mut Context<'_>) {
        let is_adopted = is_default(self.suspects()) && self.newcomers().lives.len() >= self.members.len();
        if !cx.is_on(Feature::ShardBounds) || is_adopted {
            return;
        }
        let mut old = std::mem::take(&mut self.supervision.health.arrivals.legacy);
        let mut new = Newcomers::default();
        let mut active = Vec::from_iter(self.members.values().filter_map(|member| member.process));
        active.sort_by_key(|process| self.processes.get(process).map(|it| it.joined));
        let mut releases = BTreeMap::new();
        for process in &active {
            let joined = self.processes.get(process).map_or(cx.index(), |it| it.joined);
            releases.entry(self.label_of(*process)).or_insert(joined);
        }
        for (id, member) in &self.members {
            let known = old.lives.get(id);
            let mut life = known.map_or_else(Life::default, |old| Life {
                joined: old.joined,
                since: old.since,
                young_until: old.young_until,
                ..Life::default()
            });
            if let Some(process) = member.process {
                life.timeout = cx.timeout_of(process.session).unwrap_or_default();
                life.established = known.map_or(life.joined, |_| life.joined.plus(life.settling_time()));
                life.release = self.label_of(process).map(String::from);
            } else {
                // The time of the exit wasn't recorded, but an absent suspect exited early.
                let is_suspect = known.is_some_and(|old| old.is_suspect);
                life.exited = Some(if is_suspect { life.since } else { life.young_until });
                // Neither was its release. No process can report an empty one.
                life.release = Some(String::new());
            }
            life.release_since = releases.get(&life.release.as_deref()).copied().unwrap_or(cx.index());
            if old.is_waiting(*id) {
                new.waits.set(cx, *id, life.established.since(cx.time()));
            }
            new.lives.insert(*id, life);
        }
        let oldest = active.first().map(|process| self.label_of(*process));
        new.early_exits = EarlyExits {
            first_death: old.series.first_death,
            until: old.series.until,
            is_crash_loop: old.series.is_crash_loop,
            has_oldest_release: !oldest.is_some_and(|release| old.failed_releases.is_clean(release)),
        };
        old.waits.clear_all(cx);
        *self.newcomers_mut() = new;
    }
}
