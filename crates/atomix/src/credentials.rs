//! The credentials with which a client or server authenticates: a certificate, an access token, or both.

use std::sync::Arc;
#[cfg(feature = "tcp")]
use std::sync::LazyLock;

use atomix_client::{AccessToken, ExpectedName, TokenSlot};
use atomix_protocol::nameplate::parse_name;
use atomix_transport::Transport;
#[cfg(feature = "tls")]
use atomix_transport_tls::{TlsFiles, TlsTransport};

use crate::Error;

/// Builds a transport that authenticates with TLS certificates, an access token, or both.
///
/// Use this type with functions that take a transport, as in the example. You don't need it for a client or a
/// replica, because their builders have their own `tls` and `token` methods.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use atomix::{Credentials, AccessToken, cluster_status_over};
///
/// let token = AccessToken::new(&std::fs::read_to_string("operator.token")?);
/// let status = cluster_status_over(Credentials::new().token(token).transport()?, "127.0.0.1:8701").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Credentials {
    #[cfg(feature = "tls")]
    tls: Option<TlsFiles>,
    token: Option<AccessToken>,
    cluster_name: Option<String>,
    inner: Option<CustomTransport>,
}

/// References to a transport's TLS and access token layers. A running server uses them to replace its
/// credentials.
#[derive(Debug, Default)]
#[cfg_attr(not(all(unix, feature = "server")), allow(dead_code, reason = "only servers renew credentials"))]
pub(crate) struct Renewal {
    #[cfg(feature = "tls")]
    pub(crate) tls: Option<TlsTransport>,
    pub(crate) token: Option<TokenSlot>,
    /// Whether the application provided the transport below these layers.
    pub(crate) is_custom: bool,
}

/// A transport that the application provided in place of TCP.
#[derive(Clone)]
struct CustomTransport(Arc<dyn Transport>);

impl std::fmt::Debug for CustomTransport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Transport")
    }
}

impl Credentials {
    #[cfg_attr(not(all(unix, feature = "server")), allow(dead_code, reason = "only servers call this"))]
    pub(crate) fn has_custom_transport(&self) -> bool {
        self.inner.is_some()
    }

    /// Creates credentials that have no certificates and no access token.
    pub fn new() -> Self {
        Self::default()
    }

    /// Enables TLS with the given certificate files.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, files: TlsFiles) -> Self {
        self.tls = Some(files);
        self
    }

    /// Sets the access token to authenticate with.
    pub fn token(mut self, token: AccessToken) -> Self {
        self.token = Some(token);
        self
    }

    /// Makes the transport connect only to a cluster with the given name.
    ///
    /// See [`AtomixBuilder::cluster_name`](crate::AtomixBuilder::cluster_name) for details.
    ///
    /// ```
    /// let credentials = atomix::Credentials::new().cluster_name("shop-production");
    /// ```
    pub fn cluster_name(mut self, name: impl Into<String>) -> Self {
        self.cluster_name = Some(name.into());
        self
    }

    pub(crate) fn expected_name(&self) -> Result<Option<ExpectedName>, Error> {
        let name = self.cluster_name.as_deref().map(parse_name).transpose().map_err(Error::Settings)?;
        Ok(name.map(|name| ExpectedName { name, accepts_unnamed: false }))
    }

    /// Uses a custom transport instead of TCP for the underlying connections.
    pub fn over(mut self, transport: Arc<dyn Transport>) -> Self {
        self.inner = Some(CustomTransport(transport));
        self
    }

    /// Builds a transport that authenticates with these credentials.
    ///
    /// # Errors
    /// Returns [`Error::Settings`] if a certificate or key can't be used, or if the cluster name is invalid.
    pub fn transport(self) -> Result<Arc<dyn Transport>, Error> {
        Ok(self.renewable()?.0)
    }

    /// Builds the transport, and returns it along with the handles for replacing its credentials.
    pub(crate) fn renewable(self) -> Result<(Arc<dyn Transport>, Renewal), Error> {
        let mut renewal = Renewal { is_custom: self.inner.is_some(), ..Renewal::default() };
        let expected = self.expected_name()?;
        let inner = self.inner;
        // The TLS layer only sends small frames. Lower the frame limit, so that an unauthenticated peer can't
        // make us allocate a large frame during the handshake.
        #[cfg(all(feature = "tls", feature = "tcp"))]
        let inner = match inner {
            None if self.tls.is_some() => {
                let mut options = atomix_transport_tcp::TcpOptions::default();
                options.frame_bytes = 128 << 10;
                Some(CustomTransport(Arc::new(atomix_transport_tcp::TcpTransport::new(options))))
            }
            inner => inner,
        };
        let mut transport = inner.map_or_else(default_transport, |inner| Ok(inner.0))?;
        #[cfg(feature = "tls")]
        if let Some(files) = self.tls {
            let tls =
                TlsTransport::new(transport, files).map_err(|error| Error::Settings(error.to_string()))?;
            renewal.tls = Some(tls.clone());
            transport = Arc::new(tls);
        }
        // Check the cluster's name before sending the token, so that a different cluster never receives the
        // token.
        if let Some(expected) = expected {
            transport = expected.guard(transport);
        }
        if let Some(token) = self.token {
            let slot = TokenSlot::new(transport, token);
            renewal.token = Some(slot.clone());
            transport = Arc::new(slot);
        }
        Ok((transport, renewal))
    }
}

/// Generates a random access token, which you can register with
/// [`DistributedPermissions::add_token`](crate::DistributedPermissions::add_token).
///
/// # Errors
/// Fails if the operating system can't provide random numbers.
pub fn new_token() -> Result<AccessToken, Error> {
    Ok(atomix_client::new_token()?)
}

/// Returns the process-wide TCP transport. Clients and servers that use neither TLS nor a custom transport
/// share this transport and its cache of resolved host names.
#[cfg(feature = "tcp")]
pub(crate) fn default_transport() -> Result<Arc<dyn Transport>, Error> {
    static TCP: LazyLock<Arc<atomix_transport_tcp::TcpTransport>> = LazyLock::new(Arc::default);
    Ok(TCP.clone())
}

#[cfg(not(feature = "tcp"))]
pub(crate) fn default_transport() -> Result<Arc<dyn Transport>, Error> {
    Err(Error::Settings("no transport configured: provide one or enable the `tcp` feature".into()))
}
