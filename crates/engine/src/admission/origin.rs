//! What a server knows about the other end of a link: its certificate, its token and its host.

use std::sync::Arc;

use atomix_protocol::access::AccessToken;
use atomix_protocol::{Address, ClusterId, ServerId};

/// Begins each name of a server. No name of a client has a slash.
pub(crate) const SERVER: &str = "server/";

/// The other end of a link.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    pub(crate) transport_identity: TransportIdentity,
    /// The cluster of the certificate, if the certificate names it by its id. The transport compares other
    /// names.
    pub(crate) cluster: Option<ClusterId>,
    /// `@` and the host. No name of a client begins with `@`.
    pub(crate) host: Arc<str>,
    /// The authenticated name and the address, as the transport has reported them. A relay passes them on.
    pub(crate) peer: Option<Arc<str>>,
    pub(crate) remote: Arc<str>,
    /// The token, and the name of its client while the cluster knows the token.
    pub(crate) token: Option<(AccessToken, Option<Arc<str>>)>,
}

/// What the transport has verified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum TransportIdentity {
    /// The transport authenticates no connection.
    #[default]
    Plain,
    /// A name in the notation of a program's own transport. It has no role.
    Foreign(String),
    /// The transport authenticates connections, and this one has no usable certificate.
    Missing,
    /// The certificate of a client with this name.
    Client(String),
    /// The certificate of a server, with `server/` and an address or a server id in each name. Invariant: not
    /// empty.
    Server(Vec<String>),
}

impl Origin {
    /// Reads what a transport reports of a connection: the authenticated name, and the address.
    ///
    /// The name is `atomix://CLUSTER/client/NAME`, `atomix://CLUSTER/anonymous`, or one or more
    /// `atomix://CLUSTER/server/NAME` with blanks between them. A text that begins otherwise is the name of a
    /// client or a server.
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

    /// Returns the name under which rules and limits know the other end. A token takes the place of a
    /// client's certificate.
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

    /// Returns the addresses and server ids in the certificate of a server. Other certificates have none.
    pub(crate) fn server_names(&self) -> impl Iterator<Item = &str> {
        let names = match &self.transport_identity {
            TransportIdentity::Server(names) => &names[..],
            _ => &[],
        };
        names.iter().filter_map(|name| name.strip_prefix(SERVER))
    }

    /// Returns whether the other end may be the server with this id and this address. What is not known yet
    /// fits (A3).
    pub(crate) fn fits(&self, server: Option<ServerId>, address: Option<&Address>) -> bool {
        if !self.has_role() {
            // The transport has verified nothing that could contradict the claim.
            return true;
        }
        self.server_names().any(|name| match name.parse() {
            Ok(id) => server.is_none_or(|server| server == ServerId(id)),
            Err(_) => address.is_none_or(|address| address.as_str().eq_ignore_ascii_case(name)),
        })
    }
}
