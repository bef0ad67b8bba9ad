//! The time until which the whole chain of the own certificate is valid.

use std::sync::Arc;
use std::time::SystemTime;

use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;

use crate::certificate::not_after;

/// Returns the earliest end among a certificate, its intermediates and its trusted CA. `chain` begins with
/// the certificate, and `own_end` is its end.
///
/// Certificates that the chain does not need don't count, such as the previous CA during a replacement. Of
/// several ways to a CA, the one that lasts longest counts. Names can't tell the way, because a new CA may
/// have the name of the old one. So each end is tried, with only the certificates that last until then.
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
    // A chain that lasts until one end also lasts until each earlier one.
    let lasting = ends.partition_point(lasts_until);
    ends.get(lasting.saturating_sub(1)).copied().unwrap_or(own_end)
}
