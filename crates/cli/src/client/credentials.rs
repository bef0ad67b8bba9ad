//! Builds a client's transport from the certificates and the access token given in flags or environment
//! variables.

use std::path::PathBuf;
use std::sync::Arc;

use atomix::host::files::{SECRET_AS_PATH, looks_like_secret};
use atomix::tls::TlsFiles;
use atomix::{AccessToken, Credentials, Transport};
use atomix_service::internal::sources::{from_environment, token, variable};
use atomix_service::internal::variables::Reader;
use atomix_service::internal::{ca_beside, set};

use crate::args::Identity;
use crate::exit::{Result, bail, failure};
use crate::output::warnings::warn_of_variables;

impl Identity {
    /// Returns a transport that presents this client's certificate and access token.
    pub(crate) fn transport(&self) -> Result<Arc<dyn Transport>> {
        if self.reads_environment {
            warn_of_variables(Reader::Client);
        }
        let file = self.path(self.token_file.as_ref(), "token-file")?;
        self.transport_with(if self.reads_environment { token(file.as_deref())? } else { None })
    }

    /// Like [`Identity::transport`], but uses `token` instead of the configured access token.
    pub(crate) fn transport_with(&self, token: Option<AccessToken>) -> Result<Arc<dyn Transport>> {
        let credentials =
            self.expected_name().into_iter().fold(Credentials::new(), Credentials::cluster_name);
        let credentials = self.tls(token.is_some())?.into_iter().fold(credentials, Credentials::tls);
        let credentials = token.into_iter().fold(credentials, Credentials::token);
        credentials.transport().map_err(|error| failure!(Usage, "{error}"))
    }

    /// Returns the cluster name that this client expects the servers to have, exactly as the user entered it.
    pub(crate) fn expected_name(&self) -> Option<String> {
        let variable = from_environment("cluster-name").filter(|_| self.reads_environment);
        self.cluster_name.clone().or_else(|| Some(variable?.to_string_lossy().into_owned()))
    }

    /// Returns the TLS configuration, or `None` if this client doesn't use TLS.
    ///
    /// The CA's key is used only if there is no other credential, so that a client with a token or
    /// certificate always has that client's permissions, even in a server's environment.
    pub(crate) fn tls(&self, has_token: bool) -> Result<Option<TlsFiles>> {
        let ca_key = self.path(self.tls_ca_key.as_ref(), "tls-ca-key")?;
        let ca = self.path(self.tls_ca.as_ref(), "tls-ca")?.or_else(|| ca_key.as_deref().map(ca_beside));
        match [
            ca,
            self.path(self.tls_cert.as_ref(), "tls-cert")?,
            self.path(self.tls_key.as_ref(), "tls-key")?,
        ] {
            [None, None, None] => Ok(None),
            [Some(ca), None, None] => {
                Ok(Some(set(TlsFiles::new(ca), ca_key.filter(|_| !has_token), TlsFiles::ca_key)))
            }
            [Some(ca), Some(certificate), Some(key)] => {
                Ok(Some(TlsFiles::new(ca).identity(certificate, key)))
            }
            [None, ..] => bail!(Usage, "TLS requires a CA certificate: set --tls-ca or ATOMIX_TLS_CA"),
            [_, None, _] => {
                bail!(
                    Usage,
                    "a TLS key was specified without a certificate: set --tls-cert or ATOMIX_TLS_CERT"
                )
            }
            [.., None] => bail!(
                Usage,
                "a TLS certificate was specified without its key: set --tls-key or ATOMIX_TLS_KEY"
            ),
        }
    }

    fn path(&self, flag: Option<&PathBuf>, name: &str) -> Result<Option<PathBuf>> {
        let (source, path) = match (flag, from_environment(name).filter(|_| self.reads_environment)) {
            (Some(path), _) => (format!("--{name}"), path.clone()),
            (None, Some(path)) => (variable(name), path.into()),
            (None, None) => return Ok(None),
        };
        if looks_like_secret(&path) {
            bail!(Usage, "{source} {SECRET_AS_PATH}");
        }
        Ok(Some(path))
    }
}

/// Returns a plain TCP transport without credentials.
pub(crate) fn plain_transport() -> Result<Arc<dyn Transport>> {
    Credentials::new().transport().map_err(|error| failure!(Usage, "{error}"))
}
