//! Parses the server addresses that the application configured, and checks that they belong to one cluster.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::text::brief;
use atomix_protocol::{Address, ClusterId, limits};
use atomix_transport::Transport;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout};

use crate::rpc::RpcConnection;
use crate::{ClientError, DifferentClusters};

/// The base time to wait for the remaining servers to report their cluster ID after the session opens.
const MIN_WAIT: Duration = Duration::from_millis(50);
/// The maximum extra wait on a slow network. The client extends `MIN_WAIT` by the time that connecting has
/// taken so far, but by no more than this.
const MAX_EXTRA_WAIT: Duration = Duration::from_millis(200);

/// Parses server addresses using the transport's address format. See [`Transport::addresses`] for details.
///
/// # Errors
/// Returns [`ClientError::Settings`] if the transport can't parse an address.
pub fn read_addresses(transport: &dyn Transport, written: &[Address]) -> Result<Vec<Address>, ClientError> {
    let written: Vec<String> = written.iter().map(ToString::to_string).collect();
    let addresses = transport.addresses(&written).map_err(|error| ClientError::Settings(brief(error)))?;
    Ok(addresses.into_iter().map(Address).collect())
}

/// Asks all configured servers for their cluster ID while the session is being opened.
///
/// Listing servers from different clusters is a configuration error, because the client could connect to a
/// different cluster each time it starts.
pub(crate) struct ClusterCheck {
    begun: Instant,
    requests: JoinSet<Option<(Address, ClusterId)>>,
    found: Vec<(Address, ClusterId)>,
}

impl ClusterCheck {
    pub(crate) fn ask(transport: &Arc<dyn Transport>, servers: &[Address]) -> Self {
        let mut requests = JoinSet::new();
        // With only one address, there is nothing to compare, so don't send any requests.
        let servers = if servers.len() > 1 { servers } else { &[] };
        for server in servers.iter().take(limits::MEMBERS).cloned() {
            let transport = transport.clone();
            requests.spawn(async move {
                let (_, hello) = RpcConnection::open(&*transport, &server).await.ok()?;
                Some((server, hello.cluster?))
            });
        }
        ClusterCheck { begun: Instant::now(), requests, found: Vec::new() }
    }

    /// Returns an error once two servers report different clusters. Never completes if all servers agree.
    pub(crate) async fn wait_for_mismatch(&mut self) -> ClientError {
        while self.check().is_ok() {
            match self.requests.join_next().await {
                Some(answer) => self.note(answer),
                None => pending().await,
            }
        }
        // Wait briefly for the remaining servers, so that the error lists as many as possible.
        match self.settle().await {
            Ok(()) => pending().await,
            Err(error) => error,
        }
    }

    /// Waits for the remaining servers, and then checks that all responses agree. The wait is short because
    /// some servers may be down.
    pub(crate) async fn settle(&mut self) -> Result<(), ClientError> {
        let grace = MIN_WAIT + self.begun.elapsed().min(MAX_EXTRA_WAIT);
        let all = async {
            while let Some(answer) = self.requests.join_next().await {
                self.note(answer);
            }
        };
        let _ = timeout(grace, all).await;
        self.check()
    }

    /// Waits until a majority of the servers report the same cluster, and returns its ID and those servers.
    /// Returns `None` if there is no such majority.
    pub(crate) async fn majority(mut self) -> Option<(ClusterId, Vec<Address>)> {
        let asked = self.requests.len();
        while let Some(answer) = self.requests.join_next().await {
            self.note(answer);
            let Some((_, cluster)) = self.found.last() else { continue };
            let agreeing = self.found.iter().filter(|(_, other)| other == cluster);
            let servers: Vec<Address> = agreeing.map(|(server, _)| server.clone()).collect();
            if servers.len() * 2 > asked {
                return Some((*cluster, servers));
            }
        }
        None
    }

    fn note(&mut self, answer: Result<Option<(Address, ClusterId)>, JoinError>) {
        // Ignore servers that didn't respond or don't belong to a cluster yet.
        if let Ok(Some(found)) = answer {
            self.found.push(found);
        }
    }

    fn check(&self) -> Result<(), ClientError> {
        match DifferentClusters::among(self.found.iter().cloned()) {
            Some(different) => Err(different.into()),
            None => Ok(()),
        }
    }
}
