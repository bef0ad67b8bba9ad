//! Finishes a rolling upgrade by logging the new feature versions, or *levels*, that all members support
//! (M3). An upgrade *hold* postpones this so that a rollback remains possible (M12).
//!
//! The leader bases its decisions on the applied levels, so it waits for the entries of each decision to be
//! applied before it makes the next.

use core::time::Duration;
use std::collections::VecDeque;

use atomix_protocol::client::ClientResponse;
use atomix_protocol::feature::{is_feature, is_record};
use atomix_protocol::upgrade::{UpgradeAction, UpgradeStatus};
use atomix_protocol::{ClusterTime, Index, LinkId};
use atomix_raft::Refused;

use super::levels::{Comparison, compare};
use super::{Leader, skips};
use crate::node::Node;
use crate::node::holds::{self, BEGUN, ENDED, LoggedHold};
use crate::node::lending::HasState;
use crate::output::Notice;
use crate::reports::audit;

/// A hold with this length, in milliseconds, isn't a real hold. It records in the log that the leader decided
/// to finish the upgrade.
const FINISHING: Option<u64> = Some(0);
/// A hold is stale if it ran out more than this long ago. A leader that supports holds would have finished
/// the upgrade well before then.
const OVERDUE: Duration = Duration::from_secs(120);

/// The leader's progress with upgrades during its term.
#[derive(Debug, Default)]
pub(super) struct Upgrade {
    /// The inputs to the last decision: the value of `MemberLevels::changes`, and whether the hold had run
    /// out.
    decided_for: Option<(u64, bool)>,
    /// The index of the last entry that this module proposed.
    entry: Index,
    /// The notice to report once `entry` is applied.
    notice: Option<Notice>,
    /// Pending requests from operators, at most one per connection.
    requests: VecDeque<(LinkId, UpgradeAction)>,
    /// The connection of the operator who gets a response once `entry` is applied.
    served: Option<LinkId>,
}

impl Upgrade {
    /// Returns the connections of the operators who are waiting for a response.
    pub(super) fn into_links(self) -> impl Iterator<Item = LinkId> {
        self.requests.into_iter().map(|(link, _)| link).chain(self.served)
    }
}

impl Leader {
    pub(crate) fn on_upgrade_request(&mut self, node: &Node, link: LinkId, action: UpgradeAction) {
        let requests = &mut self.housekeeping.upgrade.requests;
        requests.retain(|(other, _)| *other != link && node.links.link(*other).is_some());
        requests.push_back((link, action));
    }

    /// Handles operators' upgrade requests, and enables the levels that all members with a copy of the state
    /// now support, unless the upgrade is held.
    pub(super) fn raise_levels(&mut self, node: &mut Node, state: HasState) -> Result<(), Refused> {
        // Wait until the entries of earlier leaders are applied, because they may contain an upgrade hold. A
        // cluster's first leader has no such entries.
        if !node.is_established() && self.since > Index(1) {
            return Ok(());
        }
        while self.housekeeping.upgrade.entry <= node.table.get(state).applied().0 {
            self.report(node, state);
            let (_, time) = node.table.get(state).applied();
            let is_over = node.levels.hold.and_then(|hold| hold.end()).is_some_and(|end| end <= time);
            let situation = Some((node.levels.changes, is_over));
            if let Some(&(link, action)) = self.housekeeping.upgrade.requests.front() {
                self.carry_out(node, state, link, action)?;
                self.housekeeping.upgrade.requests.pop_front();
                self.housekeeping.upgrade.served = Some(link);
            } else if self.housekeeping.upgrade.decided_for != situation {
                let comparison = compare(node, state);
                self.decide(node, state, &comparison, is_over)?;
                self.housekeeping.upgrade.decided_for = situation;
                // Probe the members that appear to have been replaced, to close the connections of dead
                // processes.
                comparison.doubtful.into_iter().for_each(|link| node.challenge(link));
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Returns the cluster time when the current upgrade hold runs out, or `None` if the applied log has
    /// already reached that time.
    pub(super) fn end_of_hold(node: &Node, state: HasState) -> Option<ClusterTime> {
        node.levels.hold?.end().filter(|end| *end > node.table.get(state).applied().1)
    }

    /// Reports the outcome of the last upgrade decision once its entries are applied. Logs a notice and
    /// responds to the waiting operator, if there is one.
    fn report(&mut self, node: &mut Node, state: HasState) {
        let notice = self.housekeeping.upgrade.notice.take();
        if let Some(link) =
            self.housekeeping.upgrade.served.take().filter(|link| node.links.link(*link).is_some())
        {
            let Comparison { pending, waiting_for, setting, .. } = compare(node, state);
            let mut status = UpgradeStatus::default();
            status.pending = pending;
            status.waiting_for = waiting_for;
            status.setting = setting;
            status.hold = node.hold();
            if let Some(Notice::UpgradeFinished(levels)) = &notice {
                status.switched_on.clone_from(levels);
            }
            node.respond(link, ClientResponse::Upgrade(status.into()));
        }
        if let Some(notice) = notice {
            node.notice(notice);
        }
    }

    fn carry_out(
        &mut self,
        node: &mut Node,
        state: HasState,
        link: LinkId,
        action: UpgradeAction,
    ) -> Result<(), Refused> {
        match action {
            UpgradeAction::Hold(hold) => {
                let millis = holds::millis(hold);
                self.begin_hold(node, millis, None)?;
                let end = |millis| format!("for {:?}", Duration::from_millis(millis));
                let object = millis.map_or("until an operator finishes it".into(), end);
                audit::report(node, link, "upgrade-hold", object, "begun".into());
            }
            UpgradeAction::Finish => {
                let comparison = compare(node, state);
                let result = if comparison.waiting_for.is_empty() {
                    self.finish(node, state, &comparison)?;
                    "begun"
                } else {
                    // Enable the levels that all members support. Keep the hold in place for the newer
                    // release that only some members are running.
                    self.raise(node, state, &comparison)?;
                    "begun: the upgrade is still on hold because some members aren't running the new \
                     release or aren't responding"
                };
                audit::report(node, link, "upgrade-finish", comparison.pending.join(", "), result.into());
            }
            _ => {}
        }
        Ok(())
    }

    /// Starts, renews or ends a hold, or enables new levels, depending on what the members support. `is_over`
    /// says whether the current hold has run out.
    fn decide(
        &mut self,
        node: &mut Node,
        state: HasState,
        comparison: &Comparison,
        is_over: bool,
    ) -> Result<(), Refused> {
        let has_levels = has_levels(node, state);
        // An automatic hold applies to one particular upgrade, which is identified by the sum of its new
        // levels.
        let upgrade = comparison.common.iter().map(|level| u64::from(level.level)).sum();
        let setting = comparison.setting.map(holds::millis);
        let Some(hold) = node.levels.hold else {
            return match setting {
                _ if comparison.common.is_empty() => Ok(()),
                // Hold the upgrade unless the cluster is new, in which case there is no earlier release to
                // roll back to.
                Some(millis) if has_levels => self.begin_hold(node, millis, Some(upgrade)),
                _ => self.finish(node, state, comparison),
            };
        };
        let Some(end) = hold.end() else {
            return if has_levels { Ok(()) } else { self.raise(node, state, comparison) };
        };
        let is_of_other_upgrade = hold.upgrade.is_some_and(|held| held != upgrade);
        if comparison.common.is_empty() {
            return match comparison.is_shared {
                // All connected members support a new level, and the others may just be restarting.
                true => Ok(()),
                false if is_over => self.finish(node, state, comparison),
                // A member was rolled back. Log a new hold to record that, so that the next attempt to
                // upgrade counts as a different upgrade and is held for the full time.
                false if is_of_other_upgrade => self.begin_hold(node, hold.millis, Some(upgrade)),
                false => Ok(()),
            };
        }
        // If the hold ran out long ago, the servers may have been running an older release that ignores holds
        // in the meantime. The elapsed time then doesn't show that the new release works.
        let is_stale = hold.millis != FINISHING && node.table.get(state).applied().1.since(end) > OVERDUE;
        let renewal = setting.or(hold.upgrade.map(|_| hold.millis));
        match renewal {
            Some(millis) if is_stale || is_of_other_upgrade => self.begin_hold(node, millis, Some(upgrade)),
            _ if is_over || !has_levels => self.finish(node, state, comparison),
            _ => Ok(()),
        }
    }

    fn begin_hold(
        &mut self,
        node: &mut Node,
        millis: Option<u64>,
        upgrade: Option<u64>,
    ) -> Result<(), Refused> {
        self.log_hold(node, millis, upgrade)?;
        self.housekeeping.upgrade.notice = Some(Notice::UpgradeHeld(millis.map(Duration::from_millis)));
        Ok(())
    }

    fn log_hold(
        &mut self,
        node: &mut Node,
        millis: Option<u64>,
        upgrade: Option<u64>,
    ) -> Result<LoggedHold, Refused> {
        let raft = node.raft.as_ref().ok_or(Refused::NotLeader { leader: None })?;
        let hold =
            LoggedHold { index: raft.last().index, since: raft.cluster_time(node.now), millis, upgrade };
        self.log_level(node, hold.name(), BEGUN).map(|()| hold)
    }

    /// Enables the levels that all members support, and ends the hold if there is one.
    fn finish(&mut self, node: &mut Node, state: HasState, comparison: &Comparison) -> Result<(), Refused> {
        let mut hold = node.levels.hold;
        // Log the decision to finish first. If this leader fails after logging only some of the levels, its
        // successor must log the rest instead of holding them.
        if comparison.common.len() > 1 && (hold.is_some() || comparison.setting.is_some()) {
            hold = Some(self.log_hold(node, FINISHING, None)?);
        }
        self.raise(node, state, comparison)?;
        let Some(hold) = hold else { return Ok(()) };
        self.log_level(node, hold.name(), ENDED)?;
        if comparison.common.is_empty() {
            self.housekeeping.upgrade.notice = Some(Notice::HoldEnded);
        }
        Ok(())
    }

    fn raise(&mut self, node: &mut Node, state: HasState, comparison: &Comparison) -> Result<(), Refused> {
        let mut first_number = skips::first_number(node, state, &comparison.common);
        for level in &comparison.common {
            if let Some(number) = first_number.take_if(|_| !is_feature(&level.kind)) {
                self.skip_past(node, state, number)?;
            }
            self.log_level(node, level.kind.clone(), level.level)?;
        }
        if has_levels(node, state) && !comparison.common.is_empty() {
            let names = comparison.common.iter().map(|level| level.kind.clone());
            self.housekeeping.upgrade.notice = Some(Notice::UpgradeFinished(names.collect()));
        }
        Ok(())
    }

    fn log_level(&mut self, node: &mut Node, kind: String, level: u16) -> Result<(), Refused> {
        self.housekeeping.upgrade.entry = node.propose_level(kind, level)?;
        Ok(())
    }
}

/// Returns whether the cluster has enabled any feature version yet. This is `false` for a new cluster.
fn has_levels(node: &Node, state: HasState) -> bool {
    node.table.get(state).levels().iter().any(|(name, _)| !is_record(name))
}
