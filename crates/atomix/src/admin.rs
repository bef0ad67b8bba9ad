//! Cluster administration: server status, limits, membership changes and leadership transfers.
//!
//! | Task | API |
//! |---|---|
//! | Get a server's [`Status`], like `atomix status` | [`cluster_status`], or [`cluster_status_over`] with TLS or an access token |
//! | Change the membership or transfer leadership, like `atomix member` | [`manage`], or [`manage_over`] with TLS or an access token |
//! | Set a quota or a per-client limit | [`Limit`], with [`ReplicaBuilder::limit`](crate::ReplicaBuilder::limit) |
//! | Reach every member through a single tunnel or load balancer | [`with_relays`] |
//!
//! The functions in this module don't need a session. [`ManageAction`] lists the changes that you can
//! request.

use std::collections::BTreeSet;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use atomix_transport::Transport;
use tokio::task::{JoinSet, spawn_blocking};

use crate::{Error, IntoAddresses};

pub use atomix_client::{Limit, StatusLink};
pub use atomix_protocol::change::{Change, ChangeRefused, NewMember, Plan, Tolerance, TransferRefused};
pub use atomix_protocol::client::{ManageAction, ManageOutcome};
pub use atomix_protocol::member::{Configuration, Member, MemberKind};
pub use atomix_protocol::status::{Counters, Status};
pub use atomix_protocol::{ClusterId, Incarnation, Index, ServerId, Term};

pub use crate::credentials::new_token;
pub use crate::error::DirectoryProblem;
pub use crate::relays::{newcomer_status_through, with_relays};
#[cfg(feature = "tcp")]
pub use crate::status::cluster_status;
pub use crate::status::{cluster_counters_over, cluster_status_over};
#[doc(hidden)]
pub use atomix_client::reported_cluster_name;

/// How long to wait for a host name to resolve.
const RESOLVING: Duration = Duration::from_secs(2);

/// Asks the leader to preview or make a membership change, or to transfer leadership.
///
/// This function connects over TCP. It looks for the leader at the given addresses and at any addresses that
/// those servers report. `timeout` limits both the search and the wait for the response.
///
/// If the response to a change is lost, the function doesn't retry and returns [`ManageOutcome::Unknown`].
/// You should then read the leader's [`Status`] to see whether the change was made.
///
/// # Errors
/// Returns [`Error::Unreachable`] if the leader couldn't be reached in time, in which case nothing was
/// changed. Returns [`Error::Settings`] if `servers` is empty.
#[cfg(feature = "tcp")]
pub async fn manage<A>(
    servers: impl IntoAddresses<A>,
    action: ManageAction,
    timeout: Duration,
) -> Result<ManageOutcome, Error> {
    manage_over(crate::credentials::default_transport()?, servers, action, timeout).await
}

/// Asks the leader to preview or make a membership change, or to transfer leadership, using the given
/// transport.
///
/// Use this function instead of `manage` if the cluster requires TLS, an access token or a custom transport.
/// You can create the transport with [`Credentials`](crate::Credentials).
///
/// # Errors
/// Returns [`Error::Unreachable`] if the leader couldn't be reached in time, in which case nothing was
/// changed. Returns [`Error::Settings`] if `servers` is empty.
pub async fn manage_over<A>(
    transport: Arc<dyn Transport>,
    servers: impl IntoAddresses<A>,
    action: ManageAction,
    timeout: Duration,
) -> Result<ManageOutcome, Error> {
    let servers = servers.into_addresses();
    Ok(atomix_client::manage(transport, &servers, action, timeout).await?)
}

/// Sends a membership or leadership request to the leader of `cluster`, ignoring servers of any other
/// cluster.
///
/// Use this function instead of [`manage_over`] if you got the addresses from a server. When you connect
/// through a tunnel, an address that a server reports may lead to a different cluster on your side of the
/// tunnel.
///
/// # Errors
/// Fails for the same reasons as [`manage_over`].
pub async fn manage_cluster_over<A>(
    transport: Arc<dyn Transport>,
    servers: impl IntoAddresses<A>,
    cluster: ClusterId,
    action: ManageAction,
    timeout: Duration,
) -> Result<ManageOutcome, Error> {
    let servers = servers.into_addresses();
    Ok(atomix_client::manage_cluster(transport, &servers, cluster, action, timeout).await?)
}

/// Finds the cluster members that have the given address.
///
/// This function doesn't contact any server, so it also finds members that are down.
///
/// If no member has exactly this address, the function resolves the host names and compares the resulting
/// socket addresses. For example, `localhost:8701` matches the member at `127.0.0.1:8701`. A host name that
/// resolves to several addresses can match several members.
///
/// Members that are leaving the cluster are returned only if no other member matches.
///
/// ```
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// # let cluster = atomix::Cluster::dev(1).await?;
/// # let address = cluster.addresses()[0].to_string();
/// let status = atomix::cluster_status(&*address).await?;
/// let found = atomix::admin::members_at(&status.members, &address).await;
/// assert_eq!(Some(found[0].id), status.server);
/// # Ok::<(), atomix::Error>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub async fn members_at<'a>(members: &'a [Member], address: &str) -> Vec<&'a Member> {
    let having = |names: &[String]| {
        let is_meant = |own: &str| names.iter().any(|name| name.eq_ignore_ascii_case(own));
        Vec::from_iter(members.iter().filter(|member| addresses_of(member).into_iter().any(is_meant)))
    };
    let mut found = having(&[address.into()]);
    if found.is_empty() {
        let names = members.iter().flat_map(addresses_of).map(String::from).collect();
        found = having(&aliases_among(names, address).await);
    }
    if found.iter().any(|member| member.kind != MemberKind::Leaving) {
        found.retain(|member| member.kind != MemberKind::Leaving);
    }
    found
}

fn addresses_of(member: &Member) -> [&str; 2] {
    [member.client_address.as_str(), member.peer_address.as_str()]
}

/// Returns the entries of `names` that resolve to at least one of the same socket addresses as `address`.
async fn aliases_among(names: BTreeSet<String>, address: &str) -> Vec<String> {
    let mut lookups = JoinSet::new();
    for name in names {
        lookups.spawn(async move { (resolve(name.clone()).await, name) });
    }
    let sockets = resolve(address.into()).await;
    let resolved = lookups.join_all().await.into_iter();
    resolved.filter(|(own, _)| !own.is_disjoint(&sockets)).map(|(_, name)| name).collect()
}

/// Resolves `address` to its socket addresses. Returns an empty set if the lookup fails or times out.
async fn resolve(address: String) -> BTreeSet<SocketAddr> {
    if let Ok(socket) = address.parse() {
        return BTreeSet::from([socket]);
    }
    match tokio::time::timeout(RESOLVING, spawn_blocking(move || address.to_socket_addrs())).await {
        Ok(Ok(Ok(sockets))) => sockets.collect(),
        _ => BTreeSet::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_address_finds_its_members_under_any_name() {
        let members = [
            (1, "127.0.0.1:1", "127.0.0.1:11", MemberKind::Leaving),
            (2, "127.0.0.1:1", "127.0.0.1:1", MemberKind::Voter),
            (3, "[::1]:3", "[::1]:3", MemberKind::Learner),
            (4, "127.1:4", "127.1:4", MemberKind::Voter),
            (5, "127.0.0.1:4", "127.0.0.1:4", MemberKind::Reserve),
        ];
        let members = members.map(|(id, client, peer, kind)| Member {
            id: ServerId(id),
            incarnation: Incarnation(id.into()),
            peer_address: peer.into(),
            client_address: client.into(),
            kind,
            priority: 0,
        });
        // The resolver reads the short forms of an IP address without a file of hosts.
        for (address, ids) in [
            ("127.0.0.1:1", &[2][..]),
            ("127.1:1", &[2]),
            ("127.0.0.1:11", &[1]),
            ("[0:0:0:0:0:0:0:1]:3", &[3]),
            ("127.1:4", &[4]),
            ("127.0.1:4", &[4, 5]),
            ("127.0.0.1:2", &[]),
            ("no port", &[]),
        ] {
            let found = members_at(&members, address).await;
            assert_eq!(Vec::from_iter(found.iter().map(|member| member.id.0)), ids, "{address}");
        }
    }
}
