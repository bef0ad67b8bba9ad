//! Routes Raft's outputs to the engine's parts.

use atomix_protocol::{ServerId, Term};
use atomix_raft::Role;

use super::Engine;
use crate::admission::waiting_period;
use crate::calls::scheduler::Source;
use crate::connections::{self, identity};
use crate::leader::Leader;
use crate::output::{Notice, Output, StopReason};
use crate::reports::elections;

impl Engine {
    /// Lets Raft and the engine's parts react to each other until Raft has no more outputs.
    pub(super) fn settle(&mut self) {
        self.is_unsettled = false;
        while !self.node.stopped {
            if !self.node.is_quiet() {
                self.make_requests();
            }
            elections::announce_resignation(&mut self.node);
            let Some(raft) = &mut self.node.raft else { return };
            if let Some(index) = raft.unreadable_from() {
                return self.node.stop(StopReason::Restore(format!(
                    "the log became unreadable, starting at entry {index}, while this server was running. \
                     Check the disk and restart the server, which will then report the corruption and how \
                     to fix it"
                )));
            }
            let outputs = raft.drain(self.node.now);
            if outputs.is_empty() {
                return self.on_settled();
            }
            for output in outputs {
                self.carry_out(output);
                if self.node.stopped {
                    return;
                }
            }
            if self.node.is_quiet() {
                return self.on_settled();
            }
            self.follow_state();
        }
    }

    /// Lets the engine's parts pass their proposals, membership changes and reads to Raft.
    fn make_requests(&mut self) {
        // If Raft rejects the record, the next iteration or proposal tries again.
        _ = waiting_period::begin_if_owed(&mut self.node);
        self.follow_rules();
        self.answer_parked();
        self.members.decide_requests(&mut self.node);
        if let Some(leader) = &mut self.leader {
            leader.lead(&mut self.node);
        }
        self.reads.begin_rounds(&mut self.node, self.leader.as_mut());
    }

    fn on_settled(&mut self) {
        // A follower can learn that entries are committed before it has written them to its own disk. Let
        // those writes finish before stopping, so that the entries are preserved when the storage is sealed.
        let is_written =
            self.node.raft.as_ref().is_some_and(|raft| raft.durable_index() >= raft.commit_index());
        if (is_written || self.node.disk.full)
            && let Some(reason) = self.contradiction()
        {
            return self.node.stop(reason);
        }
        self.follow_members();
    }

    /// Returns the reason to stop if a leader is missing entries that this server knows to be committed (R9).
    ///
    /// In that case, the driver must seal the storage, no matter what ends up stopping the server.
    #[must_use]
    pub fn contradiction(&self) -> Option<StopReason> {
        let index = self.node.raft.as_ref()?.contradicted_at()?;
        Some(StopReason::Contradicted(format!(
            "the leader is missing entry {index}, which this server knows to be committed"
        )))
    }

    /// Resumes the attachments, reads and snapshots that were waiting for entries to be applied.
    pub(super) fn follow_state(&mut self) {
        let Some(state) = self.node.has_state() else {
            return;
        };
        while let Some((id, attach)) = self.reads.next_attachment(&mut self.node, state) {
            self.attach(id, attach);
            self.follow_up();
        }
        self.reads.serve_all(&mut self.node, self.leader.as_mut());
        self.snapshots.begin(&mut self.node, self.leader.as_mut());
    }

    fn carry_out(&mut self, output: atomix_raft::Output) {
        use atomix_raft::Output as Asked;
        let node = &mut self.node;
        if !matches!(output, Asked::Send { .. } | Asked::Write { .. } | Asked::Committed { .. }) {
            node.end_quiet();
        }
        match output {
            Asked::Send { to, message } => node.send_to(to, message),
            Asked::Write { token, batch } => {
                node.disk_watch.on_write(node.now);
                node.push(Output::Write(token, batch));
            }
            Asked::Committed { entries } => {
                if let Some((leader, last)) = self.leader.as_mut().zip(entries.last()) {
                    leader.on_committed(node.now, last.id.index, self.calls.scheduler.is_idle());
                }
                self.calls.backlog.extend(entries);
                self.calls.scheduler.enter(&mut node.links, Source::Log);
            }
            Asked::ReadsReady { reads, index, lease } => {
                self.reads.on_confirmed(node, &reads, index, lease);
                self.reads.confirm_attachments(&reads, index);
            }
            Asked::ReadsFailed { reads } => {
                self.reads.on_failed(node, &reads);
                self.reads.redirect_unconfirmed(node, &reads);
            }
            Asked::RoundConfirmed { term, round } => {
                if let Some(leader) = &mut self.leader {
                    leader.on_round_confirmed(node, term, round);
                }
            }
            Asked::RoleChanged { role, term, leader } => self.on_role_changed(role, term, leader),
            Asked::Fetch { to, from, through, bytes } => {
                node.push(Output::Fetch { to, from, through, bytes })
            }
            Asked::ReadChunk { to, meta, offset, bytes } => {
                node.push(Output::ReadChunk { to, meta, offset, bytes })
            }
            Asked::WriteChunk { meta, offset, data, done } => {
                self.snapshots.received.feed(offset, &data);
                self.snapshots.write_chunk(node, Output::WriteChunk { meta, offset, data, done })
            }
            Asked::Install { meta } => self.snapshots.install(node, meta),
            Asked::ConfigurationCommitted { configuration } => {
                self.members.on_configuration_committed(node, &configuration);
                self.forming.end_joining(node);
            }
            Asked::TransferFailed { .. } => self.members.on_transfer_failed(node),
        }
    }

    /// If the ACL rules changed, closes the connections that the new rules don't allow, and lowers the
    /// session timeouts of clients that may now only read a resource whose writers can wait for them (A2,
    /// A5).
    pub(super) fn follow_rules(&mut self) {
        if let Some(state) = self.node.has_state()
            && self.connections.take_new_rules(&self.node, state)
        {
            self.check_clients();
            if let Some(leader) = &mut self.leader {
                leader.lower_timeouts(&mut self.node);
            }
        }
        self.follow_up();
    }

    pub(super) fn check_clients(&mut self) {
        let Some(state) = self.node.has_state() else {
            self.postponed.checks_clients = true;
            return;
        };
        connections::check_clients(&mut self.node, state, |id| self.members.waiting_on(id) > 0);
        self.follow_up();
    }

    fn on_role_changed(&mut self, role: Role, term: Term, leader: Option<ServerId>) {
        self.node.notice(Notice::Role { role, term, leader });
        elections::on_role_changed(&mut self.node, term, leader);
        self.forming.confirm_cluster(&self.node);
        connections::relay::on_leader_changed(&mut self.node, leader);
        self.reads.abandon_index_requests(&mut self.node, None);
        // This server has already set itself up as the leader for this term.
        if role == Role::Leader && self.node.leads_in == Some(term) {
            return;
        }
        self.step_down();
        if role == Role::Leader {
            waiting_period::on_elected(&mut self.node, term);
        }
        // A new leader needs all digests, including those that were sent to an earlier leader.
        self.digests.tell_again(self.node.now);
        if role == Role::Leader {
            match self.node.has_state() {
                Some(state) => self.leader = Some(Leader::elected(&mut self.node, state, term)),
                None => self.elected = Some(term),
            }
        }
    }

    /// Ends this server's leadership, if it is the leader.
    pub(super) fn step_down(&mut self) {
        self.elected = None;
        if let Some(leader) = self.leader.take() {
            leader.step_down(&mut self.node, |node, id| self.reads.redirect_link(node, id));
        }
    }

    /// Reacts to membership changes and leader changes, once Raft has no more outputs.
    fn follow_members(&mut self) {
        if let Some(leader) = &mut self.leader {
            leader.resume_commands(&mut self.node);
        }
        self.members.end_waiting(&mut self.node);
        if self.members.take_departure(&self.node) {
            self.disconnect_all();
        }
        if self.members.take_new_configuration(&self.node) {
            self.node.end_quiet();
            for id in self.node.links.ids() {
                identity::check_link(&mut self.node, id);
                self.follow_up();
            }
            self.check_clients();
            self.node.update_targets();
            self.members.compare_addresses(&mut self.node);
        }
    }
}
