//! Uses application versions to detect deployments, during which rebalancing pauses (L21).
//!
//! In this module, a *release* is an application version, which a process reports as a label in its terms.
//! Every join or departure can extend the pause, so each member that lacks its share has a deadline of its
//! own.
//!
//! A restart within the grace period neither starts nor extends a deployment, and neither does a join of the
//! longest-running release. A release's age counts from its first join, for as long as any member has it.

use std::time::Duration;

use atomix_resource::{Caller, Context, Feature};

use super::quotas::{Load, fair_share};
use super::{Member, MemberId, Shards};

/// While members run different application versions, a deployment counts as in progress until this long after
/// a member last joined or left. This is also the longest time for which it keeps a member from its share.
pub(super) const DEPLOYMENT_PAUSE: Duration = Duration::from_secs(120);

impl Shards {
    pub(super) fn label_of(&self, process: Caller) -> Option<&str> {
        self.terms_of(process)?.release.as_deref()
    }

    /// Returns the application version of a member's active process, or `None` if the member is absent.
    pub(super) fn release_of(&self, member: &Member) -> Option<Option<&str>> {
        Some(self.label_of(member.process?))
    }

    /// Returns the release that is being deployed, which is that of the newest process. Returns `None` if no
    /// deployment is in progress.
    pub(super) fn deployed_release(&self) -> Option<Option<&str>> {
        if self.supervision.deployment.is_empty() || !self.has_several_releases() {
            return None;
        }
        let processes = self.admitted().map(|(_, process)| process);
        let newest = processes.max_by_key(|process| self.processes.get(process).map(|it| it.joined))?;
        Some(self.label_of(newest))
    }

    fn has_several_releases(&self) -> bool {
        let mut releases = self.admitted().map(|(_, process)| self.label_of(process));
        releases.next().is_some_and(|first| releases.any(|other| other != first))
    }

    /// Records that `member` joined under a new name or finished waiting. Returns whether it must get its
    /// share now, because it scales up the longest-running release rather than deploying another one.
    pub(super) fn note_arrival(&mut self, cx: &mut Context<'_>, member: MemberId) -> bool {
        if !cx.is_on(Feature::ShardBounds) {
            self.legacy_follow_deployment(cx, member);
            return false;
        }
        let is_scale_up = self.newcomers().has_oldest_release(member);
        self.follow_deployment(cx, !is_scale_up && !self.is_waiting(member));
        is_scale_up
    }

    /// Records that `member` was removed.
    pub(super) fn note_departure(&mut self, cx: &mut Context<'_>, member: MemberId) {
        if cx.is_on(Feature::ShardBounds) {
            self.follow_deployment(cx, true);
        } else {
            self.legacy_follow_deployment(cx, member);
        }
    }

    /// Ends the deployment if only one release is left. Otherwise, starts or extends it if `extends` is set.
    fn follow_deployment(&mut self, cx: &mut Context<'_>, extends: bool) {
        if !self.has_several_releases() {
            self.supervision.deployment.clear_all(cx);
        } else if extends {
            self.supervision.deployment.set(cx, (), DEPLOYMENT_PAUSE);
        }
    }

    /// Gives a deadline to each member that the pause keeps from its share, and clears those of the others.
    pub(super) fn note_shortfalls(&mut self, cx: &mut Context<'_>, loads: &[Load]) {
        let shortfalls = &mut self.newcomers_mut().shortfalls;
        if !loads.iter().any(|load| load.is_deployed) {
            return shortfalls.clear_all(cx);
        }
        let share = fair_share(loads);
        for load in loads {
            if !load.is_admitted() || load.shards >= share {
                shortfalls.clear(cx, &load.member);
            } else if shortfalls.remaining(&load.member, cx.time()).is_none() {
                shortfalls.set(cx, load.member, DEPLOYMENT_PAUSE);
            }
        }
    }
}
