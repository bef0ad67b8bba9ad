//! Decides whether to accept the other end's certificate.
//!
//! This module checks the cluster and role in the certificate's Atomix URIs, and relies on rustls to check
//! chains, host names and signatures.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

use crate::certificate::Holder;
use crate::failure::{Cause, Failure};

/// The type of service at the listening end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    Server,
    Bus,
    Https,
}

impl Endpoint {
    /// Returns the ALPN protocol name. Distinct names keep a message bus from being mistaken for a server,
    /// even if the bus has a server certificate.
    pub(crate) fn protocol(self) -> &'static [u8] {
        match self {
            Endpoint::Server => b"atomix/1",
            Endpoint::Bus => b"atomix-bus/1",
            Endpoint::Https => b"http/1.1",
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Verifier {
    pub(crate) provider: Arc<CryptoProvider>,
    pub(crate) roots: Arc<RootCertStore>,
    pub(crate) webpki: Arc<dyn ClientCertVerifier>,
    pub(crate) cluster: Option<String>,
    pub(crate) endpoint: Endpoint,
}

impl Verifier {
    /// Verifies that a certificate belongs to a client or server of the cluster, and returns its holder.
    ///
    /// The certificate is verified for client authentication. That works for servers too, because they also
    /// open connections.
    pub(crate) fn member(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Holder, Failure> {
        self.webpki.verify_client_cert(leaf, chain, now)?;
        let holder = Holder::of(leaf).map_err(|problem| Cause::BAD_IDENTITY.with(problem))?;
        match &self.cluster {
            Some(cluster) if *cluster != holder.cluster => {
                Err(Cause::OTHER_CLUSTER.with(format!("`{}` instead of `{cluster}`", holder.cluster)))
            }
            _ => Ok(holder),
        }
    }

    /// Verifies that the certificate chain is valid for server authentication.
    pub(crate) fn may_serve(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&leaf.try_into()?, &self.roots, chain, now, algorithms)
    }
}

/// Implements the signature methods that rustls's client and server verifier traits have in common, by
/// forwarding them to `self.webpki`.
macro_rules! forward_signatures {
    ($($method:ident),*) => {
        $(fn $method(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.webpki.$method(message, certificate, signature)
        })*

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.webpki.supported_verify_schemes()
        }
    };
}

pub(crate) use forward_signatures;

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let holder = self.member(leaf, chain, now)?;
        if self.endpoint == Endpoint::Server {
            if !holder.is_server() {
                return Err(Cause::NOT_A_SERVER.with(holder.peer).into());
            }
            self.may_serve(leaf, chain, now)?;
            verify_server_name(&ParsedCertificate::try_from(leaf)?, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    forward_signatures!(verify_tls12_signature, verify_tls13_signature);
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.endpoint == Endpoint::Bus
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // Send the CA names to HTTPS callers. Without them, a browser asks its user to choose from all
        // installed certificates.
        if self.endpoint == Endpoint::Https { self.webpki.root_hint_subjects() } else { &[] }
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.member(leaf, chain, now)?;
        Ok(ClientCertVerified::assertion())
    }

    forward_signatures!(verify_tls12_signature, verify_tls13_signature);
}
