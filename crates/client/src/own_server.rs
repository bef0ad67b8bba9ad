//! The clients of a replica take their cluster and its members from the replica's server. The list with which that
//! server has started may also name servers of another cluster.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::status::Status;
use atomix_protocol::{Address, MemberKind};
use tokio::time::{Instant, sleep};

use crate::{ClientError, ClientOptions};

/// Pause between two looks at a server that has no cluster yet.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Reads the status of a replica's server. A channel of statuses would block while the program borrows one.
#[derive(Clone)]
pub struct OwnServer(pub Arc<dyn Fn() -> Status + Send + Sync>);

impl fmt::Debug for OwnServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OwnServer").finish_non_exhaustive()
    }
}

impl ClientOptions {
    /// Returns these settings with the cluster and the members that the own server knows now, if there is one.
    #[doc(hidden)]
    #[must_use]
    pub fn with_present_members(&self) -> Self {
        let mut options = self.clone();
        if let Some(OwnServer(read_status)) = &self.own_server {
            options.cluster = read_status().cluster.or(self.cluster);
            options.servers = self.own_members(&[]);
        }
        options
    }

    /// Returns the addresses of the own server, and then those of its members that have a copy. Empty without an own
    /// server. A server without a leader may be out of date, so the `last_known` addresses follow in that case.
    pub(crate) fn own_members(&self, last_known: &[Address]) -> Vec<Address> {
        let Some(OwnServer(read_status)) = &self.own_server else { return Vec::new() };
        let status = read_status();
        let members = status.members.iter().filter(|member| member.kind != MemberKind::Reserve);
        let last_known = last_known.iter().filter(|_| status.leader.is_none());
        let mut addresses = self.servers.clone();
        for address in members.map(|member| &member.client_address).chain(last_known) {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        addresses
    }

    /// Waits until the own server, if there is one, belongs to a cluster. From then on, that is the expected one.
    pub(crate) async fn expect_own_cluster(&mut self) -> Result<(), ClientError> {
        let Some(OwnServer(read_status)) = &self.own_server else { return Ok(()) };
        let begun = Instant::now();
        loop {
            self.cluster = read_status().cluster;
            if self.cluster.is_some() {
                return Ok(());
            }
            if begun.elapsed() >= self.connect_timeout {
                let reason = format!("this replica belongs to no cluster: {}", read_status().notice);
                return Err(ClientError::Unreachable { tried: self.servers.clone(), reason });
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
