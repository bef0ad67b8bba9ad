//! Holding an upgrade so that you can roll it back, and finishing it, like the `atomix upgrade` command.
//!
//! Once all voters and standbys run a new version, the leader enables that version's features, operations and
//! code revisions. After that, the previous version may no longer be able to run. An *upgrade hold* postpones
//! this step, which gives you time to roll back.
//!
//! To hold every upgrade, use [`ReplicaBuilder::hold_upgrades`](crate::ReplicaBuilder::hold_upgrades). To
//! hold a single upgrade, use [`UpgradeAction::Hold`]:
//!
//! ```
//! # tokio::runtime::Runtime::new()?.block_on(async {
//! # let cluster = atomix::Cluster::dev(1).await?;
//! # let atomix = cluster.client().await?;
//! use atomix::upgrade::{Hold, UpgradeAction};
//!
//! let status = atomix.upgrade(UpgradeAction::Hold(Hold::UntilFinished)).await?;
//! assert!(status.hold.is_some());
//! // Deploy the new version and make sure that it works. Then finish the upgrade.
//! let status = atomix.upgrade(UpgradeAction::Finish).await?;
//! assert!(status.hold.is_none() && status.waiting_for.is_empty());
//! # Ok::<(), atomix::Error>(())
//! # })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::feature::{Feature, is_feature};
use atomix_protocol::stop::revision_of;
pub use atomix_protocol::upgrade::{Hold, HoldStatus, UpgradeAction, UpgradeStatus};
use atomix_transport::Transport;

use crate::{Atomix, Error, IntoAddresses};

/// Asks the leader to hold or finish an upgrade, or to report its status, without opening a session.
///
/// The function waits for up to `timeout` for the response.
///
/// # Errors
/// - Returns [`Error::Unreachable`] if the leader couldn't be reached in time.
/// - Fails with [`ResourceError::Unknown`](crate::ResourceError::Unknown) if the request may have been
///   carried out. It is safe to retry the request.
/// - Returns [`Error::Denied`] if the client doesn't have the `manage` permission at `/`.
pub async fn request_over<A>(
    transport: Arc<dyn Transport>,
    servers: impl IntoAddresses<A>,
    action: UpgradeAction,
    timeout: Duration,
) -> Result<UpgradeStatus, Error> {
    let servers = servers.into_addresses();
    Ok(atomix_client::upgrade(transport, &servers, action, timeout).await?)
}

/// # Upgrades
impl Atomix {
    /// Holds, finishes or queries an [upgrade](crate::upgrade) of this client's cluster, depending on
    /// `action`, and returns the upgrade's status.
    ///
    /// The method waits for up to the client's connect timeout for the response.
    ///
    /// # Errors
    /// Fails for the same reasons as [`request_over`].
    pub async fn upgrade(&self, action: UpgradeAction) -> Result<UpgradeStatus, Error> {
        let (options, transport) = self.options_and_transport();
        request_over(transport, options.with_present_members().servers, action, options.connect_timeout).await
    }
}

/// Explains one of the names in [`UpgradeStatus::pending`] or [`UpgradeStatus::switched_on`].
#[doc(hidden)]
#[must_use]
pub fn describe(name: &str) -> String {
    match Feature::named(name) {
        Some(feature) => feature.description(),
        None if is_feature(name) => {
            "A feature of a newer version, whose `atomix` command can describe it.".into()
        }
        None if name.ends_with(&revision_of("")) => {
            "The new code revision of this custom resource type.".into()
        }
        None => "The new operations of this resource type, which the cluster rejects until they are enabled."
            .into(),
    }
}
