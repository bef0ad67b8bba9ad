//! Backups: a client reads a published snapshot in parts.

use core::time::Duration;

use atomix_protocol::client::{BackupAnswer, BackupRequest, ClientResponse};
use atomix_protocol::{LinkId, LocalTime};
use bytes::Bytes;

use crate::engine::Engine;
use crate::output::Output;

/// How long a request for a snapshot counts. A client that still waits repeats it well within this time.
const WAITS: Duration = Duration::from_secs(2);

impl Engine {
    /// Handles a request for the description of a snapshot, or for a part of it.
    pub(crate) fn on_backup(&mut self, now: LocalTime, link: LinkId, asked: BackupRequest) {
        if self.raft.is_none() {
            return self.turn_away(now, link, "this server has no state: name another member");
        }
        // A server that is cut off, or has just started, may not know the rule that forbids this backup.
        let is_current = self.is_current(now);
        let Some(client) = self.links.client_mut(link) else { return };
        client.backs_up |= is_current;
        if !client.backs_up {
            return self.respond(link, ClientResponse::Backup(BackupAnswer::NotYet, Bytes::new()));
        }
        match asked {
            BackupRequest::Begin(index) => {
                let newest = self.snapshots.newest.clone().filter(|meta| meta.last.index >= index);
                let answer = newest.map_or(BackupAnswer::NotYet, BackupAnswer::Begins);
                if answer == BackupAnswer::NotYet {
                    self.snapshots.wanted = Some((index, now + WAITS));
                    self.begin_snapshot(now);
                }
                self.respond(link, ClientResponse::Backup(answer, Bytes::new()));
            }
            BackupRequest::Read(last, offset) => {
                let bytes = self.options.raft.snapshot_chunk_bytes;
                self.push(Output::ReadBackup { link, last, offset, bytes });
            }
        }
    }

    /// Sends a part that storage has read. `None` if a newer snapshot has replaced that one.
    pub(crate) fn on_backup_read(&mut self, link: LinkId, offset: u64, data: Option<Bytes>) {
        if self.links.client(link).is_none() {
            return;
        }
        let answer = if data.is_some() { BackupAnswer::Part(offset) } else { BackupAnswer::Gone };
        self.respond(link, ClientResponse::Backup(answer, data.unwrap_or_default()));
    }
}
