//! The client's error types.

use std::collections::BTreeMap;
use std::fmt;

use atomix_protocol::access::Denial;
use atomix_protocol::text::brief;
use atomix_protocol::{Address, ClusterId, Effect, HasEffect};
use thiserror::Error;

/// An error from opening a session or from sending a request to a server.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ClientError {
    /// A setting is invalid.
    #[error("{0}")]
    Settings(String),
    /// The client couldn't reach a suitable server in time.
    #[error("no server could handle the request (tried {}): {}", brief(list(tried)), brief(reason))]
    Unreachable {
        /// The addresses that the client tried.
        tried: Vec<Address>,
        /// The last problem that the client encountered.
        reason: String,
    },
    /// The configured servers belong to different clusters.
    #[error(transparent)]
    DifferentClusters(#[from] DifferentClusters),
    /// The session ended. Commands that were in progress may have taken effect.
    #[error("the session has ended")]
    SessionEnded,
    /// The cluster rejected this client, for example because it is missing a permission.
    #[error(transparent)]
    Denied(Denial),
    /// A leader received the request but didn't respond in time, so the request may have taken effect. The
    /// string describes the last problem that the client encountered.
    #[error("the leader didn't respond, so the request may or may not have taken effect: {}", brief(.0))]
    Unanswered(String),
    /// The client closed, but this many of the one-way messages that it sent on a bus weren't delivered, or
    /// their delivery couldn't be confirmed.
    #[error("the client closed, but lost {0} of its one-way messages")]
    MessagesLost(u64),
}

impl HasEffect for ClientError {
    fn effect(&self) -> Effect {
        match self {
            ClientError::Settings(_)
            | ClientError::Unreachable { .. }
            | ClientError::DifferentClusters(_) => Effect::NotDone,
            ClientError::SessionEnded | ClientError::Unanswered(_) => Effect::Unknown,
            ClientError::Denied(denial) => denial.effect(),
            ClientError::MessagesLost(_) => Effect::Done,
        }
    }
}

impl HasEffect for DifferentClusters {
    fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

/// Explains why the client couldn't reach the leader even though another server responded.
///
/// `redirect` holds the server that responded and the leader that it reported, if any. `last_error` is the
/// most recent connection error, which would hide the real cause if it were reported alone.
pub(crate) fn no_leader_reason(redirect: &(Address, Option<Address>), last_error: Option<&str>) -> String {
    let reason = match redirect {
        (server, None) => format!(
            "{server} responded, but it doesn't know of a leader; check that a majority of the voters are \
             running and can reach each other"
        ),
        (server, Some(leader)) => {
            format!("{server} responded, but the client couldn't use the leader that it reported ({leader})")
        }
    };
    match last_error {
        Some(error) => format!("{reason} (last error: {error})"),
        None => reason,
    }
}

fn list(addresses: &[Address]) -> String {
    addresses.iter().map(Address::as_str).collect::<Vec<_>>().join(", ")
}

/// An error indicating that the configured servers belong to more than one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub struct DifferentClusters(BTreeMap<ClusterId, Vec<Address>>);

impl DifferentClusters {
    /// Checks whether the given servers belong to the same cluster. Returns `None` if they do, and the error
    /// otherwise.
    pub fn among(servers: impl IntoIterator<Item = (Address, ClusterId)>) -> Option<Self> {
        let mut clusters: BTreeMap<ClusterId, Vec<Address>> = BTreeMap::new();
        for (server, cluster) in servers {
            clusters.entry(cluster).or_default().push(server);
        }
        (clusters.len() > 1).then_some(DifferentClusters(clusters))
    }

    /// Returns the servers' addresses, grouped by cluster.
    #[must_use]
    pub fn clusters(&self) -> &BTreeMap<ClusterId, Vec<Address>> {
        &self.0
    }
}

impl fmt::Display for DifferentClusters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clusters =
            self.0.iter().map(|(cluster, servers)| format!("cluster {cluster}: {}", list(servers)));
        let clusters = clusters.collect::<Vec<_>>().join("; ");
        write!(
            f,
            "the listed servers belong to different clusters ({clusters}); list servers from only one \
             cluster"
        )
    }
}
