//! The thread that reads beside the storage thread: entries and snapshot chunks for followers that are behind, and
//! snapshots to restore.

use atomix_engine::{Input, Restoring, Retired};
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{EntryId, Index, LinkId, ServerId};
use atomix_storage::{StorageError, StorageReader, load};
use tokio::sync::mpsc::UnboundedSender;

use crate::ServerError;
use crate::storage_thread::{Done, Worker};

/// A job for the read thread.
pub(crate) enum ReadJob {
    Entries { to: ServerId, from: Index, through: Index, bytes: u64 },
    Chunk { to: ServerId, meta: SnapshotMeta, offset: u64, bytes: usize },
    Backup { link: LinkId, last: EntryId, offset: u64, bytes: usize },
    Whole(SnapshotMeta),
    Restore(SnapshotMeta, Restoring),
    Retire(Retired),
}

/// Starts the read thread.
pub(crate) fn start_reader(
    mut reader: Box<dyn StorageReader>,
    done: UnboundedSender<Done>,
) -> Result<Worker<ReadJob>, ServerError> {
    Worker::spawn("atomix-reads", done, move |jobs, done| {
        for job in jobs {
            match read(&mut *reader, job) {
                Ok(None) => {}
                Ok(Some(input)) => _ = done.send(Ok(input)),
                Err(error) => {
                    let _ = done.send(Err(ServerError::Storage(error)));
                    return;
                }
            }
        }
    })
}

fn read(reader: &mut dyn StorageReader, job: ReadJob) -> Result<Option<Input>, StorageError> {
    Ok(Some(match job {
        ReadJob::Entries { to, from, through, bytes } => {
            Input::Fetched { to, from, entries: reader.entries(from, through, bytes)? }
        }
        ReadJob::Chunk { to, meta, offset, bytes } => {
            Input::ChunkRead { to, last: meta.last, offset, data: reader.snapshot(meta.last, offset, bytes)? }
        }
        ReadJob::Backup { link, last, offset, bytes } => {
            Input::BackupRead { link, offset, data: reader.snapshot(last, offset, bytes)? }
        }
        ReadJob::Whole(meta) => Input::SnapshotLoaded(meta.last, load(reader, &meta)?),
        ReadJob::Restore(meta, restoring) => {
            Input::Restored(meta.last, restoring.read(&load(reader, &meta)?))
        }
        ReadJob::Retire(retired) => {
            drop(retired);
            return Ok(None);
        }
    }))
}
