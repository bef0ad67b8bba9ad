//! Connects and listens with TLS.

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use atomix_transport::{Connection, Listener, Transport, TransportError, report_busy};
use tokio::time::{sleep, timeout};

use crate::certificate::{Holder, host};
use crate::credentials::Store;
use crate::dials::ALL_DIALS;
use crate::failure::{Cause, Failure, FailureLog};
use crate::files::{TlsError, TlsFiles};
use crate::handshake::{HANDSHAKE_TIMEOUT, Handshake, expected_name};
use crate::listener::{BACKLOG_WAIT, TlsListener};
use crate::verifier::Endpoint;
use crate::workers::Workers;

/// A transport that encrypts and authenticates the connections of another transport with TLS 1.3.
///
/// Frames can be up to 4 MiB in size. The inner transport must support frames of 64 KiB.
///
/// Each new connection uses the current contents of the certificate files, so you can renew certificates
/// without a restart. If the new contents can't be used, the transport keeps using the previous ones. An
/// established connection remains open until shortly before the other end's certificate expires. All clones
/// of a transport share the same certificates.
///
/// ```
/// # #[cfg(feature = "issue")]
/// # tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(async {
/// use std::sync::Arc;
/// use atomix_transport::{MemoryNetwork, Transport};
/// use atomix_transport_tls::{Authority, TlsTransport, Validity};
///
/// let (network, month) = (Arc::new(MemoryNetwork::new()), Validity::days(30));
/// let ca = Authority::new("prod", Validity::days(3650))?;
/// let server = TlsTransport::new(network.clone(), ca.server(&["one:8701"], month)?.files())?;
/// let client = TlsTransport::new(network, ca.client("billing", month)?.files())?;
///
/// let mut listener = server.listen("one:8701").await?;
/// let near = client.connect("one:8701").await?;
/// assert_eq!(near.peer.as_deref(), Some("atomix://prod/server/one:8701"));
/// assert_eq!(listener.accept().await?.peer.as_deref(), Some("atomix://prod/client/billing"));
///
/// server.replace(ca.server(&["one:8701", "two:8701"], Validity::days(90))?.files())?;
/// assert_eq!(server.server_names(), ["one:8701", "two:8701"]);
/// assert!(server.expires_at() > client.expires_at());
/// assert_eq!(server.chain_expires_at(), server.expires_at());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Concurrent handshakes
/// The transports on one runtime share a limit of 64 concurrent outgoing handshakes per address, and
/// additional connection attempts wait. A slow handshake stops counting toward the limit once later
/// handshakes have overtaken it.
///
/// If an overloaded listener rejects a connection attempt, the transport retries twice, each time after a
/// random delay.
#[derive(Clone)]
pub struct TlsTransport {
    inner: Arc<dyn Transport>,
    pub(crate) endpoint: Endpoint,
    pub(crate) store: Arc<Store>,
    pub(crate) failures: Arc<FailureLog>,
    pub(crate) workers: Workers,
    /// Whether the transport connects without presenting its certificate.
    is_anonymous: bool,
}

impl TlsTransport {
    /// Creates a TLS transport that wraps `inner`, after reading and validating `files`.
    ///
    /// # Errors
    /// Returns an error if a file can't be read, if the key doesn't match the certificate, or if a peer that
    /// trusts the same CAs would reject the certificate.
    pub fn new(inner: Arc<dyn Transport>, files: TlsFiles) -> Result<Self, TlsError> {
        let store = Arc::new(Store::open(files)?);
        FailureLog::register();
        Ok(TlsTransport {
            inner,
            endpoint: Endpoint::Server,
            store,
            failures: Arc::default(),
            workers: Workers::default(),
            is_anonymous: false,
        })
    }

    /// Returns a transport that connects without presenting a certificate.
    ///
    /// The new transport trusts the same CAs as this one, even after they are renewed. Its connections have
    /// only the permissions of the access token that is presented on them.
    #[must_use]
    pub fn anonymous(&self) -> Self {
        TlsTransport { is_anonymous: true, ..self.clone() }
    }

    /// Switches to `files` for all new connections.
    ///
    /// You don't need to call this method if only the contents of the current files change, because those are
    /// reloaded automatically.
    ///
    /// # Errors
    /// Fails for the same reasons as [`new`](Self::new). Also fails if the new files would change the
    /// cluster, the role (client or server) or all of a server's addresses. The previous certificates then
    /// remain in use.
    pub fn replace(&self, files: TlsFiles) -> Result<(), TlsError> {
        self.store.replace(files)
    }

    /// Returns the time at which this transport's current certificate expires, or `None` if it has no
    /// certificate.
    ///
    /// This method doesn't read any files.
    #[must_use]
    pub fn expires_at(&self) -> Option<SystemTime> {
        self.store.current().holder().map(|holder| holder.expires_at)
    }

    /// Returns the earliest expiration time among this transport's certificate, its intermediate certificates
    /// and its trusted CA.
    ///
    /// Certificates that the chain doesn't need are ignored. This method doesn't read any files.
    #[must_use]
    pub fn chain_expires_at(&self) -> Option<SystemTime> {
        self.store.current().chain_expiry
    }

    /// Returns the `NAME` part of each `atomix://CLUSTER/server/NAME` URI in this transport's certificate.
    ///
    /// The list is empty for a client.
    #[must_use]
    pub fn server_names(&self) -> Vec<String> {
        self.store.current().holder().map(|holder| holder.server_names.clone()).unwrap_or_default()
    }

    /// Returns the name of the cluster in this transport's certificate.
    ///
    /// If the transport has no certificate, this method returns the name that was set with
    /// [`TlsFiles::cluster`], if any.
    #[must_use]
    pub fn cluster(&self) -> Option<String> {
        self.store.current().verifier.cluster.clone()
    }

    /// Makes one attempt to connect to `target` and complete a handshake. A server's certificate must be
    /// valid for `host`.
    pub(crate) async fn dial(&self, target: &str, host: &str) -> Result<Connection, DialError> {
        let TlsTransport { endpoint, is_anonymous, .. } = *self;
        let name = expected_name(endpoint, host)?;
        // Compute the first handshake message before connecting, because a busy listener drops connections
        // that don't send anything right away.
        let store = self.store.clone();
        let tls = self.workers.run(move || store.refresh().dial(endpoint, name, is_anonymous)).await?;
        let mut handshake = Handshake::new(self.inner.connect(target).await?, endpoint, self.workers.clone());
        let dialed = timeout(HANDSHAKE_TIMEOUT, handshake.dial(tls)).await;
        match dialed.unwrap_or_else(|_| Err(Cause::TIMEOUT.with(""))) {
            Ok(tls) => Ok(handshake.finish(tls, &self.store)),
            Err(failure) => {
                if failure.cause != Cause::NO_TLS {
                    handshake.refuse(&failure);
                }
                Err(failure.into())
            }
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(crate) enum DialError {
    Inner(#[from] TransportError),
    Handshake(#[from] Failure),
}

/// The average delay before each retry when a listener is overloaded. There are only two retries, because
/// another server may have capacity.
pub(crate) const BUSY_PAUSES: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(1)];

/// Randomizes a delay by up to 50% in either direction. A listener rejects many dials at the same time, and
/// they shouldn't all retry together.
fn with_jitter(pause: Duration) -> Duration {
    let per_mille = 500 + RandomState::new().hash_one(()) % 1_000;
    pause * per_mille as u32 / 1_000
}

/// Separates a resolved address from the original one, as in `10.0.0.1:8701 as node:8701`.
const NAMED: &str = " as ";

#[async_trait]
impl Transport for TlsTransport {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        let (target, named) = address.split_once(NAMED).unwrap_or((address, address));
        let dial = pin!(async {
            let mut pauses = BUSY_PAUSES.into_iter();
            loop {
                let failure = match self.dial(target, host(named)).await {
                    Ok(connection) => return Ok(connection),
                    Err(DialError::Inner(error)) => return Err(error),
                    Err(DialError::Handshake(failure)) => failure,
                };
                let Some(pause) = pauses.next().filter(|_| failure.cause == Cause::BUSY) else {
                    self.failures.record(address, &failure);
                    return Err(TransportError::Unreachable {
                        address: address.into(),
                        reason: failure.to_string(),
                    });
                };
                let pause = with_jitter(pause);
                report_busy(pause + BACKLOG_WAIT);
                sleep(pause).await;
            }
        });
        let is_server = !self.is_anonymous && self.store.current().holder().is_some_and(Holder::is_server);
        ALL_DIALS.queue(target, is_server).run(dial).await
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        let reason = match self.store.current().holder() {
            None => "listening with TLS requires a certificate and its key; call `TlsFiles::identity`, or \
                 `TlsFiles::ca_key` to let the server issue its own"
                .into(),
            Some(own) if self.endpoint == Endpoint::Server && !own.is_server() => {
                format!(
                    "the TLS certificate identifies a client, not a server ({}). Issue a server \
                     certificate with `atomix cert server`",
                    own.peer
                )
            }
            Some(_) => {
                return Ok(Box::new(TlsListener::start(self.inner.listen(address).await?, self.clone())));
            }
        };
        Err(TransportError::CannotListen { address: address.into(), reason })
    }

    /// Resolves `address`, and appends the original address to each result so that `connect` can still verify
    /// the certificate against the host name.
    async fn resolve(&self, address: &str) -> Result<Vec<String>, TransportError> {
        let named = |found: String| if found == address { found } else { format!("{found}{NAMED}{address}") };
        Ok(self.inner.resolve(address).await?.into_iter().map(named).collect())
    }

    async fn is_shared(&self, address: &str) -> bool {
        self.inner.is_shared(address).await
    }

    fn addresses(&self, written: &[String]) -> Result<Vec<String>, TransportError> {
        self.inner.addresses(written)
    }

    fn suits_any_runtime(&self) -> bool {
        self.inner.suits_any_runtime()
    }

    /// Returns a variant of this transport for the message bus. Both ends must present a certificate of the
    /// cluster, either a client's or a server's, and host names aren't checked.
    fn between_clients(&self) -> Option<Arc<dyn Transport>> {
        let inner = self.inner.between_clients().unwrap_or_else(|| self.inner.clone());
        Some(Arc::new(TlsTransport { inner, endpoint: Endpoint::Bus, ..self.clone() }))
    }
}

impl fmt::Debug for TlsTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsTransport").field("holder", &self.store.current().holder()).finish_non_exhaustive()
    }
}
