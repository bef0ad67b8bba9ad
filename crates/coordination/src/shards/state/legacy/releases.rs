//! How 0.1.6 and older detect deployments, and tell a fixed application version from one that keeps crashing.
//!
//! In this module, a *release* is an application version, which a process reports as a label in its terms. A
//! release is *clean* if none of its processes exited early. That alone means little, because a crashing
//! instance may get a new label at every restart. However, such an instance never has two members with the
//! same label. Once a clean release has two running members, we therefore treat it as if there were no crash
//! loop.

use atomix_resource::{Caller, ClusterTime, Context};
use serde::{Deserialize, Serialize};

use crate::shards::state::releases::DEPLOYMENT_PAUSE;
use crate::shards::state::{MemberId, Shards};

/// How many failed application versions we remember. A version that is dropped from the list counts as clean
/// again until another of its processes exits early.
const MAX_FAILED_RELEASES: usize = 16;

/// The application versions whose processes exited early in the current series of exits, with the most recent
/// last. Processes that report no version are treated as having the same one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct FailedReleases(Vec<Option<String>>);

impl FailedReleases {
    pub(super) fn insert(&mut self, release: Option<&str>) {
        self.0.retain(|failed| failed.as_deref() != release);
        if self.0.len() == MAX_FAILED_RELEASES {
            self.0.remove(0);
        }
        self.0.push(release.map(String::from));
    }

    /// Returns whether `release` is clean, meaning that other application versions have failed but this one
    /// hasn't.
    ///
    /// If the list is empty during a crash loop, all of the loop's exits happened before
    /// `Feature::EvenShares` was enabled. Any release could then be the failing one, so none is clean.
    pub(super) fn is_clean(&self, release: Option<&str>) -> bool {
        !self.0.is_empty() && self.0.iter().all(|failed| failed.as_deref() != release)
    }
}

impl Shards {
    pub(super) fn has_clean_release(&self, process: Caller) -> bool {
        self.suspects().failed_releases.is_clean(self.label_of(process))
    }

    /// Returns the members other than `member` that run the same application version as `process`. Returns no
    /// members unless that version is clean (see `FailedReleases::is_clean`).
    pub(super) fn clean_peers(&self, member: MemberId, process: Caller) -> impl Iterator<Item = MemberId> {
        let release = Some(self.label_of(process));
        let candidates = self.has_clean_release(process).then_some(&self.members).into_iter().flatten();
        let peers = candidates.filter(move |(id, other)| **id != member && self.release_of(other) == release);
        peers.map(|(id, _)| *id)
    }

    /// Determines which application version is being deployed, and returns a member and process that run it.
    /// Returns `None` if all running members have the same version. Members that are waiting during a crash
    /// loop are ignored.
    ///
    /// The newest process normally wins, but a suspect can't take the preference away from a clean release.
    pub(super) fn newest_of_several_releases(&self, now: ClusterTime) -> Option<(MemberId, Caller)> {
        let newcomers = self.suspects();
        let members = self.members.iter().filter(|(id, _)| !newcomers.is_waiting(**id));
        let admitted = members.filter_map(|(id, member)| Some((*id, member.process?)));
        let admitted = Vec::from_iter(admitted);
        let joined = |(_, process): &(MemberId, Caller)| self.processes.get(process).map(|it| it.joined);
        let is_clean = |(_, process): &(MemberId, Caller)| self.has_clean_release(*process);
        let is_trusted = |(id, _): &(MemberId, Caller)| !newcomers.is_suspect(now, *id);
        let differs = |one: Caller, other: Caller| self.label_of(one) != self.label_of(other);

        // First, look only at members that aren't suspected of crashing. Choose the newest one if its version
        // is clean and another of them runs a different version.
        let trusted = || admitted.iter().copied().filter(is_trusted);
        let rollout = trusted().max_by_key(joined).filter(is_clean);
        let rollout = rollout.filter(|(_, newest)| trusted().any(|(_, other)| differs(other, *newest)));
        // Otherwise, look for a likely fix: a clean version that started after the crash loop's first exit.
        // One member with that version is enough.
        let fix = || {
            let candidates = admitted.iter().copied().filter(|it| is_trusted(it) || is_clean(it));
            candidates
                .max_by_key(joined)
                .filter(|it| is_clean(it) && newcomers.started_after_first_exit(it.0))
        };
        let newest = rollout.or_else(fix).or_else(|| admitted.iter().copied().max_by_key(joined))?;
        admitted.iter().any(|(_, other)| differs(*other, newest.1)).then_some(newest)
    }

    /// Starts, extends or ends a deployment after the member `changed` joined or left.
    pub(in crate::shards::state) fn legacy_follow_deployment(
        &mut self,
        cx: &mut Context<'_>,
        changed: MemberId,
    ) {
        let Some((newest, process)) = self.newest_of_several_releases(cx.time()) else {
            return self.supervision.deployment.clear_all(cx);
        };
        // A crash loop would extend the deployment forever, because its members keep joining and leaving.
        // During one, we therefore extend the deployment only for the rollout of a clean version. A member
        // that joined after that rollout's newest member is assumed to be part of the crash loop.
        let is_clean_rollout = || changed <= newest && self.clean_peers(newest, process).next().is_some();
        if self.supervision.deployment.is_empty()
            || !self.suspects().keep_exiting_early(cx.time())
            || is_clean_rollout()
        {
            self.supervision.deployment.set(cx, (), DEPLOYMENT_PAUSE);
        }
    }
}
