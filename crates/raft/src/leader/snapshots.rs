//! How a leader sends snapshots to followers, and keeps the entries that they will need afterward
//! (§5, Figure 5.3).

use alloc::vec::Vec;

use atomix_protocol::peer::{InstallOutcome, InstallSnapshot, InstallSnapshotReply, PeerMessage};
use atomix_protocol::{EntryId, Index, LocalTime, ServerId};
use bytes::Bytes;

use crate::Output;
use crate::chunks::{Reaction, SnapshotSender};
use crate::leader::{Leader, LeaderContext};
use crate::progress::Progress;
use crate::server::Server;

/// A snapshot transfer is abandoned if the follower is unresponsive for this many maximum election timeouts.
const MAX_SILENCE: u32 = 10;
/// A snapshot transfer is abandoned if the follower keeps responding, but makes no progress for
/// `MAX_STALL * MAX_SILENCE` maximum election timeouts.
const MAX_STALL: u32 = 10;

impl Leader {
    fn sender_to(&mut self, to: ServerId) -> Option<&mut SnapshotSender> {
        self.progress.get_mut(&to)?.sender_mut()
    }

    /// Returns the index through which the log may be compacted. A follower that is receiving or has just
    /// installed a snapshot still needs the entries after that snapshot.
    pub(crate) fn compactable_index(&self, server: &Server) -> Index {
        self.progress.values().filter_map(Progress::held_back).fold(server.snapshots.tail, Index::min)
    }
}

impl LeaderContext<'_> {
    /// Starts sending the newest snapshot to a follower that needs entries that are no longer available.
    ///
    /// Does nothing if the follower already has everything in that snapshot. In that case, storage failed to
    /// return entries that it should have, and the read is retried after the next heartbeat.
    pub(super) fn send_snapshot(&mut self, to: ServerId) {
        let Some(sender) = self.new_sender() else { return };
        let Some(progress) = self.leader.progress.get_mut(&to) else { return };
        if progress.match_index() < sender.meta.last.index {
            progress.begin_snapshot(sender);
            self.read_chunk(to);
        }
    }

    /// Starts sending the newest snapshot to a follower whose state must be replaced.
    ///
    /// Returns `false` if there is no snapshot, `to` isn't a follower, or a snapshot is already being sent to
    /// it.
    pub(crate) fn replace_state(&mut self, to: ServerId) -> bool {
        let Some(sender) = self.new_sender() else { return false };
        let Some(progress) = self.leader.progress.get_mut(&to) else { return false };
        if progress.sender().is_some() {
            return false;
        }
        progress.replace(sender);
        self.read_chunk(to);
        true
    }

    fn new_sender(&self) -> Option<SnapshotSender> {
        let meta = self.server.snapshots.published.clone()?;
        Some(SnapshotSender::new(meta, self.leader.reads.round, self.now, self.retry()))
    }

    /// Returns the time at which a chunk sent now is presumed lost.
    fn retry(&self) -> LocalTime {
        self.now + self.server.config.election_timeout.0
    }

    /// Asks storage for the next chunk, if the send window allows another one.
    fn read_chunk(&mut self, to: ServerId) {
        let Some(sender) = self.leader.sender_to(to) else { return };
        if let Some(offset) = sender.next_read(self.server.config.snapshot_bytes_in_flight) {
            let meta = sender.meta.clone();
            let bytes = self.server.config.snapshot_chunk_bytes;
            self.server.outputs.push(Output::ReadChunk { to, meta, offset, bytes });
        }
    }

    /// Resends the chunks that a follower hasn't acknowledged.
    pub(super) fn resend_chunks_to(&mut self, to: ServerId) {
        let retry = self.retry();
        if let Some(sender) = self.leader.sender_to(to) {
            sender.rewind(retry);
            self.read_chunk(to);
        }
    }

    /// Resends the chunks whose responses are overdue.
    ///
    /// A transfer is abandoned if its follower is unresponsive or makes no progress. Otherwise, the log after
    /// that snapshot could never be compacted.
    pub(super) fn resend_chunks(&mut self) {
        let max_silence = self.server.config.election_timeout.1 * MAX_SILENCE;
        let first = self.server.log.first_in_memory();
        let mut late = Vec::new();
        for (to, progress) in &mut self.leader.progress {
            let silent = self.now.since(progress.contact) > max_silence;
            // A follower has caught up once all the entries that it needs are in memory. Go by the entries
            // that it acknowledged, not those that were sent, because a follower drops entries when it
            // reaches its memory limit.
            if silent || progress.match_index().next() >= first {
                progress.caught_up();
            }
            if let Some(sender) = progress.sender() {
                if silent || sender.is_stuck(self.now, max_silence * MAX_STALL) {
                    progress.give_up_snapshot();
                } else if sender.retry <= self.now {
                    late.push(*to);
                }
            }
        }
        for to in late {
            self.resend_chunks_to(to);
        }
    }

    /// Sends a chunk that storage has read. `data` is `None` if a newer snapshot replaced the one being sent.
    pub(crate) fn on_chunk_read(&mut self, to: ServerId, last: EntryId, offset: u64, data: Option<Bytes>) {
        let round = self.leader.reads.round;
        let retry = self.retry();
        let term = self.server.hard_state.term;
        // The read may be for a snapshot that this leader is no longer sending.
        let Some(sender) = self.leader.sender_to(to).filter(|sender| sender.meta.last == last) else {
            return;
        };
        if sender.read(offset) {
            // An empty chunk would be resent forever, so treat it as a failed read.
            let data = data.filter(|data| !data.is_empty() || sender.meta.size == 0);
            let Some(data) = data else { return self.restart_snapshot(to) };
            let done = sender.send(data.len() as u64, retry);
            let meta = sender.meta.clone();
            let time = self.server.cluster_time(self.now);
            let message = InstallSnapshot { term, meta, offset, data, done, time, round };
            self.server.send(to, PeerMessage::InstallSnapshot(message));
        }
        self.read_chunk(to);
    }

    /// Restarts a transfer with the newest snapshot after a failed read. If there is no newer snapshot,
    /// rewinds the current transfer to its first unacknowledged chunk.
    fn restart_snapshot(&mut self, to: ServerId) {
        let retry = self.retry();
        let Some(progress) = self.leader.progress.get_mut(&to) else { return };
        let replaces = progress.is_replaced();
        let Some(sender) = progress.sender_mut() else { return };
        if self.server.snapshots.published_index() <= sender.meta.last.index {
            sender.rewind(retry);
        } else if replaces {
            progress.give_up_snapshot();
            self.replace_state(to);
        } else {
            self.send_snapshot(to);
        }
        self.compact_log();
    }

    /// Handles a response to `InstallSnapshot`. The caller has checked that it is from the current term.
    pub(crate) fn on_install_snapshot_reply(&mut self, from: ServerId, reply: &InstallSnapshotReply) {
        if self.leader.on_answer(self.now, from, reply.round).is_none() {
            return;
        }
        self.confirm_rounds();
        if reply.outcome == InstallOutcome::Installed {
            return self.finish_snapshot(from, reply.last);
        }
        let retry = self.retry();
        let Some(sender) = self.leader.sender_to(from).filter(|sender| sender.meta.last == reply.last) else {
            return;
        };
        let reaction = match reply.outcome {
            InstallOutcome::Next(next) => sender.on_reply(next, reply.round, self.now, retry),
            InstallOutcome::Restart => sender.restart(reply.round, self.now, retry),
            InstallOutcome::Installed | InstallOutcome::StaleTerm => return,
        };
        self.server.stats.transfer_resumed += u64::from(reaction == Reaction::Resumed);
        self.read_chunk(from);
    }

    /// Resumes replicating entries after a follower installed the snapshot that ends at `last`.
    ///
    /// The installation counts even if a newer transfer has started since, as long as the leader's log
    /// contains `last`.
    fn finish_snapshot(&mut self, from: ServerId, last: EntryId) {
        if self.server.log.contains(last)
            && let Some(progress) = self.leader.progress.get_mut(&from)
        {
            progress.installed(last.index);
            // The transfer's duration includes network time, so it says nothing about the follower's disk.
            progress.acks.restart(self.now);
            progress.time_ack(self.now);
        }
        self.advance_commit();
        self.compact_log();
    }

    pub(super) fn compact_log(&mut self) {
        self.server.log.compact(self.leader.compactable_index(self.server));
    }
}
