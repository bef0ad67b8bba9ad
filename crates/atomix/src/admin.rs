//! Changes of the members and of the leader, as `atomix member` makes them.
//!
//! A request goes to the leader, and needs no session. [`ManageAction`] lists the requests.

use std::sync::Arc;
use std::time::Duration;

use atomix_transport::Transport;

use crate::{Error, IntoAddresses};

pub use atomix_protocol::change::{Change, ChangeRefused, NewMember, Plan, Tolerance, TransferRefused};
pub use atomix_protocol::client::{ManageAction, ManageOutcome};
pub use atomix_protocol::member::Configuration;

/// Asks the leader to plan or make a change of the members, or to hand leadership over.
///
/// The call searches the leader over TCP: at the given addresses, and at those that the servers name. It
/// waits for the answer for at most `timeout`.
///
/// A request whose answer is lost is not repeated, and returns [`ManageOutcome::Unknown`]. The configuration
/// then shows whether it was done.
///
/// # Errors
/// [`Error::Unreachable`] if no server that leads was reached in time: nothing was changed.
/// [`Error::Settings`] if no address is given.
#[cfg(feature = "tcp")]
pub async fn manage<A>(
    servers: impl IntoAddresses<A>,
    action: ManageAction,
    timeout: Duration,
) -> Result<ManageOutcome, Error> {
    manage_over(crate::credentials::default_transport()?, servers, action, timeout).await
}

/// Sends a request to the leader as `manage` does, over TLS or another transport.
///
/// # Errors
/// [`Error::Unreachable`] if no server that leads was reached in time: nothing was changed.
/// [`Error::Settings`] if no address is given.
pub async fn manage_over<A>(
    transport: Arc<dyn Transport>,
    servers: impl IntoAddresses<A>,
    action: ManageAction,
    timeout: Duration,
) -> Result<ManageOutcome, Error> {
    let servers = servers.into_addresses();
    Ok(atomix_client::manage(transport, &servers, action, timeout).await?)
}
