//! What a damaged, a full and a failed disk mean for this server.

use atomix_protocol::durable::REACH_UNKNOWN;
use atomix_protocol::{LocalTime, WriteBatch};
use atomix_raft::Raft;

use crate::engine::Engine;
use crate::membership::{Failed, Membership};
use crate::output::{Notice, StopReason};
use crate::snapshots::Snapshots;

/// Most descriptions of damage in one notice. The status has them all.
const NAMED: usize = 3;

/// Most bytes of a full disk's reserve for clients that only read.
const FOR_READERS: u64 = 4 << 20;
/// These clients also get at most this share of the log size that makes a snapshot due.
const READERS_SHARE: u64 = 16;
/// Bytes that such a client needs beside those that it sends: entry headers, and the end of its session.
const READER_BYTES: u64 = 256;

impl Engine {
    // Damaged.

    /// Reports damage found at the start. If this server is the only voter, the lost entries are gone for good, and it stops.
    pub(crate) fn report_damage(&mut self) {
        let Some(raft) = &self.raft else { return };
        let (own, until, last) = (raft.server(), raft.repair_until(), raft.last().index);
        let configuration = raft.configuration();
        let sole = configuration.outgoing_voters.is_none() && configuration.voters().eq([own]);
        if until.is_some() || !self.disk.damage.is_empty() {
            self.notice(Notice::Damaged { damage: self.disk.damage.clone(), repair_until: until });
        }
        if let Some(until) = until.filter(|_| sole) {
            let reach = match until {
                REACH_UNKNOWN => "nobody knows how much".to_owned(),
                until => format!("up to {until}"),
            };
            self.stop(StopReason::Damaged(format!(
                "the log is damaged{}: what came behind entry {last} may be lost, {reach}, and no other server has it",
                self.damage_in_words(),
            )));
        }
    }

    /// Returns the first descriptions of damage, in brackets.
    fn damage_in_words(&self) -> String {
        let damage = &self.disk.damage;
        if damage.is_empty() {
            return String::new();
        }
        let named = damage.iter().take(NAMED).map(String::as_str).collect::<Vec<_>>().join("; ");
        let more = damage.len().saturating_sub(NAMED);
        if more > 0 { format!(" ({named}; and {more} more)") } else { format!(" ({named})") }
    }

    /// Returns what a damaged or full disk prevents, for an operator.
    pub(crate) fn notice_of_disk(&self) -> Option<String> {
        let raft = self.raft.as_ref()?;
        if let Some(until) = raft.repair_until() {
            let through = raft.durable_index().min(until);
            let goal = match until {
                REACH_UNKNOWN => ", and has to be as far as a leader's log reaches".to_owned(),
                until => format!(" of {until}"),
            };
            // The status has the description of the damage in a field of its own.
            return Some(format!("no vote: part of the log was damaged; repaired through {through}{goal}"));
        }
        if !self.disk.full && self.leader.is_some() && raft.lacks_room(self.now) {
            return Some(
                "the disks of too many members are full: no commands are taken, until there is room".into(),
            );
        }
        self.disk.full.then(|| {
            let leads = self.leader.is_some();
            let waits =
                if leads { "no commands are taken" } else { "this server will not lead if another can" };
            format!("the disk is full but for what is kept in reserve: {waits}, until there is room")
        })
    }

    /// A write of consensus is durable. It may have completed the repair of a damaged log.
    pub(crate) fn on_log_written(&mut self, now: LocalTime, token: u64) {
        let before = self.raft.as_ref().and_then(Raft::repair_until);
        self.consensus(now, atomix_raft::Input::Written { token });
        let Some(raft) = &self.raft else { return };
        if let (Some(until), None) = (before, raft.repair_until()) {
            self.notice(Notice::Repaired(raft.durable_index().min(until)));
        }
    }

    /// Reports a follower that has lost entries which it had acknowledged, without a sign of damage on its disk.
    pub(crate) fn report_forgetful_follower(&mut self) {
        let Some(server) = self.raft.as_mut().and_then(Raft::take_forgetful) else { return };
        let address = self.record(server).map(|member| member.peer_address.clone()).unwrap_or_default();
        self.notice(Notice::Forgetful { server, address });
    }

    // Full.

    /// The disk has room again, or only its reserve is left.
    pub(crate) fn on_room(&mut self, now: LocalTime, room: bool) {
        if self.disk.full == room {
            self.notice(Notice::Full(!room));
        }
        self.disk.full = !room;
        if room {
            self.disk.taken_by_readers = 0;
        }
        self.consensus(now, atomix_raft::Input::Room(room));
        if let Some(batch) = self.disk.unwritten.take() {
            self.write_own(batch);
        }
        if self.disk.full && self.raft.is_some() {
            self.compact();
            self.begin_snapshot(now);
        }
    }

    /// A write found no room. Consensus repeats its own writes.
    pub(crate) fn on_not_written(&mut self, now: LocalTime, token: u64, batch: WriteBatch) {
        if self.raft.is_some() {
            self.consensus(now, atomix_raft::Input::NotWritten { token });
        } else {
            self.disk.unwritten = Some(batch);
        }
    }

    /// Returns whether new commands are refused because this disk is full, or those of the followers that a commit needs. While
    /// the leadership moves to a server with room, commands wait for that leader instead.
    pub(crate) fn refuses_for_room(&self) -> bool {
        let Some(raft) = &self.raft else { return self.disk.full };
        (self.disk.full || raft.lacks_room(self.now)) && !raft.is_handing_over()
    }

    /// Returns whether there is room for what a client logs before it can read: its session, and the opening of a resource. A
    /// full disk gives part of its reserve for that.
    pub(crate) fn has_room_for_reader(&mut self, logged: usize) -> bool {
        if !self.refuses_for_room() {
            return true;
        }
        let most = FOR_READERS.min(self.options.snapshot_log_bytes / READERS_SHARE);
        self.disk.taken_by_readers += logged as u64 + READER_BYTES;
        self.disk.taken_by_readers <= most
    }

    // Failed.

    /// The disk has failed for good. This server transfers its leadership, as far as that works without a disk. From then on it
    /// only answers status requests.
    pub(crate) fn on_disk_failed(&mut self, now: LocalTime, why: &str) {
        if self.failed().is_some() {
            return;
        }
        let (mut status, configuration) = (self.status(now), self.configuration().cloned());
        let known = self.leader_address().filter(|_| self.leader.is_none());
        let last_message = self.raft.take().and_then(|raft| raft.abdicate(now));
        let next = last_message.as_ref().and_then(|(to, _)| configuration.as_ref()?.member(*to)).cloned();
        if let Some((to, message)) = last_message {
            self.send_to(to, message);
        }
        status.role = "failed".into();
        status.votes = false;
        status.leader = None;
        status.notice = format!(
            "the disk failed: {why}; this server no longer takes part in the cluster: repair the disk, then start it again"
        );
        self.notice(Notice::Failed { why: why.into(), told: next.as_ref().map(|next| next.id) });
        let leader = next.map(|next| next.client_address).or(known);
        self.membership = Membership::Failed(Failed { status: Box::new(status), configuration, leader });
        self.outputs.retain(|output| !output.is_for_disk());
        self.snapshots = Snapshots::default();
        self.step_down();
        self.dismiss_operators();
        self.disconnect_all(now);
        self.update_targets(now);
    }

    pub(crate) fn failed(&self) -> Option<&Failed> {
        match &self.membership {
            Membership::Failed(failed) => Some(failed),
            _ => None,
        }
    }
}
