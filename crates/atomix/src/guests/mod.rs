//! Clients for the callers of a gateway. Each has the rights of its caller, and never those of the gateway.
//!
//! A program that serves other programs, for example over HTTP, must not answer them through its own client.
//! A [`Reception`] makes a client for each [`Guest`] instead. The cluster then checks its rules itself.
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
use self::local_acceptor::{AuthenticatedTransport, LocalAcceptor};
#[doc(hidden)]
pub use self::pool::{OnDemand, Pool, PoolError};
use crate::credentials::Renewal;
use crate::doctor::Doctor;
use crate::overview::Introduction;
use crate::{AccessToken, Address, Atomix, AtomixBuilder, Error, IntoAddresses};

/// The credentials that a caller has presented to the gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Guest {
    /// No credentials. With TLS, the cluster refuses such a client.
    Anonymous,
    /// A token. The cluster checks it.
    Token(AccessToken),
    /// A certificate of the cluster, by its name, such as `atomix://prod/client/billing`. **The gateway must
    /// have verified it** in its own TLS handshake, because the cluster can't.
    Certificate(String),
}

impl Guest {
    /// Returns a key that only guests with the same token or certificate share. The key contains the token,
    /// so don't log it.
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

/// The routes to the cluster that a client offers to guests, beside its own transport.
#[derive(Clone, Default)]
pub(crate) struct GuestRoutes {
    #[cfg(feature = "tls")]
    tls: Option<crate::tls::TlsTransport>,
    /// The server in this process, with its address. Only a member may vouch for a certificate.
    pub(crate) local_acceptor: Option<(Address, LocalAcceptor)>,
    /// The cluster's name, which guests expect as the gateway does.
    name: Option<ExpectedName>,
}

impl GuestRoutes {
    #[cfg_attr(not(feature = "tls"), expect(unused_variables, reason = "only TLS adds a way"))]
    pub(crate) fn of(renewal: &Renewal, name: Option<ExpectedName>) -> Self {
        GuestRoutes {
            #[cfg(feature = "tls")]
            tls: renewal.tls.clone(),
            local_acceptor: None,
            name,
        }
    }

    /// Adds the check of the cluster's name to a client's transport.
    pub(crate) fn guard(&self, transport: Arc<dyn Transport>) -> Arc<dyn Transport> {
        match &self.name {
            Some(name) => name.guard(transport),
            None => transport,
        }
    }

    /// Returns the transport for a server. With TLS, its listener also takes the connections of a door.
    #[cfg(unix)]
    pub(crate) fn with_acceptor(
        &self,
        transport: Arc<dyn Transport>,
    ) -> (Arc<dyn Transport>, Option<LocalAcceptor>) {
        #[cfg(feature = "tls")]
        if self.tls.is_some() {
            let (transport, acceptor) = local_acceptor::with_acceptor(transport);
            return (transport, Some(acceptor));
        }
        (transport, None)
    }
}

/// Makes clients for guests. A reception takes the addresses, the CA and the transport from a client of the
/// gateway, but never that client's certificate or token.
#[derive(Clone)]
pub struct Reception {
    /// Settings that all guests begin with.
    options: ClientOptions,
    /// A transport that proves no name.
    bare: Arc<dyn Transport>,
    routes: GuestRoutes,
}

impl Reception {
    /// Takes the settings from a builder, so the gateway needs no session and no rights of its own.
    ///
    /// # Errors
    /// [`Error::Settings`] if a certificate or a key can't be used.
    pub fn new<A>(builder: AtomixBuilder, servers: impl IntoAddresses<A>) -> Result<Self, Error> {
        Ok(Self::from(&builder.lazy(servers.into_addresses())?))
    }

    /// Returns the addresses to which guests connect.
    #[must_use]
    pub fn servers(&self) -> Vec<Address> {
        self.options.servers.clone()
    }

    /// Returns the maximum size of a guest's command, which is that of the gateway's own client.
    #[doc(hidden)]
    #[must_use]
    pub fn command_bytes(&self) -> usize {
        self.options.command_bytes
    }

    /// Returns the gateway's own TLS, if it was given as files. A gateway checks its callers' certificates
    /// with it.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn tls(&self) -> Option<&crate::tls::TlsTransport> {
        self.routes.tls.as_ref()
    }

    /// Returns a transport whose connections have the rights of `guest`.
    ///
    /// The connections of a certificate enter the server in this process, which relays them to the leader.
    ///
    /// # Errors
    /// [`Error::Settings`] for a certificate, unless this reception is that of a [`Replica`](crate::Replica)
    /// with TLS.
    pub fn transport(&self, guest: &Guest) -> Result<Arc<dyn Transport>, Error> {
        match (guest, &self.routes.local_acceptor) {
            (Guest::Anonymous, _) => Ok(self.routes.guard(self.bare.clone())),
            (Guest::Token(token), _) => Ok(with_token(self.routes.guard(self.bare.clone()), token.clone())),
            (Guest::Certificate(name), Some((server, acceptor))) => {
                let vouched = AuthenticatedTransport {
                    name: name.clone(),
                    server: server.clone(),
                    acceptor: acceptor.clone(),
                };
                Ok(Arc::new(vouched))
            }
            (Guest::Certificate(_), None) => Err(Error::Settings(
                "only a server of the cluster can pass a certificate on: use a token here".into(),
            )),
        }
    }

    /// Returns a builder for a client of `guest`. Connect it to [`Reception::servers`].
    ///
    /// The client does not report the gateway's host and process id. Pass those of the guest to
    /// [`AtomixBuilder::on_behalf_of`].
    ///
    /// # Errors
    /// As [`Reception::transport`].
    pub fn builder(&self, guest: &Guest) -> Result<AtomixBuilder, Error> {
        Ok(AtomixBuilder::with_options(self.options.clone()).transport(self.transport(guest)?))
    }

    /// Returns a doctor with the rights of `guest`.
    ///
    /// ```
    /// # async fn example(reception: atomix::guests::Reception) -> Result<(), atomix::Error> {
    /// let report = reception.doctor(&atomix::guests::Guest::Anonymous)?.examine().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`Reception::transport`].
    pub fn doctor(&self, guest: &Guest) -> Result<Doctor, Error> {
        Ok(Doctor::like(&self.options, self.transport(guest)?))
    }
}

impl From<&Atomix> for Reception {
    fn from(atomix: &Atomix) -> Self {
        let (own, transport) = atomix.reach();
        // The own client id would let a guest's session replace the gateway's.
        let mut options = ClientOptions::new(own.servers.clone());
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
