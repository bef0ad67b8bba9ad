//! Support for gateways that access the cluster with their callers' permissions instead of their own.
//!
//! Suppose that your application exposes Atomix to other programs, for example over HTTP. You must not serve
//! their requests through your own client, because every caller would then have your permissions. Instead,
//! use a [`Reception`] to create a client for each caller, which this module calls a [`Guest`]. The cluster
//! then checks each caller's credentials and ACL rules itself.
//!
//! ```
//! # #[cfg(all(unix, feature = "tcp"))]
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), atomix::Error> {
//! # let cluster = atomix::Cluster::dev(1).await?;
//! # let atomix = cluster.client().await?;
//! use atomix::guests::{Guest, Reception};
//! use atomix::{AccessToken, Denial, Error};
//!
//! let reception = Reception::from(&atomix);
//! let stranger = Guest::Token(AccessToken::new("a guess"));
//! let connected = reception.builder(&stranger)?.connect(reception.servers()).await;
//! assert_eq!(connected.err(), Some(Error::Denied(Denial::UnknownToken)));
//! # Ok(())
//! # }
//! # #[cfg(not(all(unix, feature = "tcp")))]
//! # fn main() {}
//! ```

mod anonymous;
mod local_acceptor;
mod pool;

use std::fmt;
use std::sync::Arc;

use atomix_client::{ClientOptions, ExpectedName, with_token};
use atomix_transport::Transport;

use self::anonymous::AnonymousTransport;
use self::local_acceptor::{LocalAcceptor, LocalTransport};
#[doc(hidden)]
pub use self::pool::{OnDemand, Pool, PoolError};
use crate::credentials::Renewal;
use crate::doctor::Doctor;
use crate::overview::Introduction;
use crate::{AccessToken, Address, Atomix, AtomixBuilder, Error, IntoAddresses};

/// The credentials that a caller presented to the gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Guest {
    /// The caller has no credentials. A cluster that uses TLS rejects such a client.
    Anonymous,
    /// The caller presented an access token, which the cluster verifies.
    Token(AccessToken),
    /// The caller presented a certificate for this cluster with the given name, such as
    /// `atomix://prod/client/billing`.
    ///
    /// **Your gateway must verify the certificate** in its own TLS handshake, because the cluster can't.
    Certificate(String),
}

impl Guest {
    /// Returns a key that is equal only for guests with the same access token or certificate.
    ///
    /// You must not log the key, because it contains the token.
    #[doc(hidden)]
    #[must_use]
    pub fn identity(&self) -> String {
        match self {
            Guest::Token(token) => format!("token {}", token.expose()),
            Guest::Certificate(name) => format!("certificate {name}"),
            Guest::Anonymous => String::new(),
        }
    }
}

/// The additional state that a gateway's client needs to connect the gateway's callers (its *guests*) to the
/// cluster.
#[derive(Clone, Default)]
pub(crate) struct GuestRoutes {
    #[cfg(feature = "tls")]
    tls: Option<crate::tls::TlsTransport>,
    /// The embedded server's address, and the acceptor that opens in-memory connections to it.
    pub(crate) local_acceptor: Option<(Address, LocalAcceptor)>,
    /// Whether the application provided the transport. Connections only bypass such a transport if they must.
    is_custom: bool,
    /// The cluster name that the gateway expects the servers to have. The connections of its guests check for
    /// the same name.
    name: Option<ExpectedName>,
}

impl GuestRoutes {
    pub(crate) fn of(renewal: &Renewal, name: Option<ExpectedName>) -> Self {
        GuestRoutes {
            #[cfg(feature = "tls")]
            tls: renewal.tls.clone(),
            local_acceptor: None,
            is_custom: renewal.is_custom,
            name,
        }
    }

    /// Wraps a client's transport so that it checks the cluster's name, if a name is required.
    pub(crate) fn guard(&self, transport: Arc<dyn Transport>) -> Arc<dyn Transport> {
        match &self.name {
            Some(name) => name.guard(transport),
            None => transport,
        }
    }

    /// Prepares the transport that an embedded server listens on. Also returns the acceptor with which the
    /// gateway opens in-memory connections to that server for its guests, if it has a use for one.
    #[cfg(all(unix, feature = "server"))]
    pub(crate) fn with_acceptor(
        &self,
        transport: Arc<dyn Transport>,
    ) -> (Arc<dyn Transport>, Option<LocalAcceptor>) {
        if self.is_custom && self.anonymous_name().is_none() {
            return (transport, None);
        }
        let (transport, acceptor) = local_acceptor::with_acceptor(transport);
        (transport, Some(acceptor))
    }

    /// Returns the name that TLS gives to a client without a certificate, or `None` if there is no TLS.
    #[cfg_attr(not(feature = "tls"), expect(clippy::unused_self, reason = "only TLS has such a name"))]
    fn anonymous_name(&self) -> Option<String> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            return Some(format!("atomix://{}/anonymous", tls.cluster().unwrap_or_default()));
        }
        None
    }
}

/// Creates clients that act on behalf of a gateway's callers.
///
/// A reception takes the server addresses, the trusted CA and the transport from the gateway's own client. It
/// never uses that client's certificate or access token.
#[derive(Clone)]
pub struct Reception {
    /// The initial settings for every guest's client.
    options: ClientOptions,
    /// A transport that presents neither the gateway's certificate nor its token.
    bare: Arc<dyn Transport>,
    routes: GuestRoutes,
}

impl Reception {
    /// Creates a `Reception` from a client builder. This method doesn't connect to the cluster, so the
    /// gateway doesn't need its own session or permissions.
    ///
    /// # Errors
    /// Returns [`Error::Settings`] if a certificate or key can't be used.
    pub fn new<A>(builder: AtomixBuilder, servers: impl IntoAddresses<A>) -> Result<Self, Error> {
        Ok(Self::from(&builder.lazy(servers.into_addresses())?))
    }

    /// Returns the server addresses to pass to `connect` when you create a client for a guest.
    #[must_use]
    pub fn servers(&self) -> Vec<Address> {
        self.options.servers.clone()
    }

    /// Returns the cluster name that the gateway's own client requires of the servers, if any.
    #[doc(hidden)]
    #[must_use]
    pub fn cluster_name(&self) -> Option<&str> {
        self.routes.name.as_ref().map(|expected| expected.name.as_str())
    }

    /// Returns the maximum size of a guest's command, which is the same as for the gateway's own client.
    #[doc(hidden)]
    #[must_use]
    pub fn command_bytes(&self) -> usize {
        self.options.command_bytes
    }

    /// Returns the gateway's own TLS transport, or `None` if TLS wasn't configured from files.
    ///
    /// The gateway can use this transport's settings to verify its callers' certificates.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn tls(&self) -> Option<&crate::tls::TlsTransport> {
        self.routes.tls.as_ref()
    }

    /// Fails if a gateway at `address` would open a cluster without TLS to other machines.
    #[doc(hidden)]
    pub fn check_exposure(&self, address: std::net::SocketAddr) -> std::io::Result<()> {
        #[cfg(feature = "tls")]
        if self.tls().is_some() {
            return Ok(());
        }
        if address.ip().to_canonical().is_loopback() {
            return Ok(());
        }
        Err(std::io::Error::other(format!(
            "this gateway's cluster has no TLS, so any process that can reach {address} could read, \
             change and delete all data: set up TLS, listen on loopback, or call `.insecure()` on the builder"
        )))
    }

    /// Returns a transport whose connections have the permissions of `guest`.
    ///
    /// Connections to the embedded server in this process stay in memory, unless that server has a custom
    /// transport. If the guest presented a certificate, all its connections go to that server, which relays
    /// them to the leader.
    ///
    /// # Errors
    /// Returns [`Error::Settings`] if the guest presented a certificate and this reception wasn't created
    /// from the client of a [`Replica`](crate::Replica) that uses TLS.
    pub fn transport(&self, guest: &Guest) -> Result<Arc<dyn Transport>, Error> {
        let local = self.routes.local_acceptor.clone();
        let anonymous_name = self.routes.anonymous_name();
        let anonymous = || {
            self.routes.guard(match local.clone().filter(|_| !self.routes.is_custom) {
                Some(local) => {
                    Arc::new(LocalTransport::new(local, anonymous_name.clone(), Some(self.bare.clone())))
                }
                None => self.bare.clone(),
            })
        };
        match (guest, local.clone().filter(|_| anonymous_name.is_some())) {
            (Guest::Anonymous, _) => Ok(anonymous()),
            (Guest::Token(token), _) => Ok(with_token(anonymous(), token.clone())),
            // Only a cluster member can vouch for a guest's certificate.
            (Guest::Certificate(name), Some(local)) => {
                Ok(Arc::new(LocalTransport::new(local, Some(name.clone()), None)))
            }
            (Guest::Certificate(_), None) => Err(Error::Settings(
                "only the cluster's own servers can forward a caller's certificate; use an access token \
                 with this gateway"
                    .into(),
            )),
        }
    }

    /// Returns a builder for a client with the permissions of `guest`. Connect it to [`Reception::servers`].
    ///
    /// The client [ends with its session](AtomixBuilder::end_with_session), because a gateway reports the
    /// loss to its guest, and connects again for the guest's next request.
    ///
    /// The client doesn't report the gateway's host and process ID to the cluster. To report the guest's
    /// instead, call [`AtomixBuilder::on_behalf_of`].
    ///
    /// # Errors
    /// Fails for the same reasons as [`Reception::transport`].
    pub fn builder(&self, guest: &Guest) -> Result<AtomixBuilder, Error> {
        Ok(AtomixBuilder::with_options(self.options.clone()).transport(self.transport(guest)?))
    }

    /// Returns a doctor that examines the cluster with the permissions of `guest`.
    ///
    /// ```
    /// # async fn example(reception: atomix::guests::Reception) -> Result<(), atomix::Error> {
    /// let report = reception.doctor(&atomix::guests::Guest::Anonymous)?.examine().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails for the same reasons as [`Reception::transport`].
    pub fn doctor(&self, guest: &Guest) -> Result<Doctor, Error> {
        Ok(Doctor::like(&self.options, self.transport(guest)?))
    }
}

impl From<&Atomix> for Reception {
    fn from(atomix: &Atomix) -> Self {
        let (own, transport) = atomix.options_and_transport();
        // Start from fresh options instead of cloning the gateway's. If a guest inherited the gateway's
        // client ID, its session would replace the gateway's session.
        let mut options = ClientOptions::new(own.servers.clone());
        options.recover = false;
        options.cluster = own.cluster;
        options.own_server.clone_from(&own.own_server);
        options.host = own.host.clone();
        options.clock_drift = own.clock_drift;
        options.command_bytes = own.command_bytes;
        options.on_behalf_of = Some(Introduction::default());
        let routes = atomix.routes().clone();
        #[cfg(feature = "tls")]
        if let Some(tls) = &routes.tls {
            return Reception { options, bare: Arc::new(tls.anonymous()), routes };
        }
        Reception { options, bare: Arc::new(AnonymousTransport::of(transport)), routes }
    }
}

impl fmt::Debug for Reception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reception").field("servers", &self.options.servers).finish_non_exhaustive()
    }
}
