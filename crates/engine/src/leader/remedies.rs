//! Reports and stops custom resources whose copies diverged (M6) or whose code panicked (M5).

use atomix_protocol::digest::{DIGESTS, DigestKey, DigestReport, Part, Stop};
use atomix_protocol::session::SessionEntry;
use atomix_protocol::{LinkId, ServerId};
use atomix_raft::{Raft, Refused};

use super::Leader;
use super::divergence::{Divergence, LeaderView};
use crate::copies::digests::{DIGEST_INTERVAL, OwnDigests};
use crate::node::Node;
use crate::node::lending::HasState;
use crate::output::Notice;

impl Leader {
    /// Records the hashes that a follower sent.
    pub(crate) fn on_digest_report(&mut self, id: LinkId, from: ServerId, report: DigestReport) {
        self.divergence.hear(from, id, report);
    }

    /// Compares the followers' hashes with the leader's, and reports or stops any resource that diverged.
    pub(crate) fn check_divergence(&mut self, node: &mut Node, state: HasState, digests: &mut OwnDigests) {
        let Some(raft) = &node.raft else { return };
        self.divergence.retain_members(|server| raft.configuration().member(server).is_some());
        // Mark a difference as resolved once the members whose copies differed have left the cluster. The
        // background comparison does this too, but it may be disabled.
        node.differences.settle(node.now, |member| raft.configuration().member(member).is_none());
        // Act only once this leader has applied all entries from earlier terms, as well as the last `Stop`
        // entry that it proposed. Those entries may stop or resume a resource.
        let applied = raft.applied_index();
        let is_current = raft.entry_term(applied) == Some(self.term) && self.divergence.last_stop <= applied;
        self.compare_releases(node, state, digests);
        if is_current {
            for divergence in self.find_divergences(node, state, digests) {
                self.report_or_stop(node, state, digests, divergence);
            }
        }
        if !is_current || self.divergence.is_undecided() {
            digests.next = Some(node.now + DIGEST_INTERVAL);
        }
    }

    /// Warns if a follower that runs a different executable produced different results, so that an operator
    /// can roll back in time.
    fn compare_releases(&mut self, node: &mut Node, state: HasState, digests: &OwnDigests) {
        let Some(applied) = node.raft.as_ref().map(Raft::applied_index) else { return };
        let applied = node.table.get(state).number_of(applied);
        for (follower, key) in self.divergence.compare_releases(&digests.own, node.options.program, applied) {
            let path = node
                .machine
                .get_mut(state)
                .digests()
                .and_then(|digests| digests.path_of(key.resource))
                .unwrap_or_default();
            node.notice(Notice::ReleasesDiffer { path, index: key.index, follower });
        }
    }

    /// Returns the divergences for which the leader has enough hashes to act.
    fn find_divergences(
        &mut self,
        node: &mut Node,
        state: HasState,
        digests: &OwnDigests,
    ) -> Vec<Divergence> {
        let program = node.options.program;
        if program == 0 {
            // Without a hash of its own executable, this server can't tell which followers run the same one.
            return Vec::new();
        }
        let (Some(raft), Some(machine)) = (&node.raft, node.machine.get_mut(state).digests()) else {
            return Vec::new();
        };
        let voters: Vec<ServerId> = raft.configuration().voters().collect();
        let applied = node.table.get(state).number_of(raft.applied_index());
        let view =
            LeaderView { server: raft.server(), program, applied, hashes: &digests.own, voters: &voters };
        self.divergence.judge(node.now, &view, &|key| machine.has_run_since(key.resource, key.index))
    }

    /// Reports a divergence, and proposes to stop the resource if necessary. No server's copy is overwritten.
    fn report_or_stop(
        &mut self,
        node: &mut Node,
        state: HasState,
        digests: &OwnDigests,
        divergence: Divergence,
    ) {
        let Divergence { key, split, must_stop, is_new } = divergence;
        let DigestKey { index, resource, .. } = key;
        let is_upgrade = node.levels.knows_of_upgrade() && self.divergence.is_inherited(&digests.own, &key);
        let stop = Stop { resource, since: None, reason: reason(key, is_upgrade), decided_in: self.term };
        // If the stop can't be proposed now, the leader tries again when it finds the next difference.
        let mut stopped = false;
        if must_stop
            && may_log_stops(node, state)
            && let Ok(entry) = self.propose_in_term(node, &SessionEntry::Stop(stop))
        {
            stopped = true;
            self.divergence.last_stop = entry;
            node.stats.stopped_for_differences += 1;
        }
        if stopped || is_new {
            let path = node
                .machine
                .get_mut(state)
                .digests()
                .and_then(|digests| digests.path_of(resource))
                .unwrap_or_default();
            node.differences.record(node.now, &path, &split);
            node.notice(Notice::Differs { path, index, split, stopped, is_upgrade });
        }
    }

    /// Proposes a `Stop` entry for each resource that stopped because its code panicked.
    pub(super) fn log_stops(&mut self, node: &mut Node, state: HasState) -> Result<(), Refused> {
        if !may_log_stops(node, state) {
            return Ok(());
        }
        let stops =
            node.machine.get_mut(state).digests().map(|digests| digests.unlogged_stops()).unwrap_or_default();
        for stop in stops {
            let resource = stop.resource;
            let since = stop.since;
            if self.housekeeping.stops.contains(&(resource, since)) {
                continue;
            }
            let path = node
                .machine
                .get_mut(state)
                .digests()
                .and_then(|digests| digests.path_of(resource))
                .unwrap_or_default();
            let reason = stop.reason.clone();
            self.propose_in_term(node, &SessionEntry::Stop(Stop { decided_in: self.term, ..stop }))?;
            self.housekeeping.stops.insert((resource, since));
            node.notice(Notice::Stopped { path, reason });
        }
        Ok(())
    }
}

/// Returns whether `Stop` entries are enabled, and every connected server supports them.
fn may_log_stops(node: &Node, state: HasState) -> bool {
    node.table.get(state).levels().of(DIGESTS) != 0 && !node.levels.is_missing(DIGESTS)
}

/// Returns the error message that clients get from a resource that was stopped because it diverged.
fn reason(DigestKey { index, part, .. }: DigestKey, is_upgrade: bool) -> String {
    let what = match part {
        Part::Effects => "replies, events or timers",
        Part::State => "state",
    };
    if is_upgrade {
        return format!(
            "the resource has stopped: the servers have had different copies of the resource since an \
             upgrade (its {what} differed at entry {index}). The new release probably changed what an \
             existing operation does, and each server switched to the new behavior at a different entry. \
             Run `atomix doctor` and follow its instructions to bring the copies back in sync. Then put \
             the change behind `cx.revision()`, raise `revision`, start all servers with that release, \
             and run `atomix resume`"
        );
    }
    format!(
        "the resource has stopped: the servers have different copies of the resource (its {what} differed \
         at entry {index}). A resource's code must depend only on its state and arguments, and never on \
         HashMap iteration order, a clock or a random number. Before you resume the resource, run `atomix \
         doctor` and follow its instructions to bring the copies back in sync"
    )
}
