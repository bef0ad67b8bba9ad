//! The status of servers, their limits, and changes of the members and of the leader.
//!
//! | to | use |
//! |---|---|
//! | read the [`Status`] of a server, as `atomix status` does | [`cluster_status`]; with TLS or a token, [`cluster_status_over`] |
//! | change the members or the leader, as `atomix member` does | [`manage`]; with TLS or a token, [`manage_over`] |
//! | set a quota, or limit each client | [`Limit`], with [`ReplicaBuilder::limit`](crate::ReplicaBuilder::limit) |
//! | reach all members through one tunnel or load balancer | [`with_relays`] |
//!
//! These requests need no session. [`ManageAction`] lists the possible changes.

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

/// Maximum wait for the resolver.
const RESOLVING: Duration = Duration::from_secs(2);

/// Asks the leader to plan or make a change of the members, or to hand leadership over.
///
/// The call looks for the leader over TCP, at the given addresses and at those that the servers name, and
/// waits for the answer for at most `timeout`.
///
/// If the answer is lost, the call does not retry, and returns [`ManageOutcome::Unknown`]. Read the leader's
/// [`Status`] to see whether the change was made.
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

/// Prefer this to `manage` when the cluster needs TLS, a token or a custom transport.
/// [`Credentials`](crate::Credentials) makes the transport.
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

/// Prefer this to [`manage_over`] for addresses that servers have reported, because behind a tunnel such an
/// address may lead to another cluster. Only a server of `cluster` gets the request.
///
/// # Errors
/// Those of [`manage_over`].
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

/// Returns the members that have this address. No server is asked, so the members may be down.
///
/// If no member has this very address, the call compares the socket addresses to which the names resolve.
/// So `localhost:8701` finds the member at `127.0.0.1:8701`, and a name with several addresses may find
/// several members. A member that is leaving counts only if no other one is found.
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

/// Returns the names that have a socket address in common with `address`.
async fn aliases_among(names: BTreeSet<String>, address: &str) -> Vec<String> {
    let mut lookups = JoinSet::new();
    for name in names {
        lookups.spawn(async move { (resolve(name.clone()).await, name) });
    }
    let sockets = resolve(address.into()).await;
    let resolved = lookups.join_all().await.into_iter();
    resolved.filter(|(own, _)| !own.is_disjoint(&sockets)).map(|(_, name)| name).collect()
}

/// Returns the socket addresses of an address. One whose name does not resolve in time has none.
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
