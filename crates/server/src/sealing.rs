//! Seals the storage of a server whose committed entries a leader has contradicted (R9). The commit index is not
//! durable, so without the seal the next process would let the leader replace those entries.

use atomix_engine::StopReason;
use atomix_storage::StorageError;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::error;

use crate::driver::Driver;
use crate::storage_thread::{Job, SPACE_INTERVAL};

impl Driver {
    /// Returns when the seal is durable, or the program stops the server. Until then the server must not report its
    /// end, because a supervisor would restart it.
    pub(crate) async fn seal(&mut self, reason: &StopReason) {
        let Err(error) = self.write_seal().await else { return };
        let mut status = self.engine.status(self.host.now());
        status.notice = format!(
            "{reason}. Don't restart this server on its data, which it would then lose, because it can't record this finding: {error}"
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
