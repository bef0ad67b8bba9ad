//! Determines when the chain of this process's certificate stops being valid.

use std::sync::Arc;
use std::time::SystemTime;

use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;

use crate::certificate::not_after;

/// Returns the earliest expiration time among a certificate, its intermediates and its trusted CA.
///
/// `chain` starts with the certificate itself, which expires at `own_end`. Certificates that the chain
/// doesn't need are ignored, such as the previous CA during a rotation. If there are several paths to a CA,
/// the one that is valid longest determines the result.
///
/// The path can't be found by name, because a new CA may have the same name as the old one. Instead, each
/// candidate time is tested by verifying the chain with only the certificates that are still valid then.
pub(crate) fn of_chain(
    chain: &[CertificateDer<'static>],
    own_end: SystemTime,
    cas: &[CertificateDer<'static>],
    provider: &Arc<CryptoProvider>,
) -> SystemTime {
    let Some((leaf, intermediates)) = chain.split_first() else { return own_end };
    let dated = |all: &[CertificateDer<'static>]| {
        Vec::from_iter(all.iter().map(|der| (not_after(der).unwrap_or(own_end).min(own_end), der.clone())))
    };
    let (intermediates, cas) = (dated(intermediates), dated(cas));
    let lasts_until = |end: &SystemTime| {
        let lasting = |all: &[(SystemTime, CertificateDer<'static>)]| {
            Vec::from_iter(all.iter().filter(|(own, _)| own >= end).map(|(_, der)| der.clone()))
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(lasting(&cas));
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build();
        verifier.is_ok_and(|verifier| {
            verifier.verify_client_cert(leaf, &lasting(&intermediates), UnixTime::now()).is_ok()
        })
    };
    let mut ends = Vec::from_iter(intermediates.iter().chain(&cas).map(|(end, _)| *end));
    ends.sort();
    ends.dedup();
    // A binary search works, because a chain that remains valid until a given time is also valid until any
    // earlier time.
    let lasting = ends.partition_point(lasts_until);
    ends.get(lasting.saturating_sub(1)).copied().unwrap_or(own_end)
}
