//! [`Invariant::SizeLimits`]: a server's backlog of unapplied entries remains bounded, even if disks or
//! resources are slow.
//!
//! A server can exceed the limit after a restart, or with entries from a previous leader. It must then stop
//! adding entries for clients until it catches up.

use std::collections::BTreeMap;

use atomix_protocol::{Entry, EntryId, EntryKind, Index};
use atomix_raft::{Raft, Role};

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::network::Node;
use crate::sim::nodes::server::Server;
use crate::sim::run::settings::Settings;

/// The backlog of each server after its last step.
#[derive(Clone, Debug, Default)]
pub(crate) struct Backlog(BTreeMap<Node, Step>);

#[derive(Clone, Copy, Debug)]
struct Step {
    /// The process of the server.
    epoch: u32,
    last: EntryId,
    applied: Index,
    /// Whether the committed entries that are not applied fill the log's memory.
    is_full: bool,
}

impl Backlog {
    pub(crate) fn on_step(&mut self, server: &Server, raft: &Raft, settings: &Settings) -> Check {
        let bound = settings.log_memory_bytes;
        let (last, applied) = (raft.last(), raft.applied_index());
        let waiting = (applied.0 + 1..=raft.commit_index().0).filter_map(|index| raft.entry(Index(index)));
        let is_full = raft.unapplied_bytes() >= bound && waiting.map(Entry::weight).sum::<u64>() >= bound;
        let before = self.0.insert(server.number, Step { epoch: server.epoch, last, applied, is_full });
        let Some(before) =
            before.filter(|before| before.epoch == server.epoch && before.last.index < last.index)
        else {
            return Ok(());
        };
        let Some(entry) = raft.entry(last.index).filter(|entry| entry.kind == EntryKind::Session) else {
            return Ok(());
        };
        if raft.role() == Role::Leader {
            // The leader's own entries have a reserve of an eighth.
            let bytes = raft.unapplied_bytes().saturating_sub(entry.weight());
            return check!(
                Invariant::SizeLimits,
                bytes < bound + bound / 8,
                "logs {last:?} behind {bytes} bytes"
            );
        }
        let was_leaders_entry = before.last.term == last.term && raft.leader().is_none();
        let has_room = !before.is_full || before.applied < applied || was_leaders_entry;
        check!(Invariant::SizeLimits, has_room, "takes {last:?}, although it can't apply what it has")
    }
}
