//! Finishes an upgrade: when the programs of all members have a higher level, the leader logs it (M3). A hold
//! delays that (M12).
//!
//! The leader decides only on the applied levels. So it waits until its earlier entries are applied.

use core::time::Duration;
use std::collections::VecDeque;

use atomix_protocol::feature::is_record;
use atomix_protocol::session::{RaiseLevel, SessionEntry};
use atomix_protocol::upgrade::{UpgradeAction, UpgradeStatus};
use atomix_protocol::{ClusterTime, Index, LinkId};
use atomix_raft::Refused;

use super::Leader;
use super::levels::{Comparison, compare};
use crate::node::Node;
use crate::node::holds::{self, BEGUN, ENDED, LoggedHold};
use crate::output::{Notice, Output};
use crate::reports::audit;

/// Length of a hold that stands for the decision to finish.
const FINISHING: Option<u64> = Some(0);
/// Time after the end of a hold by which a leader that knows holds would have acted.
const OVERDUE: Duration = Duration::from_secs(120);

/// What a leader keeps of an upgrade for one term.
#[derive(Debug, Default)]
pub(super) struct Upgrade {
    /// At the last decision: the value of `MemberLevels::changes`, and whether the time of the hold was up.
    decided_for: Option<(u64, bool)>,
    /// The last entry that changes a level.
    entry: Index,
    /// What the log file gets when that entry is applied.
    notice: Option<Notice>,
    /// Requests of operators, at most one for each link.
    requests: VecDeque<(LinkId, UpgradeAction)>,
    /// The operator whose request waits for that entry.
    served: Option<LinkId>,
}

impl Upgrade {
    /// Returns the links of operators that wait for an answer.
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

    /// Carries out the requests of operators, and logs the levels that all members with a state have by now.
    pub(super) fn raise_levels(&mut self, node: &mut Node) -> Result<(), Refused> {
        // The entries of earlier leaders may have a hold. The first leader of a cluster has none to wait for.
        if !node.is_established() && self.since > Index(1) {
            return Ok(());
        }
        while self.housekeeping.upgrade.entry <= node.table.applied().0 {
            self.report(node);
            let (_, time) = node.table.applied();
            let is_over = node.levels.hold.and_then(|hold| hold.end()).is_some_and(|end| end <= time);
            let situation = Some((node.levels.changes, is_over));
            if let Some(&(link, action)) = self.housekeeping.upgrade.requests.front() {
                self.carry_out(node, link, action)?;
                self.housekeeping.upgrade.requests.pop_front();
                self.housekeeping.upgrade.served = Some(link);
            } else if self.housekeeping.upgrade.decided_for != situation {
                let comparison = compare(node);
                self.decide(node, &comparison, is_over)?;
                self.housekeeping.upgrade.decided_for = situation;
                // A live process answers a probe.
                comparison.doubtful.into_iter().for_each(|link| node.challenge(link));
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Returns the end of the hold, if an entry with that time is still missing.
    pub(super) fn end_of_hold(node: &Node) -> Option<ClusterTime> {
        node.levels.hold?.end().filter(|end| *end > node.table.applied().1)
    }

    /// Tells the log file and the operator what the applied entries have done.
    fn report(&mut self, node: &mut Node) {
        let notice = self.housekeeping.upgrade.notice.take();
        if let Some(link) =
            self.housekeeping.upgrade.served.take().filter(|link| node.links.link(*link).is_some())
        {
            let Comparison { pending, waiting_for, setting, .. } = compare(node);
            let mut status = UpgradeStatus::default();
            status.pending = pending;
            status.waiting_for = waiting_for;
            status.setting = setting;
            status.hold = node.hold();
            if let Some(Notice::UpgradeFinished(levels)) = &notice {
                status.switched_on.clone_from(levels);
            }
            node.push(Output::Send(link, status.encode()));
        }
        if let Some(notice) = notice {
            node.notice(notice);
        }
    }

    fn carry_out(&mut self, node: &mut Node, link: LinkId, action: UpgradeAction) -> Result<(), Refused> {
        match action {
            UpgradeAction::Hold(hold) => {
                let millis = holds::millis(hold);
                self.begin_hold(node, millis, None)?;
                let end = |millis| format!("for {:?}", Duration::from_millis(millis));
                let object = millis.map_or("until an operator finishes it".into(), end);
                audit::report(node, link, "upgrade-hold", object, "begun".into());
            }
            UpgradeAction::Finish => {
                let comparison = compare(node);
                let result = if comparison.waiting_for.is_empty() {
                    self.finish(node, &comparison)?;
                    "begun"
                } else {
                    // The hold stays for the release that only some members have.
                    self.raise(node, &comparison)?;
                    "begun: some members aren't running the new release or aren't responding, so the \
                     upgrade is still held"
                };
                audit::report(node, link, "upgrade-finish", comparison.pending.join(", "), result.into());
            }
            _ => {}
        }
        Ok(())
    }

    /// Decides what follows from the members' programs. `is_over` tells whether the time of the hold is up.
    fn decide(&mut self, node: &mut Node, comparison: &Comparison, is_over: bool) -> Result<(), Refused> {
        let has_levels = has_levels(node);
        let upgrade = comparison.common.iter().map(|level| u64::from(level.level)).sum();
        let setting = comparison.setting.map(holds::millis);
        let Some(hold) = node.levels.hold else {
            return match setting {
                _ if comparison.common.is_empty() => Ok(()),
                // A new cluster has no release to return to.
                Some(millis) if has_levels => self.begin_hold(node, millis, Some(upgrade)),
                _ => self.finish(node, comparison),
            };
        };
        let Some(end) = hold.end() else {
            return if has_levels { Ok(()) } else { self.raise(node, comparison) };
        };
        let is_of_other_upgrade = hold.upgrade.is_some_and(|held| held != upgrade);
        if comparison.common.is_empty() {
            return match comparison.is_shared {
                // The other members may only be restarting.
                true => Ok(()),
                false if is_over => self.finish(node, comparison),
                // A member has gone back. The next attempt will count as another upgrade, and get the whole time.
                false if is_of_other_upgrade => self.begin_hold(node, hold.millis, Some(upgrade)),
                false => Ok(()),
            };
        }
        // Servers that know no holds may have run meanwhile, so the time has proved nothing.
        let is_stale = hold.millis != FINISHING && node.table.applied().1.since(end) > OVERDUE;
        let renewal = setting.or(hold.upgrade.map(|_| hold.millis));
        match renewal {
            Some(millis) if is_stale || is_of_other_upgrade => self.begin_hold(node, millis, Some(upgrade)),
            _ if is_over || !has_levels => self.finish(node, comparison),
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

    /// Switches on what all members have, and ends the hold.
    fn finish(&mut self, node: &mut Node, comparison: &Comparison) -> Result<(), Refused> {
        let mut hold = node.levels.hold;
        // If this leader fails among the levels, the next one must log the rest, and not hold them.
        if comparison.common.len() > 1 && (hold.is_some() || comparison.setting.is_some()) {
            hold = Some(self.log_hold(node, FINISHING, None)?);
        }
        self.raise(node, comparison)?;
        let Some(hold) = hold else { return Ok(()) };
        self.log_level(node, hold.name(), ENDED)?;
        if comparison.common.is_empty() {
            self.housekeeping.upgrade.notice = Some(Notice::HoldEnded);
        }
        Ok(())
    }

    fn raise(&mut self, node: &mut Node, comparison: &Comparison) -> Result<(), Refused> {
        for level in &comparison.common {
            self.log_level(node, level.kind.clone(), level.level)?;
        }
        if has_levels(node) && !comparison.common.is_empty() {
            let names = comparison.common.iter().map(|level| level.kind.clone());
            self.housekeeping.upgrade.notice = Some(Notice::UpgradeFinished(names.collect()));
        }
        Ok(())
    }

    fn log_level(&mut self, node: &mut Node, kind: String, level: u16) -> Result<(), Refused> {
        let entry = SessionEntry::RaiseLevel(RaiseLevel { kind, level, decided_in: self.term });
        self.housekeeping.upgrade.entry = self.propose_in_term(node, &entry)?;
        Ok(())
    }
}

/// Returns false for a new cluster.
fn has_levels(node: &Node) -> bool {
    node.table.levels().iter().any(|(name, _)| !is_record(name))
}
