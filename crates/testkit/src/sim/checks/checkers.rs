//! Runs the checks on a server whenever it starts, writes to its disk, sends a message or finishes a step.
//!
//! The checks focus on the server that just acted, so that they don't become slower as a run gets longer.

use std::collections::BTreeSet;

use atomix_engine::Input;
use atomix_protocol::peer::PeerMessage;
use atomix_protocol::{EntryId, EntryKind, Index, ServerId, WriteBatch};
use atomix_raft::{Raft, Role};

use crate::sim::checks::data_integrity::DataIntegrity;
use crate::sim::checks::election_safety::ElectionSafety;
use crate::sim::checks::follower_freshness::FollowerFreshness;
use crate::sim::checks::majority_kept::MajorityKept;
use crate::sim::checks::membership_safety::MembershipSafety;
use crate::sim::checks::no_early_deadline::NoEarlyDeadline;
use crate::sim::checks::state_machine_safety::StateMachineSafety;
use crate::sim::checks::term_stability::TermStability;
use crate::sim::checks::version_safety::VersionSafety;
use crate::sim::checks::{
    Check, Failure, commit_durability, data_integrity, disk_recovery, leader_completeness, log_matching,
    monotonicity, no_vote_during_repair, server_identity,
};
use crate::sim::devices::network::Node;
use crate::sim::history::History;
use crate::sim::history::membership::is_joint;
use crate::sim::history::server_view::ServerView;
use crate::sim::nodes::storage_threads::{Content, DiskContent, UnreportedTask};
use crate::sim::run::coverage::Situation;

/// The checkers that have a state of their own. All others read only the history.
#[derive(Clone, Debug, Default)]
pub(crate) struct Checkers {
    pub(crate) backlog: super::backlog::Backlog,
    pub(crate) election_safety: ElectionSafety,
    pub(crate) state_machine_safety: StateMachineSafety,
    /// The members that may have a wrong copy, in a run whose servers make errors.
    pub(crate) suspects: BTreeSet<ServerId>,
    membership_safety: MembershipSafety,
    pub(crate) majority_kept: MajorityKept,
    data_integrity: DataIntegrity,
    pub(crate) version_safety: VersionSafety,
    pub(crate) no_early_deadline: NoEarlyDeadline,
    pub(crate) follower_freshness: FollowerFreshness,
    pub(crate) term_stability: TermStability,
}

impl Checkers {
    /// A server has read its disk at a start.
    pub(crate) fn on_start(&self, history: &mut History, server: Node, found: &DiskContent) -> Check {
        if let (Some(meta), Some(bytes)) = (&found.recovered.snapshot, &found.snapshot) {
            self.data_integrity.check_bytes(meta.last, 0, bytes, true)?;
        }
        disk_recovery::check_recovery(history, server, &found.recovered, &found.entries)
    }

    /// A server has stopped. Only the content of its disk still counts.
    pub(crate) fn on_stop(&mut self, history: &mut History, server: Node) {
        history.views[server] = ServerView::default();
        self.membership_safety.stopped(server);
        self.term_stability.forget(server);
    }

    /// A server asks its disk to write a batch.
    pub(crate) fn on_write(
        &mut self,
        history: &mut History,
        server: Node,
        token: u64,
        batch: &WriteBatch,
    ) -> Check {
        if let Some(configuration) = &batch.configuration {
            self.membership_safety.stores(server, configuration);
        }
        record_write(history, server, token, batch)
    }

    /// A storage thread has completed a task.
    pub(crate) fn on_task_done(
        &mut self,
        history: &mut History,
        server: Node,
        task: &UnreportedTask,
    ) -> Check {
        match &task.content {
            Some(Content::Written(last, bytes)) => self.data_integrity.add(*last, bytes.clone()),
            Some(Content::Read(last, bytes)) => self.data_integrity.check_bytes(*last, 0, bytes, true)?,
            None => {}
        }
        for report in &task.reports {
            match report {
                Input::Written(token) => complete_write(history, server, *token)?,
                Input::NotWritten(token, _) => history.disk_mut(server).refused(*token),
                Input::Published(last) => record_snapshot(history, server, *last)?,
                // Data that was read for another server.
                Input::Fetched { entries: Some(entries), .. } => entries
                    .iter()
                    .try_for_each(|entry| data_integrity::check_entry(history, "read", entry))?,
                Input::ChunkRead { last, offset, data: Some(data), .. } => {
                    self.data_integrity.check_bytes(*last, *offset, data, false)?
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// A server has stepped. Returns its applied index, if that has changed.
    pub(crate) fn on_step(
        &mut self,
        history: &mut History,
        server: Node,
        raft: &Raft,
    ) -> Result<Option<Index>, Failure> {
        server_identity::check_identity(history, server, raft)?;
        let before = std::mem::take(&mut history.views[server]);
        let now = history.next_view(raft, &before);
        monotonicity::check_step(&before, &now)?;
        no_vote_during_repair::check_role(history, server, now.role)?;

        let led = before.role == Some(Role::Leader) && before.term == now.term;
        let leads = now.role == Some(Role::Leader);
        if leads && led {
            log_matching::check_leader_appends(&before, &now)?;
        } else if leads {
            self.election_safety.check_elected(server, now.term)?;
            leader_completeness::check_elected(history, server, raft)?;
            history.count_old_entry(server, raft);
        }
        if led && now.matches != before.matches {
            commit_durability::check_matches(history, raft, &before.matches)?;
        }
        if now.commit > before.commit {
            if leads && led {
                commit_durability::check_own_term(history, server, raft)?;
            }
            self.on_commit(history, server, raft, &before)?;
        }
        self.membership_safety.check_configuration(history, server, raft, &before, &now)?;

        let applied = (now.applied != before.applied).then_some(now.applied);
        history.views[server] = now;
        Ok(applied)
    }

    /// The commit index of a server has risen. Entries that it is the first to commit extend the ledger.
    fn on_commit(&mut self, history: &mut History, server: Node, raft: &Raft, before: &ServerView) -> Check {
        // Entries in a snapshot can't be compared.
        let checked = before.commit.max(raft.snapshot_index()).max(history.disk(server).issued.base.index);
        for index in (checked.0 + 1..=raft.commit_index().0).map(Index) {
            let Some(id) = commit_durability::check_index(history, server, raft, index)? else { continue };
            let committed = commit_durability::check_first_commit(history, raft, before, id)?;
            let entry = &committed.entry;
            if entry.kind == EntryKind::Session && is_joint(raft) {
                history.situations.push(Situation::CommitWhileJoint);
            }
            if entry.kind == EntryKind::Configuration {
                history.membership.commit(entry, raft.server(), &mut history.situations)?;
            }
            self.version_safety.check_raise(history, entry)?;
            self.no_early_deadline.committed(entry)?;
            history.ledger.push(committed);
        }
        commit_durability::check_commit_index(history, raft.commit_index())
    }
}

/// A server sends a message. Everything that a reply promises must be durable.
pub(crate) fn check_sent(
    history: &History,
    server: Node,
    to: Option<ServerId>,
    message: &PeerMessage,
) -> Check {
    let disk = history.disk(server);
    no_vote_during_repair::check_message(history, server, message)?;
    data_integrity::check_message(history, message)?;
    commit_durability::check_acknowledgement(disk, message)?;
    monotonicity::check_reply(disk.durable_hard_state, to, message)
}

/// Checks a requested write, and adds it to the history.
pub(crate) fn record_write(history: &mut History, server: Node, token: u64, batch: &WriteBatch) -> Check {
    if let Some(identity) = batch.identity {
        history.inhabits(server, identity.incarnation);
    }
    let ends_repair = batch.abstention == Some(None);
    if ends_repair {
        no_vote_during_repair::check_repair_ends(history, server)?;
    }
    let before = batch.truncate_after.unwrap_or(history.disk(server).issued.last());
    history.add_write(server, token, batch)?;
    monotonicity::check_times(history, before, &batch.entries)
}

/// Records that a write is durable, and checks the term and the vote.
pub(crate) fn complete_write(history: &mut History, server: Node, token: u64) -> Check {
    let disk = history.disk_mut(server);
    let before = disk.durable_hard_state;
    let was_repairing = disk.repair_until.is_some();
    disk.done(token);
    disk.acknowledged = true;
    let after = disk.durable_hard_state;
    if was_repairing && disk.repair_until.is_none() {
        let situations = disk.repaired();
        history.situations.extend(situations);
    }
    monotonicity::check_hard_state(before, after)
}

/// Checks a published snapshot, and adds it to the history.
fn record_snapshot(history: &mut History, server: Node, last: EntryId) -> Check {
    let disk = history.disk_mut(server);
    let before = disk.snapshot;
    disk.snapshot = before.max(last);
    disk.given_snapshot |= last.index > disk.durable.last().index;
    monotonicity::check_snapshots(before, last)?;
    commit_durability::check_snapshot(history, last)
}
