//! Backups: a client reads a published snapshot in parts.

use core::time::Duration;

use atomix_protocol::LinkId;
use atomix_protocol::client::{BackupAnswer, BackupRequest, ClientResponse};
use bytes::Bytes;

use super::Snapshots;
use crate::leader::Leader;
use crate::node::Node;
use crate::output::Output;

/// How long a request for a snapshot counts. A client that still waits repeats it well within this time.
const WAITS: Duration = Duration::from_secs(2);

impl Snapshots {
    /// Handles a request for the description of a snapshot, or for a part of it.
    pub(crate) fn on_backup(
        &mut self,
        node: &mut Node,
        leader: Option<&mut Leader>,
        link: LinkId,
        asked: BackupRequest,
    ) {
        if node.raft.is_none() {
            return node.turn_away(link, "this server has no state: name another member");
        }
        // A server that is cut off, or has just started, may not know the rule that forbids this backup.
        let is_current = node.is_current();
        let Some(client) = node.links.client_mut(link) else { return };
        client.backs_up |= is_current;
        if !client.backs_up {
            return node.respond(link, ClientResponse::Backup(BackupAnswer::NotYet, Bytes::new()));
        }
        match asked {
            BackupRequest::Begin(index) => {
                let newest = self.newest.clone().filter(|meta| meta.last.index >= index);
                let answer = newest.map_or(BackupAnswer::NotYet, BackupAnswer::Begins);
                if answer == BackupAnswer::NotYet {
                    self.wanted = Some((index, node.now + WAITS));
                    self.begin(node, leader);
                }
                node.respond(link, ClientResponse::Backup(answer, Bytes::new()));
            }
            BackupRequest::Read(last, offset) => {
                let bytes = node.options.raft.snapshot_chunk_bytes;
                node.push(Output::ReadBackup { link, last, offset, bytes });
            }
        }
    }
}

/// Sends a part that storage has read. `None` if a newer snapshot has replaced that one.
pub(crate) fn on_backup_read(node: &mut Node, link: LinkId, offset: u64, data: Option<Bytes>) {
    if node.links.client(link).is_none() {
        return;
    }
    let answer = if data.is_some() { BackupAnswer::Part(offset) } else { BackupAnswer::Gone };
    node.respond(link, ClientResponse::Backup(answer, data.unwrap_or_default()));
}
