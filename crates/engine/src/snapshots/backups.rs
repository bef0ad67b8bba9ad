//! Serves backups, which clients make by reading a published snapshot in chunks.
//!
//! If the disk has no space for a snapshot, or keeps corrupting it, the server encodes one in memory instead.

use core::time::Duration;

use atomix_protocol::client::{BackupAnswer, BackupRequest, ClientResponse};
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{EntryId, Index, LinkId, LocalTime};
use bytes::Bytes;

use super::Snapshots;
use crate::leader::Leader;
use crate::node::Node;
use crate::node::lending::HasState;
use crate::output::Output;
use crate::reports::audit;

/// How long a backup counts as active after its last request. A client that is still waiting repeats its
/// request well within this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a snapshot is kept after a backup last read from it.
const RETENTION: Duration = Duration::from_secs(30);

/// Tracks the backups in progress (D9).
#[derive(Debug, Default)]
pub(super) struct Backups {
    /// The time when a client last started a backup or requested a chunk.
    last_read: Option<LocalTime>,
    is_encoding: bool,
    /// A snapshot that couldn't be stored on the disk, and the time when it will be dropped.
    in_memory: Option<(SnapshotMeta, Bytes, LocalTime)>,
}

impl Backups {
    pub(super) fn is_read(&self, now: LocalTime) -> bool {
        self.last_read.is_some_and(|at| now < at + REQUEST_TIMEOUT)
    }

    pub(super) fn expire(&mut self, now: LocalTime) {
        self.in_memory.take_if(|(_, _, until)| *until <= now);
    }

    pub(super) fn deadlines(&self) -> [Option<LocalTime>; 2] {
        [self.last_read.map(|at| at + REQUEST_TIMEOUT), self.in_memory.as_ref().map(|(_, _, until)| *until)]
    }

    /// Starts encoding a snapshot in memory, once the state has reached `index`. Memory holds only one
    /// snapshot at a time, so this does nothing while another is being encoded or read.
    fn encode(&mut self, node: &mut Node, state: HasState, index: Index) {
        let Some(raft) = &node.raft else { return };
        let is_taken = self.is_encoding || (self.in_memory.is_some() && self.is_read(node.now));
        if is_taken || raft.is_installing() || raft.applied_index() < index {
            return;
        }
        self.is_encoding = true;
        self.in_memory = None;
        let output = Output::EncodeBackup(
            raft.snapshot_point(),
            node.table.get(state).snapshot(node.machine.get(state)),
        );
        node.push(output);
    }

    /// Returns a chunk of the snapshot that ends at `last`, if that snapshot is in memory.
    fn read(&mut self, now: LocalTime, last: EntryId, offset: u64, max: usize) -> Option<Bytes> {
        let (_, bytes, until) = self.in_memory.as_mut().filter(|(meta, ..)| meta.last == last)?;
        *until = now + RETENTION;
        let start = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
        Some(bytes.slice(start..start + max.min(bytes.len() - start)))
    }
}

impl Snapshots {
    fn note_read(&mut self, now: LocalTime) {
        self.backups.last_read = Some(now);
        self.reclaiming.on_read(now + RETENTION);
    }

    /// Stores a snapshot that was encoded in memory. `encoded` is `None` if encoding failed.
    pub(crate) fn on_backup_encoded(&mut self, node: &Node, encoded: Option<(SnapshotMeta, Bytes)>) {
        self.backups.is_encoding = false;
        self.backups.in_memory = encoded.map(|(meta, bytes)| (meta, bytes, node.now + RETENTION));
    }

    /// Handles a client's request to start a backup or to read a chunk of one.
    pub(crate) fn on_backup(
        &mut self,
        node: &mut Node,
        state: HasState,
        leader: Option<&mut Leader>,
        link: LinkId,
        asked: BackupRequest,
    ) {
        if node.raft.is_none() {
            return node.refuse_and_close(
                link,
                "this server doesn't have a copy of the data; connect to another member",
            );
        }
        // Start a backup only with current ACL rules. A server that is partitioned or has just started may be
        // missing the rule that forbids it (A2).
        let is_current = node.is_current();
        let Some(client) = node.links.client_mut(link) else { return };
        if !client.backs_up {
            if !is_current {
                return node.respond(link, ClientResponse::Backup(BackupAnswer::NotYet, Bytes::new()));
            }
            client.backs_up = true;
            audit::report(node, link, "backup", "/".into(), "begun".into());
        }
        match asked {
            BackupRequest::Begin(number) => {
                // If this server has yet to apply a skip, the index is too high. The client then asks again.
                let index = node.table.get(state).index_of(number);
                let in_memory = self.backups.in_memory.as_ref().map(|(meta, ..)| meta);
                let repair = &node.disk.repair;
                let on_disk = self.newest.iter().filter(|_| !repair.distrusts_snapshot());
                let newest = on_disk.chain(in_memory).find(|meta| meta.last.index >= index).cloned();
                let disk_has_none = repair.is_stalled() || self.retry_at.is_some_and(|at| node.now < at);
                let answer = newest.map_or(BackupAnswer::NotYet, BackupAnswer::Begins);
                if answer != BackupAnswer::NotYet {
                    self.note_read(node.now);
                } else if disk_has_none {
                    self.backups.encode(node, state, index);
                } else {
                    self.wanted = Some((index, node.now + REQUEST_TIMEOUT));
                    self.begin(node, leader);
                }
                node.respond(link, ClientResponse::Backup(answer, Bytes::new()));
            }
            BackupRequest::Read(last, offset) => {
                let bytes = node.options.raft.snapshot_chunk_bytes;
                self.note_read(node.now);
                match self.backups.read(node.now, last, offset, bytes) {
                    Some(part) => on_backup_read(node, link, offset, Some(part)),
                    None => node.push(Output::ReadBackup { link, last, offset, bytes }),
                }
            }
        }
    }
}

/// Sends a backup chunk to the client. `data` is `None` if the snapshot was replaced or is corrupt.
pub(crate) fn on_backup_read(node: &mut Node, link: LinkId, offset: u64, data: Option<Bytes>) {
    if node.links.client(link).is_none() {
        return;
    }
    let answer = if data.is_some() { BackupAnswer::Part(offset) } else { BackupAnswer::Gone };
    node.respond(link, ClientResponse::Backup(answer, data.unwrap_or_default()));
}
