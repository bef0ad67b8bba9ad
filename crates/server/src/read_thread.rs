//! The thread that reads beside the storage thread: entries and snapshot chunks for followers that are behind, and
//! snapshots to restore.

use atomix_engine::{Input, Output};
use atomix_storage::{StorageError, StorageReader, load};
use tokio::sync::mpsc::UnboundedSender;

use crate::ServerError;
use crate::storage_thread::{Done, Worker};

/// Starts the read thread. Its jobs are the engine's outputs that read the disk or drop a replaced state.
pub(crate) fn start_reader(
    mut reader: Box<dyn StorageReader>,
    done: UnboundedSender<Done>,
) -> Result<Worker<Output>, ServerError> {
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

fn read(reader: &mut dyn StorageReader, job: Output) -> Result<Option<Input>, StorageError> {
    Ok(Some(match job {
        Output::Fetch { to, from, through, bytes } => {
            Input::Fetched { to, from, entries: reader.entries(from, through, bytes)? }
        }
        Output::ReadChunk { to, meta, offset, bytes } => {
            Input::ChunkRead { to, last: meta.last, offset, data: reader.snapshot(meta.last, offset, bytes)? }
        }
        Output::ReadBackup { link, last, offset, bytes } => {
            Input::BackupRead { link, offset, data: reader.snapshot(last, offset, bytes)? }
        }
        Output::LoadSnapshot(meta) => Input::SnapshotLoaded(meta.last, load(reader, &meta)?),
        Output::Restore(meta, restoring) => Input::Restored(meta.last, restoring.read(&load(reader, &meta)?)),
        Output::Retire(retired) => {
            drop(retired);
            return Ok(None);
        }
        other => unreachable!("not a job for the read thread: {other:?}"),
    }))
}
