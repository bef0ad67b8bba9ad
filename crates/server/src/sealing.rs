//! Seals the storage when a leader turns out to be missing entries that are committed on this server (R9).
//!
//! The seal is a durable marker that prevents any server from starting on the storage. It is needed because
//! the commit index isn't durable, so a restarted server would let the leader overwrite those entries.
//!
//! A seal can't catch every rollback of other servers. If this server restarts before it hears from the
//! rolled-back leader, it knows only that its snapshot was committed. If that leader has already removed this
//! server, the two never compare their logs. New entries with the same terms and indexes as the lost ones may
//! also go unnoticed until the leader compares the members' copies (M14).
//!
//! If this server wins an election after the rolled-back servers have committed new writes, those servers
//! seal their own storage instead, and an operator has to restore the cluster.

use atomix_engine::StopReason;
use atomix_storage::StorageError;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::error;

use crate::driver::Driver;
use crate::storage_thread::{Job, SPACE_INTERVAL};

impl Driver {
    /// Writes the seal, retrying until it is durable or the application stops the server.
    ///
    /// The server must not report that it has stopped before this method returns, because a supervisor could
    /// then restart it on unsealed storage.
    pub(crate) async fn seal(&mut self, reason: &StopReason) {
        let Err(error) = self.write_seal().await else { return };
        let mut status = self.engine.status(self.host.now());
        status.notice = format!(
            "{reason}. Don't restart this server with its current data, or that data will be lost. The \
             server couldn't record the problem on disk: {error}"
        );
        error!("{}", status.notice);
        self.report.publish(status);
        self.links.close_all().await;
        while timeout(SPACE_INTERVAL, self.loop_state.stop_requested()).await.is_err() {
            if self.write_seal().await.is_ok() {
                return;
            }
        }
    }

    async fn write_seal(&mut self) -> Result<(), StorageError> {
        let failed = || StorageError::Failed("the disk has failed".into());
        let (sender, written) = oneshot::channel();
        self.disk.as_ref().ok_or_else(failed)?.storage.submit(Job::Seal(sender));
        written.await.map_err(|_| failed())?
    }
}
