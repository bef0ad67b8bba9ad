//! How a follower handles `InstallSnapshot`, which carries one chunk of the leader's snapshot (Figure 5.3).

use atomix_protocol::peer::{InstallOutcome, InstallSnapshot, InstallSnapshotReply, PeerMessage};
use atomix_protocol::{ClusterTime, EntryId, LocalTime, Round, ServerId, Term};

use crate::rpc::configure::could_be_configuration;
use crate::server::Server;
use crate::snapshot::{ReceiveStage, SnapshotReceiver};
use crate::{Output, Raft};

/// The limit on received bytes that aren't written yet, as a multiple of this server's
/// `snapshot_bytes_in_flight`. The leader's setting may be larger than this server's.
const UNWRITTEN_WINDOWS: u64 = 4;

impl Raft {
    pub(crate) fn on_install_snapshot(&mut self, now: LocalTime, from: ServerId, message: InstallSnapshot) {
        if !is_well_formed(&message) {
            self.server.stats.hostile_refused += 1;
            return;
        }
        let last = message.meta.last;
        if message.term < self.server.hard_state.term {
            return self.server.reply_install(from, message.term, last, InstallOutcome::StaleTerm);
        }
        if !self.admits_snapshot(now, from, message.term, last) {
            return;
        }
        if !self.hear_leader(now, from, message.term, message.time, message.round) {
            return;
        }
        if self.server.snapshots.is_replacing() {
            return; // The response is sent once the snapshot is installed.
        }
        if last.index <= self.server.commit_index {
            return self.server.decline_snapshot(from, message.term, last);
        }
        self.server.take_chunk(from, message);
    }
}

impl Server {
    /// Declines a snapshot that covers only entries that this server has already committed.
    fn decline_snapshot(&mut self, from: ServerId, term: Term, last: EntryId) {
        self.snapshots.drop_if_covered(self.commit_index);
        // Don't report success until the entries that the snapshot covers are durable. If we don't respond,
        // the leader resends the chunk, and the entries may be durable by then.
        if last.index <= self.durability.index() {
            self.leader_view.matched = self.leader_view.matched.max(last.index);
            self.reply_install(from, term, last, InstallOutcome::Installed);
        }
    }

    /// Passes a chunk to storage if it is the next one expected (R6).
    ///
    /// Chunks of the same snapshot are accepted from any leader, and a repeated first chunk doesn't restart
    /// the transfer. If it did, a delayed duplicate could leave the leader and follower permanently
    /// disagreeing about the offset.
    ///
    /// A response reports only bytes that storage has written. Reported offsets must not decrease, because
    /// the leader would conclude that the transfer had restarted.
    fn take_chunk(&mut self, from: ServerId, message: InstallSnapshot) {
        let InstallSnapshot { term, meta, offset, data, done, .. } = message;
        let last = meta.last;
        let mut held = self.snapshots.receiver.as_mut().filter(|receiver| receiver.meta == meta);
        if held.is_none() && self.snapshots.writing > 0 {
            return; // Storage is still writing another snapshot. The leader will resend this chunk.
        }
        if let Some(held) = &mut held {
            // A new leader may be continuing the transfer. Record it as the sender even if the snapshot is
            // already being verified, so that the response goes to that leader.
            self.stats.install_taken_over += u64::from(held.from != from);
            held.from = from;
            held.term = term;
            held.stage = ReceiveStage::Gathering;
        }
        let (next, written, ended) = match held {
            Some(held) => (held.next, held.written, held.ended),
            // A new snapshot starts at offset zero.
            None => (0, 0, false),
        };
        if ended {
            return; // The response is sent once the snapshot has been verified.
        }
        if offset != next {
            let outcome = if next == 0 { InstallOutcome::Restart } else { InstallOutcome::Next(next) };
            if written == next {
                self.reply_install(from, term, last, outcome);
            }
            return; // If storage is still writing, the response is sent when the write completes.
        }
        if next - written > self.config.snapshot_bytes_in_flight.saturating_mul(UNWRITTEN_WINDOWS) {
            return; // A correct leader never sends this far ahead.
        }
        let next = next + data.len() as u64;
        let stage = ReceiveStage::Gathering;
        let receiver = SnapshotReceiver { from, term, meta: meta.clone(), next, written, ended: done, stage };
        self.snapshots.receiver = Some(receiver);
        self.snapshots.writing += 1;
        self.outputs.push(Output::WriteChunk { meta, offset, data, done });
    }

    /// Responds to a chunk that was sent in term `asked`.
    ///
    /// If the term has changed since, any response other than `StaleTerm` is dropped, because the leader
    /// would mistake it for a response in the new term.
    pub(crate) fn reply_install(
        &mut self,
        to: ServerId,
        asked: Term,
        last: EntryId,
        outcome: InstallOutcome,
    ) {
        let stale = outcome == InstallOutcome::StaleTerm;
        if asked != self.hard_state.term && !stale {
            return;
        }
        let round = if stale { Round::ZERO } else { self.leader_view.round };
        let reply = InstallSnapshotReply { term: self.hard_state.term, round, last, outcome };
        self.send(to, PeerMessage::InstallSnapshotReply(reply));
    }
}

fn is_well_formed(message: &InstallSnapshot) -> bool {
    let InstallSnapshot { meta, offset, data, done, .. } = message;
    let end = offset.checked_add(data.len() as u64);
    let inside = end.is_some_and(|end| end <= meta.size && (end == meta.size) == *done);
    // Only the last chunk may be empty. Any other empty chunk would be resent forever.
    let advances = *done || !data.is_empty();
    let ends_with_entry = meta.last.index.0 > 0 && meta.last.index.0 < u64::MAX && meta.last.term.0 > 0;
    let ordered = meta.last.term <= message.term && message.time < ClusterTime(u64::MAX);
    inside && advances && ends_with_entry && ordered && could_be_configuration(&meta.configuration)
}
