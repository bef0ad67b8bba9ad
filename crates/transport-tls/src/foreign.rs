//! Accepts HTTPS client certificates that weren't issued for Atomix and have no Atomix URI. The common name
//! of such a *foreign* certificate becomes the client's name.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};
use tracing::warn;

use crate::certificate::{check_name, common_name, uris};
use crate::failure::Cause;
use crate::files::{Pem, Source, TlsError};
use crate::verifier::{Verifier, forward_signatures};

/// The CAs that are trusted to issue foreign client certificates, loaded from a file.
pub(crate) struct ClientCa {
    path: PathBuf,
    provider: Arc<CryptoProvider>,
    state: Mutex<Loaded>,
}

struct Loaded {
    /// The contents from the last read, or `None` if it failed.
    last: Option<Pem>,
    /// Whether the last read failed or returned unusable contents.
    is_rejected: bool,
    /// The verifier for the last valid contents.
    webpki: Arc<dyn ClientCertVerifier>,
}

impl ClientCa {
    pub(crate) fn open(path: PathBuf, provider: Arc<CryptoProvider>) -> Result<Self, TlsError> {
        let pem = Source::File(path.clone()).read("CA of clients")?;
        let webpki = verifier_of(&pem, &provider)?;
        Ok(ClientCa {
            path,
            provider,
            state: Mutex::new(Loaded { last: Some(pem), is_rejected: false, webpki }),
        })
    }

    /// Reloads the file, and keeps the previous CAs if it can't be used. This method blocks.
    pub(crate) fn refresh(&self) {
        let read = Source::File(self.path.clone()).read("CA of clients");
        let Loaded { last, is_rejected, webpki } = &mut *self.state.lock();
        if read.as_ref().ok() == last.as_ref() {
            return;
        }
        let new = read.as_ref().map_err(Clone::clone).and_then(|pem| verifier_of(pem, &self.provider));
        *is_rejected = new.is_err();
        match new {
            Ok(new) => *webpki = new,
            Err(error) => {
                warn!(%error, "can't load the updated client CA; continuing to use the previous one")
            }
        }
        *last = read.ok();
    }

    pub(crate) fn is_rejected(&self) -> bool {
        self.state.lock().is_rejected
    }

    /// Returns a verifier that accepts both foreign certificates and the cluster's own.
    pub(crate) fn combined_with(&self, cluster: Verifier) -> EitherCa {
        let webpki = self.state.lock().webpki.clone();
        let hints = [cluster.webpki.root_hint_subjects(), webpki.root_hint_subjects()].concat();
        EitherCa { cluster, webpki, hints }
    }
}

fn verifier_of(pem: &Pem, provider: &Arc<CryptoProvider>) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let mut roots = RootCertStore::empty();
    for root in pem.certificates()? {
        roots
            .add(root)
            .map_err(|_| pem.error("one of the certificates in the file is corrupt. Copy the file again"))?;
    }
    let built = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build();
    built.map_err(|error| pem.error(error.to_string()))
}

/// Derives a client name from a foreign certificate's common name, replacing each disallowed character with
/// `_`.
pub(crate) fn client_name(leaf: &[u8]) -> Result<String, String> {
    // A certificate with an Atomix URI must pass the cluster's own checks. Never identify its holder by the
    // common name instead, because the certificate could belong to another cluster.
    if uris(leaf).is_none_or(|uris| !uris.is_empty()) {
        return Err("the certificate has an atomix URI, but doesn't belong to this cluster".into());
    }
    let name = common_name(leaf).ok_or("the certificate has neither an atomix URI nor a common name")?;
    let name = name.replace(|c: char| !c.is_ascii_alphanumeric() && !"-_.@".contains(c), "_");
    check_client_name(&name).map(|()| name)
}

pub(crate) fn check_client_name(name: &str) -> Result<(), String> {
    if name == "anonymous" {
        return Err("the client name `anonymous` is reserved: choose another one".into());
    }
    check_name("client", name)
}

#[derive(Debug)]
pub(crate) struct EitherCa {
    cluster: Verifier,
    webpki: Arc<dyn ClientCertVerifier>,
    hints: Vec<DistinguishedName>,
}

impl ClientCertVerifier for EitherCa {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let Err(of_cluster) = self.cluster.member(leaf, chain, now) else {
            return Ok(ClientCertVerified::assertion());
        };
        let verified = self.webpki.verify_client_cert(leaf, chain, now).map_err(|error| match error {
            Error::InvalidCertificate(CertificateError::UnknownIssuer) => of_cluster.into(),
            error => error,
        })?;
        client_name(leaf).map_err(|problem| Cause::BAD_IDENTITY.with(problem))?;
        Ok(verified)
    }

    forward_signatures!(verify_tls12_signature, verify_tls13_signature);
}
