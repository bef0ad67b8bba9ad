//! Certificates and tokens, from flags and from the environment.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use atomix::tls::TlsFiles;
use atomix::{AccessToken, Credentials, Transport};

use crate::args::Identity;
use crate::args::sources::{from_environment, read_text};
use crate::exit::{Result, bail, failure};
use crate::server::config::variables::{self, Reader};

impl Identity {
    /// Returns a transport that shows the certificate and the token of this client.
    pub(crate) fn transport(&self) -> Result<Arc<dyn Transport>> {
        if self.reads_environment {
            variables::warn(Reader::Client);
        }
        let file = self.path(self.token_file.as_ref(), "token-file");
        transport(self.tls()?, if self.reads_environment { token(file.as_deref())? } else { None })
    }

    pub(crate) fn tls(&self) -> Result<Option<TlsFiles>> {
        let flags = [(&self.tls_ca, "tls-ca"), (&self.tls_cert, "tls-cert"), (&self.tls_key, "tls-key")];
        match flags.map(|(flag, name)| self.path(flag.as_ref(), name)) {
            [None, None, None] => Ok(None),
            [Some(ca), None, None] => Ok(Some(TlsFiles::new(ca))),
            [Some(ca), Some(certificate), Some(key)] => {
                Ok(Some(TlsFiles::new(ca).identity(certificate, key)))
            }
            [None, ..] => bail!(Usage, "TLS needs the certificate of the CA: give --tls-ca or ATOMIX_TLS_CA"),
            [_, None, _] => {
                bail!(Usage, "the TLS key needs its certificate: give --tls-cert or ATOMIX_TLS_CERT")
            }
            [.., None] => bail!(Usage, "the TLS certificate needs its key: give --tls-key or ATOMIX_TLS_KEY"),
        }
    }

    fn path(&self, flag: Option<&PathBuf>, name: &str) -> Option<PathBuf> {
        flag.cloned().or_else(|| from_environment(name).filter(|_| self.reads_environment).map(Into::into))
    }
}

/// Returns TCP, with TLS and a token if they are given.
pub(crate) fn transport(tls: Option<TlsFiles>, token: Option<AccessToken>) -> Result<Arc<dyn Transport>> {
    let credentials = tls.into_iter().fold(Credentials::new(), Credentials::tls);
    let credentials = token.into_iter().fold(credentials, Credentials::token);
    credentials.transport().map_err(|error| failure!(Usage, "{error}"))
}

/// Reads the token in a file. Without a file, returns the token in `ATOMIX_TOKEN`.
pub(crate) fn token(file: Option<&Path>) -> Result<Option<AccessToken>> {
    let (place, text) = match (file, from_environment("token")) {
        (Some(file), _) => {
            // A user may have given the secret instead of a path.
            let is_path = file.exists() || file.to_string_lossy().contains(['/', '.']);
            let place =
                if is_path { format!("the token file {}", file.display()) } else { "the token file".into() };
            let text = read_text(file).map_err(|problem| failure!(Usage, "{place}: {problem}"))?;
            (place, text)
        }
        (None, Some(text)) => ("ATOMIX_TOKEN".into(), text.to_string_lossy().into_owned()),
        (None, None) => return Ok(None),
    };
    let token = AccessToken::new(&text);
    let problem = match token.expose() {
        "" => "is empty",
        secret if secret.len() > AccessToken::LONGEST || secret.contains('\n') => {
            "contains more than a token"
        }
        _ => return Ok(Some(token)),
    };
    bail!(Usage, "{place} {problem}: put the standard output of `atomix permit token add` into it")
}
