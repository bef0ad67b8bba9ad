//! New certificates and tokens for a running server.

use atomix_client::TokenSlot;

#[cfg(unix)]
use crate::{AccessToken, Error, Replica};

/// The parts of a transport whose credentials can be replaced.
#[derive(Debug, Default)]
#[cfg_attr(not(unix), allow(dead_code, reason = "only servers renew, and they run on Unix"))]
pub(crate) struct Renewal {
    #[cfg(feature = "tls")]
    pub(crate) tls: Option<atomix_transport_tls::TlsTransport>,
    pub(crate) token: Option<TokenSlot>,
}

#[cfg(unix)]
impl Replica {
    /// Uses other TLS files for new connections. Files that change in place need no call.
    ///
    /// # Errors
    /// [`Error::Settings`] if the server runs without TLS, if the files can't be used, or if they are those
    /// of another server. The previous certificates then stay in use.
    #[cfg(feature = "tls")]
    pub async fn replace_tls(&self, files: crate::tls::TlsFiles) -> Result<(), Error> {
        let Some(tls) = self.renewal.tls.clone() else {
            return Err(Error::Settings("this server runs without TLS: restart it with certificates".into()));
        };
        match tokio::task::spawn_blocking(move || tls.replace(files)).await {
            Ok(replaced) => replaced.map_err(|error| Error::Settings(error.to_string())),
            Err(error) => Err(Error::Stopped(error.to_string())),
        }
    }

    /// Shows another token on new connections.
    ///
    /// # Errors
    /// [`Error::Settings`] if the server was started without a token.
    pub fn replace_token(&self, token: AccessToken) -> Result<(), Error> {
        let Some(slot) = &self.renewal.token else {
            return Err(Error::Settings("this server runs without a token: restart it with one".into()));
        };
        slot.replace(token);
        Ok(())
    }
}
