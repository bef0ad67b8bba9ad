//! Manages the certificates of an HTTPS server that runs alongside the cluster's own port.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::UnixTime;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, ServerConnection};
use tracing::{info, warn};

use crate::certificate::{Holder, SCHEME, not_after};
use crate::credentials::pair;
use crate::files::{Pem, Source, TlsError};
use crate::foreign::{self, ClientCa};
use crate::provider::Provider;
use crate::transport::TlsTransport;
use crate::verifier::{Endpoint, Verifier};

/// The validity period reported for the default client, which has no certificate that could expire.
const CENTURY: Duration = Duration::from_hours(100 * 365 * 24);

/// The certificates and TLS settings for an HTTPS server that runs alongside the cluster's own port.
///
/// The server uses standard TLS 1.3 and 1.2, without the additions that the cluster's port uses. A caller can
/// present a certificate of the cluster, which goes through the same checks as it would on the cluster's
/// port.
///
/// Each handshake uses the current contents of the certificate files. All clones of this value share the same
/// certificates.
///
/// ```
/// # #[cfg(feature = "issue")] {
/// use std::sync::Arc;
/// use atomix_transport::MemoryNetwork;
/// use atomix_transport_tls::{Authority, Https, TlsTransport, Validity};
///
/// let ca = Authority::new("prod", Validity::days(3650))?;
/// let files = ca.server(&["one:8701"], Validity::days(30))?.files();
/// let https = Https::new(&TlsTransport::new(Arc::new(MemoryNetwork::new()), files)?)?;
/// assert_eq!(https.server_config()?.alpn_protocols[0], b"http/1.1");
/// # }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Https {
    cluster: Option<TlsTransport>,
    provider: Arc<CryptoProvider>,
    separate: Option<Arc<Mutex<OwnCertificate>>>,
    client_ca: Option<Arc<ClientCa>>,
    /// The client name that is assigned to callers without a certificate.
    default_client: Option<Arc<str>>,
}

impl Https {
    /// Creates an HTTPS configuration that presents the same server certificate as `cluster`.
    ///
    /// # Errors
    /// Returns an error if `cluster` doesn't have a server certificate.
    pub fn new(cluster: &TlsTransport) -> Result<Self, TlsError> {
        if cluster.server_names().is_empty() {
            let remedy = "provide one with `Https::with_certificate`";
            return Err(TlsError::Invalid(format!("HTTPS needs a server certificate: {remedy}")));
        }
        let provider = cluster.store.current().verifier.provider.clone();
        Ok(Https {
            cluster: Some(cluster.clone()),
            provider,
            separate: None,
            client_ca: None,
            default_client: None,
        })
    }

    /// Creates an HTTPS configuration that presents a separate certificate, such as one from a public CA.
    ///
    /// Put any intermediate certificates after the server's certificate in the same file. If `cluster` is
    /// `None`, callers can't authenticate with client certificates.
    ///
    /// # Errors
    /// Returns an error if a file can't be read, or if the key doesn't match the certificate.
    pub fn with_certificate(
        cluster: Option<&TlsTransport>,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Result<Self, TlsError> {
        let provider = match cluster {
            Some(cluster) => cluster.store.current().verifier.provider.clone(),
            None => Provider::of_process().checked()?,
        };
        let separate = OwnCertificate::open([certificate.into(), key.into()], &provider)?;
        let separate = Some(Arc::new(Mutex::new(separate)));
        Ok(Https { cluster: cluster.cloned(), provider, separate, client_ca: None, default_client: None })
    }

    /// Additionally accepts client certificates from the CAs in `file`, even though they have no `atomix://`
    /// URI.
    ///
    /// The common name of such a certificate becomes the client's name. Any character that isn't allowed in a
    /// client name is replaced with `_`.
    ///
    /// # Errors
    /// Returns an error if the file can't be used, or if this configuration doesn't belong to a cluster that
    /// uses TLS.
    pub fn client_ca(mut self, file: impl Into<PathBuf>) -> Result<Self, TlsError> {
        self.check_cluster()?;
        self.client_ca = Some(Arc::new(ClientCa::open(file.into(), self.provider.clone())?));
        Ok(self)
    }

    /// Treats every caller that presents no certificate as the client `name`, with all of that client's
    /// permissions.
    ///
    /// # Errors
    /// Returns an error if `name` isn't a valid client name, or if this configuration doesn't belong to a
    /// cluster that uses TLS.
    pub fn default_client(mut self, name: &str) -> Result<Self, TlsError> {
        self.check_cluster()?;
        foreign::check_client_name(name).map_err(TlsError::Invalid)?;
        self.default_client = Some(name.into());
        Ok(self)
    }

    fn check_cluster(&self) -> Result<(), TlsError> {
        let problem =
            "identifying callers by their certificates requires TLS within the cluster; enable TLS first";
        self.uri_of("").map(drop).ok_or_else(|| TlsError::Invalid(problem.into()))
    }

    /// Returns the URI that identifies `client` in this cluster, or `None` if the cluster doesn't use TLS.
    fn uri_of(&self, client: &str) -> Option<String> {
        let credentials = self.cluster.as_ref()?.store.current();
        Some(format!("{SCHEME}{}/client/{client}", credentials.verifier.cluster.as_ref()?))
    }

    /// Switches to different certificate and key files from those that you passed to
    /// [`with_certificate`](Self::with_certificate).
    ///
    /// You don't need to call this method if only the contents of the files change, because those are
    /// reloaded automatically.
    ///
    /// # Errors
    /// Returns an error if a file can't be read, if the key doesn't match the certificate, or if this
    /// configuration was created with [`new`](Self::new). The previous certificate then remains in use.
    pub fn replace_certificate(
        &self,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Result<(), TlsError> {
        let Some(separate) = &self.separate else {
            let problem =
                "HTTPS is using the cluster's certificate. Switching to a separate one requires a restart";
            return Err(TlsError::Invalid(problem.into()));
        };
        let new = OwnCertificate::open([certificate.into(), key.into()], &self.provider)?;
        *separate.lock() = new;
        Ok(())
    }

    /// Reloads the files that only this HTTPS server uses, and returns their state. Returns `None` if the
    /// server uses no files other than the cluster's.
    ///
    /// This method reads the files, so it blocks.
    #[doc(hidden)]
    #[must_use]
    pub fn check_files(&self) -> Option<HttpsFiles> {
        let mut files = HttpsFiles { expires_at: None, is_rejected: false };
        if let Some(separate) = &self.separate {
            let mut separate = separate.lock();
            separate.refresh(&self.provider);
            files = HttpsFiles { expires_at: separate.expires_at, is_rejected: separate.warned.is_some() };
        }
        if let Some(ca) = &self.client_ca {
            ca.refresh();
            files.is_rejected |= ca.is_rejected();
        }
        (self.separate.is_some() || self.client_ca.is_some()).then_some(files)
    }

    /// Returns the rustls configuration to use for one handshake.
    ///
    /// This method reads the certificate files, so it blocks.
    ///
    /// # Errors
    /// Returns an error if the cryptography provider doesn't support TLS 1.3.
    pub fn server_config(&self) -> Result<Arc<ServerConfig>, rustls::Error> {
        let cluster = self.cluster.as_ref().map(|cluster| cluster.store.refresh());
        let key = match (&self.separate, cluster.as_ref().and_then(|cluster| cluster.own.as_ref())) {
            (Some(separate), _) => separate.lock().refresh(&self.provider),
            (None, Some((_, key))) => key.clone(),
            (None, None) => {
                unreachable!("`new` requires a server certificate, and a reload can't change its role")
            }
        };
        let builder = ServerConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&TLS13, &TLS12])?;
        let builder = match cluster {
            Some(cluster) => {
                let verifier = Verifier { endpoint: Endpoint::Https, ..cluster.verifier.clone() };
                builder.with_client_cert_verifier(match &self.client_ca {
                    Some(ca) => {
                        ca.refresh();
                        Arc::new(ca.combined_with(verifier))
                    }
                    None => Arc::new(verifier),
                })
            }
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(key);
        // Disable session resumption, because it would skip the verification of the caller's certificate.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config.alpn_protocols = vec![Endpoint::Https.protocol().into(), b"http/1.0".into()];
        Ok(Arc::new(config))
    }

    /// Returns the caller's authenticated name, in the form that the cluster uses, and the time at which the
    /// caller's certificate expires.
    ///
    /// `connection` must have completed a handshake that used [`server_config`](Self::server_config). For a
    /// caller without a certificate, this method returns the [default client](Self::default_client), or
    /// `None` if there isn't one.
    #[must_use]
    pub fn caller(&self, connection: &ServerConnection) -> Option<(String, SystemTime)> {
        if connection.is_handshaking() {
            return None;
        }
        let Some((leaf, chain)) = connection.peer_certificates().and_then(<[_]>::split_first) else {
            return Some((self.uri_of(self.default_client.as_ref()?)?, SystemTime::now() + CENTURY));
        };
        if self.client_ca.is_none() {
            return Holder::of(leaf).ok().map(|holder| (holder.peer, holder.expires_at));
        }
        // The handshake doesn't record which CA the certificate was accepted under, so check it against the
        // cluster's CAs again.
        match self.cluster.as_ref()?.store.current().verifier.member(leaf, chain, UnixTime::now()) {
            Ok(holder) => Some((holder.peer, holder.expires_at)),
            Err(_) => self.uri_of(&foreign::client_name(leaf).ok()?).zip(not_after(leaf)),
        }
    }

    /// Logs and counts a rejected certificate from the caller at `address`, in the same way as the cluster's
    /// port does.
    ///
    /// Errors that aren't about an invalid certificate are ignored.
    pub fn note_failure(&self, address: &str, error: &rustls::Error) {
        if let (Some(cluster), rustls::Error::InvalidCertificate(_)) = (&self.cluster, error) {
            cluster.failures.record(address, &error.clone().into());
        }
    }
}

impl fmt::Debug for Https {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Https").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

/// The state of an HTTPS server's separate certificate and client CA.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HttpsFiles {
    /// When the separate certificate expires, or `None` if the server presents the cluster's certificate.
    pub expires_at: Option<SystemTime>,
    /// Whether the server can't use a changed file, and keeps the previous contents.
    pub is_rejected: bool,
}

/// A separate certificate and key for HTTPS, which are used instead of the cluster's.
struct OwnCertificate {
    paths: [PathBuf; 2],
    in_use: [Pem; 2],
    key: Arc<SingleCertAndKey>,
    expires_at: Option<SystemTime>,
    /// Why the files on disk can't be used, or `None` if they are in use.
    warned: Option<TlsError>,
}

impl OwnCertificate {
    fn open(paths: [PathBuf; 2], provider: &CryptoProvider) -> Result<Self, TlsError> {
        let in_use = read(&paths)?;
        let [certificate, key] = &in_use;
        let pair: CertifiedKey = pair(certificate.certificates()?, certificate, key, provider)?;
        let expires_at = pair.cert.first().and_then(|leaf| not_after(leaf));
        // Only warn about an expired certificate. An error would keep the whole server from starting, even
        // though consensus doesn't need this certificate.
        if expires_at.is_some_and(|end| end < SystemTime::now()) {
            warn!("the {} has expired, so callers will reject it: replace it", certificate.file);
        }
        Ok(OwnCertificate { paths, in_use, key: Arc::new(pair.into()), expires_at, warned: None })
    }

    /// Reloads the files if they changed, and returns the certificate to use.
    ///
    /// If the new files can't be used, the previous certificate is kept. This can happen briefly during a
    /// renewal, when only one of the two files has been replaced.
    fn refresh(&mut self, provider: &CryptoProvider) -> Arc<SingleCertAndKey> {
        if read(&self.paths).is_ok_and(|contents| contents == self.in_use) {
            self.warned = None;
        } else {
            match OwnCertificate::open(self.paths.clone(), provider) {
                Ok(new) => {
                    *self = new;
                    info!("new connections will use the updated HTTPS certificate");
                }
                Err(error) if self.warned.as_ref() == Some(&error) => {}
                Err(error) => {
                    warn!(%error, "can't load the updated HTTPS files; continuing to use the previous ones");
                    self.warned = Some(error);
                }
            }
        }
        self.key.clone()
    }
}

fn read([certificate, key]: &[PathBuf; 2]) -> Result<[Pem; 2], TlsError> {
    Ok([Source::File(certificate.clone()).read("certificate")?, Source::File(key.clone()).read("key")?])
}
