//! What a server knows about the other end of a connection: its certificate, access token and host.

use std::sync::Arc;

use atomix_protocol::access::AccessToken;
use atomix_protocol::{Address, ClusterId, ServerId};

/// The prefix of every server name. Client names can't contain a slash, so they never have this prefix.
pub(crate) const SERVER: &str = "server/";
/// The server name in a certificate whose holder issued it with the CA's key. Such a holder could issue a
/// certificate for any other name too, so this name matches every server (A3).
const ANY_SERVER: &str = "*";

/// Identifies the other end of a connection.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    pub(crate) transport_identity: TransportIdentity,
    /// The cluster ID in the certificate, if the certificate identifies its cluster by ID. The transport
    /// itself checks any other form of cluster name.
    pub(crate) cluster: Option<ClusterId>,
    /// The host, prefixed with `@`. Client names never start with `@`, so the two can't be confused.
    pub(crate) host: Arc<str>,
    /// The authenticated name as the transport reported it. A relay forwards this name and `remote` to the
    /// destination.
    pub(crate) peer: Option<Arc<str>>,
    pub(crate) remote: Arc<str>,
    /// The access token that the other end presented, if any, and the name of the client that owns the token.
    /// The name is `None` unless the cluster currently recognizes the token.
    pub(crate) token: Option<(AccessToken, Option<Arc<str>>)>,
}

/// The identity that the transport verified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum TransportIdentity {
    /// The transport doesn't authenticate connections.
    #[default]
    Plain,
    /// A name in a custom transport's own format, which doesn't distinguish servers from clients.
    Foreign(String),
    /// The transport authenticates connections, but this one has no usable certificate.
    Missing,
    /// A client certificate with this name.
    Client(String),
    /// A server certificate. Each name is `server/` followed by an address or a server ID. Invariant: the
    /// list isn't empty.
    Server(Vec<String>),
}

impl Origin {
    /// Parses the authenticated name and the remote address that a transport reports for a connection.
    ///
    /// The name is `atomix://CLUSTER/client/NAME`, `atomix://CLUSTER/anonymous`, or a space-separated list of
    /// one or more `atomix://CLUSTER/server/NAME`. A name that doesn't start with `atomix://` is used as is,
    /// and can belong to either a client or a server.
    #[must_use]
    pub fn new(peer: Option<&str>, remote: &str) -> Self {
        let host = format!("@{}", remote.rsplit_once(':').map_or(remote, |(host, _)| host)).into();
        let uris = peer.into_iter().flat_map(|peer| peer.split(' '));
        let (clusters, names): (Vec<&str>, Vec<&str>) =
            uris.filter_map(|uri| uri.strip_prefix("atomix://")?.split_once('/')).unzip();
        let transport_identity = match (peer, &names[..]) {
            (None, _) => TransportIdentity::Plain,
            (Some(peer), _) if !peer.starts_with("atomix://") => TransportIdentity::Foreign(peer.into()),
            (_, [name]) if let Some(client) = name.strip_prefix("client/") => {
                TransportIdentity::Client(client.into())
            }
            (_, [_, ..]) if names.iter().all(|name| name.starts_with(SERVER)) => {
                TransportIdentity::Server(names.into_iter().map(String::from).collect())
            }
            _ => TransportIdentity::Missing,
        };
        let id = clusters.first().filter(|cluster| cluster.len() == 32);
        let cluster = id.and_then(|id| u128::from_str_radix(id, 16).ok()).map(ClusterId);
        Origin {
            transport_identity,
            cluster,
            host,
            peer: peer.map(Arc::from),
            remote: remote.into(),
            token: None,
        }
    }

    /// Returns the name to which ACL rules and limits apply. An access token takes precedence over a client
    /// certificate.
    pub(crate) fn name(&self) -> Option<&str> {
        match (&self.transport_identity, &self.token) {
            (TransportIdentity::Server(names), _) => names.first().map(String::as_str),
            (_, Some((_, name))) => name.as_deref(),
            (TransportIdentity::Client(name) | TransportIdentity::Foreign(name), None) => Some(name),
            (TransportIdentity::Plain | TransportIdentity::Missing, None) => None,
        }
    }

    /// Returns whether the transport distinguishes servers from clients.
    pub(crate) fn has_role(&self) -> bool {
        !matches!(self.transport_identity, TransportIdentity::Plain | TransportIdentity::Foreign(_))
    }

    /// Returns the addresses and server IDs that a server certificate names. Any other identity has none.
    pub(crate) fn server_names(&self) -> impl Iterator<Item = &str> {
        let names = match &self.transport_identity {
            TransportIdentity::Server(names) => &names[..],
            _ => &[],
        };
        names.iter().filter_map(|name| name.strip_prefix(SERVER))
    }

    /// Returns whether this is a server certificate that is valid for every server.
    pub(crate) fn is_any_server(&self) -> bool {
        self.server_names().any(|name| name == ANY_SERVER)
    }

    /// Returns whether the other end's certificate is valid for the server with this ID and address (A3).
    /// Pass `None` for an ID or address that isn't known yet, to accept any ID or any address.
    pub(crate) fn fits(&self, server: Option<ServerId>, address: Option<&Address>) -> bool {
        if !self.has_role() {
            // The transport verified nothing that could contradict the claim.
            return true;
        }
        self.is_any_server()
            || self.server_names().any(|name| match name.parse() {
                Ok(id) => server.is_none_or(|server| server == ServerId(id)),
                Err(_) => address.is_none_or(|address| address.as_str().eq_ignore_ascii_case(name)),
            })
    }
}
