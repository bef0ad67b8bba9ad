//! Holds an upgrade open for a rollback, and finishes it, as `atomix upgrade` does.
//!
//! When all voters and learners run a new release, the leader switches its features, operations and revisions
//! on. From then on the previous release may be unable to run. A hold delays that moment. Set one for each
//! upgrade with [`ReplicaBuilder::hold_upgrades`](crate::ReplicaBuilder::hold_upgrades), or for one upgrade with
//! [`UpgradeAction::Hold`].
//!
//! ```
//! # tokio::runtime::Runtime::new()?.block_on(async {
//! # let cluster = atomix::Cluster::dev(1).await?;
//! # let atomix = cluster.client().await?;
//! use atomix::upgrade::{Hold, UpgradeAction};
//!
//! let status = atomix.upgrade(UpgradeAction::Hold(Hold::UntilFinished)).await?;
//! assert!(status.hold.is_some());
//! // Deploy the new release, and watch it. Then:
//! let status = atomix.upgrade(UpgradeAction::Finish).await?;
//! assert!(status.hold.is_none() && status.waiting_for.is_empty());
//! # Ok::<(), atomix::Error>(())
//! # })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use std::sync::Arc;
use std::time::Duration;

pub use atomix_protocol::upgrade::{Hold, HoldStatus, UpgradeAction, UpgradeStatus};
use atomix_transport::Transport;

use crate::{Atomix, Error, IntoAddresses, ResourceError};

/// Sends a request to the leader without a session, and waits for the answer for at most `timeout`.
///
/// # Errors
/// [`Error::Unreachable`] if no leader was reached in time. [`ResourceError::Unknown`] if the request may have
/// been carried out; it is safe to retry. [`Error::Denied`] if the client lacks the right `manage` at `/`.
/// [`ResourceError::NotUnderstood`] if the leader has a version before 0.1.3, which knows no holds.
pub async fn request_over<A>(
    transport: Arc<dyn Transport>,
    servers: impl IntoAddresses<A>,
    action: UpgradeAction,
    timeout: Duration,
) -> Result<UpgradeStatus, Error> {
    let servers = servers.into_addresses();
    let status = atomix_client::upgrade(transport, &servers, action, timeout).await?;
    Ok(status.ok_or(ResourceError::NotUnderstood { kind: "hold of an upgrade", operation: 1 })?)
}

/// # Upgrades
impl Atomix {
    /// Holds or finishes an [upgrade](crate::upgrade) of this client's cluster, or returns its state.
    ///
    /// # Errors
    /// As [`request_over`]. The timeout is the client's connect timeout.
    pub async fn upgrade(&self, action: UpgradeAction) -> Result<UpgradeStatus, Error> {
        let (options, transport) = self.reach();
        request_over(transport, options.with_present_members().servers, action, options.connect_timeout).await
    }
}
