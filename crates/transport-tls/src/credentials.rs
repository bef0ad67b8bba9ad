//! Validates this process's own certificate, and reloads the TLS files when they change.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use rustls::client::{Resumption, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::certificate::{Holder, check_name, host};
use crate::expiry;
use crate::failure::{Cause, Failure};
use crate::files::{Contents, Pem, TlsError, TlsFiles};
use crate::self_issued;
use crate::verifier::{Endpoint, Verifier};

const EXPIRY: &str = "atomix_tls_certificate_expiry_timestamp_seconds";

/// A validated set of TLS credentials: the trusted CAs and, optionally, this process's certificate and key.
pub(crate) struct Credentials {
    pub(crate) verifier: Verifier,
    pub(crate) own: Option<(Holder, Arc<SingleCertAndKey>)>,
    /// The earliest expiration time in the chain of this process's certificate, or `None` without a
    /// certificate.
    pub(crate) chain_expiry: Option<SystemTime>,
    /// When this process issued its own certificate, or `None` if it didn't.
    pub(crate) issued_at: Option<SystemTime>,
}

impl Credentials {
    pub(crate) fn check(contents: &Contents) -> Result<Self, TlsError> {
        let Contents { ca, identity, issuer, cluster, provider } = contents;
        if let Some(cluster) = cluster {
            check_name("cluster", cluster).map_err(TlsError::Invalid)?;
        }
        let provider = provider.checked()?;
        let mut roots = RootCertStore::empty();
        for root in ca.certificates()? {
            roots.add(root).map_err(|_| {
                ca.error("one of the certificates in the file is corrupt. Copy the file again")
            })?;
        }
        let roots = Arc::new(roots);
        let webpki = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build();
        let webpki = webpki.map_err(|error| ca.error(error.to_string()))?;
        let mut verifier =
            Verifier { provider, roots, webpki, cluster: cluster.clone(), endpoint: Endpoint::Server };
        let issued = issuer.as_ref().map(|(key, names)| self_issued::issue(ca, key, names)).transpose()?;
        let issued_at = issued.is_some().then(SystemTime::now);
        let own = identity
            .as_ref()
            .or(issued.as_ref())
            .map(|(certificate, key)| check_own(&verifier, ca, certificate, key))
            .transpose()?;
        let Some((holder, pair)) = own else {
            return Ok(Credentials { verifier, own: None, chain_expiry: None, issued_at });
        };
        verifier.cluster = Some(holder.cluster.clone());
        let end = expiry::of_chain(&pair.cert, holder.expires_at, &ca.certificates()?, &verifier.provider);
        Ok(Credentials {
            verifier,
            own: Some((holder, Arc::new(pair.into()))),
            chain_expiry: Some(end),
            issued_at,
        })
    }

    pub(crate) fn holder(&self) -> Option<&Holder> {
        self.own.as_ref().map(|(holder, _)| holder)
    }

    pub(crate) fn dial(
        &self,
        endpoint: Endpoint,
        host: ServerName<'static>,
        is_anonymous: bool,
    ) -> Result<rustls::Connection, Failure> {
        let builder = ClientConfig::builder_with_provider(self.verifier.provider.clone())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Verifier { endpoint, ..self.verifier.clone() }));
        let mut config = match self.own.as_ref().filter(|_| !is_anonymous) {
            Some((_, key)) => builder.with_client_cert_resolver(key.clone()),
            None => builder.with_no_client_auth(),
        };
        // Resumption would shorten a reconnect, but all servers would have to share and rotate a secret key.
        config.resumption = Resumption::disabled();
        config.enable_sni = false;
        config.alpn_protocols = vec![endpoint.protocol().into()];
        Ok(ClientConnection::new(Arc::new(config), host)?.into())
    }

    pub(crate) fn accept(&self, endpoint: Endpoint) -> Result<rustls::Connection, Failure> {
        let (_, key) =
            self.own.as_ref().expect("a listener always has a server certificate, even after a reload");
        let mut config = ServerConfig::builder_with_provider(self.verifier.provider.clone())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(Arc::new(Verifier { endpoint, ..self.verifier.clone() }))
            .with_cert_resolver(key.clone());
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config.alpn_protocols = vec![endpoint.protocol().into()];
        Ok(ServerConnection::new(Arc::new(config))?.into())
    }
}

/// Validates this process's certificate in the same way as the other end will, so that mistakes are reported
/// when the files are loaded.
fn check_own(
    verifier: &Verifier,
    ca: &Pem,
    certificate: &Pem,
    key: &Pem,
) -> Result<(Holder, CertifiedKey), TlsError> {
    let refused = |failure: Failure| {
        let failure = match failure.cause {
            Cause::UNKNOWN_ISSUER => failure.cause.with(format!("it is not signed by the {}", ca.file)),
            _ => failure,
        };
        certificate.error(failure.about("the certificate"))
    };
    let mut chain = certificate.certificates()?;
    let now = UnixTime::now();
    // Move the leaf to the front, because some tools write a chain with the CA first.
    let leaf = chain.iter().position(|der| Holder::of(der).is_ok()).unwrap_or(0);
    chain.swap(0, leaf);
    let holder = Holder::of(&chain[0]).map_err(|problem| refused(Cause::BAD_IDENTITY.with(problem)))?;
    verifier.member(&chain[0], &chain[1..], now).map_err(refused)?;
    if holder.is_server() {
        verifier.may_serve(&chain[0], &chain[1..], now).map_err(|error| refused(error.into()))?;
        let parsed = ParsedCertificate::try_from(&chain[0]).map_err(|error| refused(error.into()))?;
        let is_missing = |host: &&str| {
            ServerName::try_from(*host).is_ok_and(|name| verify_server_name(&parsed, &name).is_err())
        };
        if let Some(host) = holder.addresses().map(host).find(is_missing) {
            return Err(certificate.error(format!(
                "the certificate is for a server at {host}, but doesn't list that host as a DNS or IP \
                 name, so clients would reject it. Issue a certificate that lists the host"
            )));
        }
    }
    Ok((holder, pair(chain, certificate, key, &verifier.provider)?))
}

/// Combines a certificate chain with its private key, and checks that they match. `certificate` is the file
/// that the chain came from.
pub(crate) fn pair(
    chain: Vec<CertificateDer<'static>>,
    certificate: &Pem,
    key: &Pem,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    CertifiedKey::from_der(chain, key.key()?, provider).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            key.error(format!("the key does not match the {}. Use the key that the certificate was issued for", certificate.file))
        }
        _ => key.error("the key is corrupt or not supported. Use ECDSA P-256 or P-384, Ed25519, or RSA of 2048 to 4096 bits"),
    })
}

/// Holds the current credentials, and replaces them when their files change.
pub(crate) struct Store {
    /// Where the credentials came from. This lock is held while the files are read, so `current` has a
    /// separate lock and its readers never wait for the disk.
    origin: Mutex<Origin>,
    pub(crate) current: Mutex<Arc<Credentials>>,
    /// Publishes the [`Credentials::chain_expiry`] of `current` to listeners.
    pub(crate) chain_expiry: watch::Sender<SystemTime>,
    /// Tells listeners whether the last reload rejected the files.
    pub(crate) is_rejected: watch::Sender<bool>,
}

struct Origin {
    files: TlsFiles,
    in_use: Contents,
    /// The error from the last reload, which is remembered so that it isn't logged repeatedly.
    warned: Option<TlsError>,
}

impl Store {
    pub(crate) fn open(mut files: TlsFiles) -> Result<Self, TlsError> {
        let in_use = files.read()?;
        files.provider = Some(in_use.provider.clone());
        let current = Arc::new(Credentials::check(&in_use)?);
        let origin = Mutex::new(Origin { files, in_use, warned: None });
        let chain_expiry = watch::Sender::new(current.chain_expiry.unwrap_or(UNIX_EPOCH));
        let store = Store {
            origin,
            current: Mutex::new(current),
            chain_expiry,
            is_rejected: watch::Sender::new(false),
        };
        store.publish_expiry();
        Ok(store)
    }

    fn publish_expiry(&self) {
        if let Some(end) = self.current().chain_expiry {
            metrics::describe_gauge!(
                EXPIRY,
                "Earliest expiration time in this process's TLS certificate chain, in Unix seconds."
            );
            metrics::gauge!(EXPIRY).set(end.duration_since(UNIX_EPOCH).unwrap_or_default());
        }
    }

    pub(crate) fn current(&self) -> Arc<Credentials> {
        self.current.lock().clone()
    }

    /// Reloads the files and returns the credentials to use. This method blocks.
    ///
    /// Changes are detected by comparing contents, because modification times and sizes can miss a
    /// replacement. Rejected contents are validated again on every call, because a certificate may have
    /// become valid in the meantime.
    pub(crate) fn refresh(&self) -> Arc<Credentials> {
        let mut origin = self.origin.lock();
        let refused = origin.files.read().and_then(|contents| self.take(&mut origin, contents)).err();
        if let Some(error) = refused.as_ref().filter(|_| refused != origin.warned) {
            warn!(%error, "can't load the updated TLS files; continuing to use the previous ones");
        }
        self.is_rejected.send_replace(refused.is_some());
        origin.warned = refused;
        if self.current().issued_at.is_some_and(self_issued::is_due) {
            // Use the contents that last worked, so that a missing or broken file can't prevent the renewal.
            match Credentials::check(&origin.in_use) {
                Ok(renewed) => self.install(renewed),
                Err(error) => warn!(%error, "can't renew this process's TLS certificate"),
            }
        }
        self.publish_expiry();
        self.current()
    }

    pub(crate) fn replace(&self, mut files: TlsFiles) -> Result<(), TlsError> {
        let mut origin = self.origin.lock();
        files.provider.get_or_insert_with(|| origin.in_use.provider.clone());
        files.names.own.clone_from(&origin.files.names.own);
        files.names.shared.clone_from(&origin.files.names.shared);
        self.take(&mut origin, files.read()?)?;
        origin.files = files;
        self.is_rejected.send_replace(false);
        self.publish_expiry();
        Ok(())
    }

    /// Records the server's addresses. If this process issues its own certificate, issues one that covers
    /// them.
    pub(crate) fn set_addresses(&self, own: &[String], shared: &[String]) -> Result<(), TlsError> {
        let Origin { files, in_use, .. } = &mut *self.origin.lock();
        files.names.own = own.into();
        files.names.shared = shared.into();
        if let Some((_, names)) = &mut in_use.issuer {
            names.clone_from(&files.names);
            self.install(Credentials::check(in_use)?);
        }
        Ok(())
    }

    fn install(&self, new: Credentials) {
        let end = new.chain_expiry.unwrap_or(UNIX_EPOCH);
        *self.current.lock() = Arc::new(new);
        self.chain_expiry.send_replace(end);
    }

    /// Switches to `contents` if they are valid and keep this process's cluster, role and server identity.
    fn take(&self, origin: &mut Origin, contents: Contents) -> Result<(), TlsError> {
        if contents == origin.in_use {
            return Ok(());
        }
        let old = self.current();
        let new = Credentials::check(&contents)?;
        if let Some(old) = old.holder()
            && !new
                .holder()
                .is_some_and(|new| new.cluster == old.cluster && new.is_server() == old.is_server())
        {
            let problem = format!(
                "a new TLS certificate must have the same cluster and role as `{}`. Changing them \
                 requires a restart",
                old.peer
            );
            return Err(TlsError::Invalid(problem));
        }
        if let Some((old, new)) = old.holder().zip(new.holder())
            && old.is_another_server_than(new)
        {
            let old = old.server_names.join(", ");
            let new = new.server_names.join(", ");
            return Err(TlsError::Invalid(format!(
                "the new TLS certificate is for the server {new}, but this server is {old}. Changing the \
                 address requires a restart"
            )));
        }
        if let Some(cluster) =
            old.verifier.cluster.as_ref().filter(|_| old.verifier.cluster != new.verifier.cluster)
        {
            return Err(TlsError::Invalid(format!(
                "the new TLS files must also be for the cluster `{cluster}`"
            )));
        }
        self.install(new);
        origin.in_use = contents;
        info!("new connections will use the updated TLS certificates");
        Ok(())
    }
}
