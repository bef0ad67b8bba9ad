//! Chooses the cryptography provider for rustls.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, LazyLock};

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::version::TLS13;
use rustls::{ClientConfig, NamedGroup};

use crate::files::TlsError;

static BUILT_IN: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    let mut provider = aws_lc_rs::default_provider();
    // Prefer X25519 over P-384, so that a peer without post-quantum key exchange can use the X25519 part of
    // the hybrid key share. With P-384, the key exchange would dominate the cost of that peer's handshake.
    provider
        .kx_groups
        .sort_by_key(|group| !matches!(group.name(), NamedGroup::X25519MLKEM768 | NamedGroup::X25519));
    Arc::new(provider)
});

/// A cryptography provider that is compared by pointer identity.
///
/// Asserting unwind safety is sound because the provider is immutable, so a panic can't leave it partly
/// modified.
pub(crate) struct Provider(AssertUnwindSafe<Arc<CryptoProvider>>);

impl Provider {
    pub(crate) fn new(provider: Arc<CryptoProvider>) -> Self {
        Provider(AssertUnwindSafe(provider))
    }

    /// Returns the process's default provider if the application installed one, and the built-in provider
    /// otherwise. This crate never installs a default.
    pub(crate) fn of_process() -> Self {
        Provider::new(CryptoProvider::get_default().unwrap_or_else(|| &BUILT_IN).clone())
    }

    /// Returns the provider after checking that it supports TLS 1.3.
    pub(crate) fn checked(&self) -> Result<Arc<CryptoProvider>, TlsError> {
        let provider = Arc::clone(&self.0);
        match ClientConfig::builder_with_provider(provider.clone()).with_protocol_versions(&[&TLS13]) {
            Ok(_) => Ok(provider),
            Err(error) => Err(TlsError::Invalid(format!(
                "the crypto provider doesn't support TLS 1.3: {error}. Choose another one with \
                 `TlsFiles::provider`"
            ))),
        }
    }
}

impl Clone for Provider {
    fn clone(&self) -> Self {
        Provider::new(Arc::clone(&self.0))
    }
}

impl PartialEq for Provider {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Provider {}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CryptoProvider")
    }
}
