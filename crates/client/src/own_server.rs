//! Lets a replica's clients get the cluster ID and member addresses from the replica's embedded server.
//!
//! The clients can't rely on the list of addresses that the server was started with, because that list may
//! include servers of another cluster.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use atomix_protocol::status::Status;
use atomix_protocol::{Address, MemberKind};
use atomix_transport::Transport;
use tokio::time::{Instant, sleep, timeout};

use crate::server_list::ClusterCheck;
use crate::{ClientError, ClientOptions};

/// How often to check whether the embedded server belongs to a cluster yet.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait before asking the bootstrap servers for their cluster ID again.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// What a replica's clients know about the embedded server that they belong to.
#[derive(Clone)]
pub struct OwnServer {
    /// Returns the server's current status. This is a function because a watch channel would block while the
    /// application borrows a status from it.
    pub read_status: Arc<dyn Fn() -> Status + Send + Sync>,
    /// The fixed list of servers that form the initial cluster. The list is empty if the embedded server
    /// joins an existing cluster or starts from seeds.
    pub bootstrap: Arc<[Address]>,
    /// Whether the application has been asked to stop.
    pub is_stopping: Arc<AtomicBool>,
}

// Released versions of `ClientOptions` are `UnwindSafe` and `RefUnwindSafe`, so its fields must be too. A
// panic can't leave this type inconsistent, because reading the status has no side effects.
impl UnwindSafe for OwnServer {}
impl RefUnwindSafe for OwnServer {}

impl fmt::Debug for OwnServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OwnServer").finish_non_exhaustive()
    }
}

impl ClientOptions {
    /// Returns a copy of these settings with an up-to-date cluster ID and member list. Both come from the
    /// client's embedded server.
    ///
    /// If the client doesn't belong to an embedded server, the copy is unchanged.
    #[doc(hidden)]
    #[must_use]
    pub fn with_present_members(&self) -> Self {
        let mut options = self.clone();
        if let Some(OwnServer { read_status, .. }) = &self.own_server {
            options.cluster = read_status().cluster.or(self.cluster);
            options.servers = self.own_members(&[]);
        }
        options
    }

    /// Returns the embedded server's own addresses, followed by those of the voters and standbys that it
    /// knows. Returns an empty list if the client doesn't belong to an embedded server.
    ///
    /// A server without a leader may have an outdated configuration, so in that case the `last_known`
    /// addresses are appended (U5).
    pub(crate) fn own_members(&self, last_known: &[Address]) -> Vec<Address> {
        let Some(OwnServer { read_status, .. }) = &self.own_server else { return Vec::new() };
        let status = read_status();
        // A server whose address changed may be running on a copy of another server's data directory. Its
        // configuration would then still list the members of the original cluster (I7), so don't use those
        // addresses until the server has a leader.
        let own = status.members.iter().find(|member| Some(member.id) == status.server);
        let may_be_clone =
            status.leader.is_none() && own.is_some_and(|own| own.peer_address != status.address);
        let members =
            status.members.iter().filter(|member| member.kind != MemberKind::Reserve && !may_be_clone);
        let last_known = last_known.iter().filter(|_| status.leader.is_none());
        let mut addresses = self.servers.clone();
        for address in members.map(|member| &member.client_address).chain(last_known) {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        addresses
    }

    /// Waits until the embedded server belongs to a cluster, and makes that the expected cluster. Does
    /// nothing if the client doesn't belong to an embedded server.
    pub(crate) async fn expect_own_cluster(
        &mut self,
        transport: &Arc<dyn Transport>,
    ) -> Result<(), ClientError> {
        let Some(OwnServer { read_status, bootstrap, .. }) = &self.own_server else { return Ok(()) };
        let begun = Instant::now();
        loop {
            self.cluster = read_status().cluster;
            if self.cluster.is_some() {
                return Ok(());
            }
            let time_left = self.connect_timeout.saturating_sub(begun.elapsed());
            if time_left.is_zero() {
                let reason = format!("this replica doesn't belong to a cluster: {}", read_status().notice);
                return Err(ClientError::Unreachable { tried: self.servers.clone(), reason });
            }
            // If the embedded server is one of the bootstrap servers and lost its data directory, it never
            // rejoins automatically. Instead of waiting for it, use the cluster that a majority of the
            // bootstrap servers report.
            let stays_outside = !bootstrap.is_empty() && read_status().role == "joiner";
            if stays_outside {
                let majority = timeout(time_left, ClusterCheck::ask(transport, bootstrap).majority()).await;
                if let Ok(Some((cluster, servers))) = majority {
                    self.cluster = Some(cluster);
                    self.servers.extend(servers);
                    return Ok(());
                }
            }
            sleep(if stays_outside { RETRY_INTERVAL } else { POLL_INTERVAL }).await;
        }
    }
}
