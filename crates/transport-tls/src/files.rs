//! Reads PEM data from files or memory.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;

use atomix_host::files::{self, Need};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::provider::Provider;
use crate::self_issued::Names;

/// The maximum number of bytes that are read from a file.
const FILE_BYTES: u64 = 4 << 20;

/// An error from loading or issuing certificates. The message identifies the file and the cause, and says how
/// to fix the problem.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file can't be read, or its contents can't be used.
    #[error("{file}: {reason}")]
    File {
        /// The purpose and path of the file.
        file: String,
        /// What is wrong with the file, and how to fix it.
        reason: String,
    },
    /// A name, a validity period or a replacement certificate isn't allowed.
    #[error("{0}")]
    Invalid(String),
}

/// The TLS configuration of a client or server: the CAs that it trusts and, optionally, its own certificate
/// and key.
///
/// All of these are in PEM format, and can come either from files or from memory.
///
/// ```
/// use atomix_transport_tls::TlsFiles;
///
/// let with_certificate = TlsFiles::new("ca.pem").identity("billing.pem", "billing.key");
/// let with_token = TlsFiles::new("ca.pem").cluster("prod");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct TlsFiles {
    ca: Source,
    identity: Option<(Source, Source)>,
    /// The key with which this process issues its own certificate. Invariant: `identity` is then `None`.
    ca_key: Option<Source>,
    /// The names in that certificate.
    pub(crate) names: Names,
    cluster: Option<String>,
    pub(crate) provider: Option<Provider>,
}

impl TlsFiles {
    /// Creates a configuration that trusts all CA certificates in the file at the path `ca`.
    pub fn new(ca: impl Into<PathBuf>) -> Self {
        Self::trusting(Source::File(ca.into()))
    }

    /// Creates a configuration that trusts all CA certificates in the PEM data `ca`.
    pub fn from_pem(ca: impl AsRef<[u8]>) -> Self {
        Self::trusting(Source::Memory(ca.as_ref().into()))
    }

    fn trusting(ca: Source) -> Self {
        TlsFiles { ca, identity: None, ca_key: None, names: Names::default(), cluster: None, provider: None }
    }

    /// Makes a server issue its own certificate with the CA's private key, which is in the file at the path
    /// `key`. This is an alternative to [`identity`](Self::identity), and lets all servers use the same
    /// files.
    ///
    /// The certificate exists only in memory, and is renewed automatically. It is valid for the server's
    /// advertised address, the address that the cluster has recorded for it, the hosts of its seeds and
    /// localhost. The CA must come from `atomix cert init` or [`Authority`](crate::Authority).
    ///
    /// **Anyone who has this key can act as any server or client**, so you should give it only to servers.
    ///
    /// ```
    /// let for_servers = atomix_transport_tls::TlsFiles::new("ca.pem").ca_key("ca.key");
    /// ```
    #[cfg(any(test, feature = "issue"))]
    #[cfg_attr(docsrs, doc(cfg(feature = "issue")))]
    pub fn ca_key(self, key: impl Into<PathBuf>) -> Self {
        TlsFiles { identity: None, ca_key: Some(Source::File(key.into())), ..self }
    }

    /// Does the same as [`ca_key`](Self::ca_key), but takes the key as PEM data in memory.
    #[cfg(any(test, feature = "issue"))]
    #[cfg_attr(docsrs, doc(cfg(feature = "issue")))]
    pub fn ca_key_pem(self, key: impl AsRef<[u8]>) -> Self {
        TlsFiles { identity: None, ca_key: Some(Source::Memory(key.as_ref().into())), ..self }
    }

    /// Adds a DNS name or IP address, such as that of a load balancer, to the certificate that a server
    /// issues with [`ca_key`](Self::ca_key). A port after the name is ignored.
    ///
    /// ```
    /// let files = atomix_transport_tls::TlsFiles::new("ca.pem").ca_key("ca.key").host("atomix.example.com");
    /// ```
    #[cfg(any(test, feature = "issue"))]
    #[cfg_attr(docsrs, doc(cfg(feature = "issue")))]
    pub fn host(mut self, name: impl Into<String>) -> Self {
        self.names.hosts.push(name.into());
        self
    }

    /// Sets the paths of the certificate and private key with which this client or server identifies itself.
    ///
    /// The two paths can refer to the same file. Put any intermediate certificates after your own certificate
    /// in its file.
    ///
    /// The key can be ECDSA P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits, in PKCS#8, PKCS#1 or SEC1
    /// format.
    pub fn identity(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.identity = Some((Source::File(certificate.into()), Source::File(key.into())));
        self.ca_key = None;
        self
    }

    /// Sets the certificate and private key with which this client or server identifies itself, from PEM data
    /// in memory.
    pub fn identity_pem(mut self, certificate: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Self {
        self.identity =
            Some((Source::Memory(certificate.as_ref().into()), Source::Memory(key.as_ref().into())));
        self.ca_key = None;
        self
    }

    /// Sets the name of the cluster that the other end must belong to.
    ///
    /// The default is the cluster that your own certificate names. If you set neither a cluster name nor a
    /// certificate, servers of any cluster are accepted as long as a trusted CA issued their certificates.
    pub fn cluster(mut self, name: impl Into<String>) -> Self {
        self.cluster = Some(name.into());
        self
    }

    /// Sets the cryptography provider.
    ///
    /// By default, the transport uses the process's default provider if one is installed when the transport
    /// is created, and aws-lc-rs otherwise. If you later replace the transport's files, it keeps its provider
    /// unless the new `TlsFiles` sets one.
    ///
    /// If your application also enables the `ring` feature of rustls, then rustls can't choose a provider for
    /// your other TLS connections. You must call `CryptoProvider::install_default` at the start of `main` in
    /// that case.
    ///
    /// ```
    /// use atomix_transport_tls::TlsFiles;
    /// use atomix_transport_tls::rustls::crypto::aws_lc_rs;
    ///
    /// let mut provider = aws_lc_rs::default_provider();
    /// provider.kx_groups = vec![aws_lc_rs::kx_group::X25519MLKEM768];
    /// let only_post_quantum = TlsFiles::new("ca.pem").provider(provider);
    /// ```
    pub fn provider(mut self, provider: impl Into<Arc<CryptoProvider>>) -> Self {
        self.provider = Some(Provider::new(provider.into()));
        self
    }

    pub(crate) fn read(&self) -> Result<Contents, TlsError> {
        let issuer = self.ca_key.as_ref().map(|key| key.read("CA key")).transpose()?;
        let issuer = issuer.map(|key| (key, self.names.clone()));
        let ca = self.ca.read("CA")?;
        let identity = match &self.identity {
            Some((certificate, key)) => Some((certificate.read("certificate")?, key.read("key")?)),
            None => None,
        };
        let provider = self.provider.clone().unwrap_or_else(Provider::of_process);
        Ok(Contents { ca, identity, issuer, cluster: self.cluster.clone(), provider })
    }
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Source {
    File(PathBuf),
    Memory(Vec<u8>),
}

/// Never prints the contents, which may be a private key.
impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::File(path) if files::looks_like_secret(path) => f.write_str("file"),
            Source::File(path) => write!(f, "file {}", path.display()),
            Source::Memory(_) => f.write_str("text"),
        }
    }
}

impl Source {
    pub(crate) fn read(&self, purpose: &str) -> Result<Pem, TlsError> {
        let file = format!("TLS {purpose} {self:?}");
        let mut bytes = Vec::new();
        match self {
            Source::Memory(data) => bytes.clone_from(data),
            Source::File(path) if files::looks_like_secret(path) => {
                return Err(TlsError::Invalid(format!("the TLS {purpose} {}", files::SECRET_AS_PATH)));
            }
            Source::File(path) => {
                let read = File::open(path).and_then(|file| file.take(FILE_BYTES).read_to_end(&mut bytes));
                read.map_err(|error| TlsError::File {
                    file: file.clone(),
                    reason: match files::explain(&error, path, Need::Read) {
                        Some(cause) => format!("can't read the file: {error}: {cause}"),
                        None => format!("can't read the file: {error}. Check the path and its permissions"),
                    },
                })?;
            }
        }
        Ok(Pem { file, text: encoding_rs::UTF_8.decode(&bytes).0.into_owned() })
    }
}

/// The contents of a [`TlsFiles`] at the time when it was read.
#[derive(PartialEq)]
pub(crate) struct Contents {
    pub(crate) ca: Pem,
    pub(crate) identity: Option<(Pem, Pem)>,
    /// The CA's key and the names to put in the certificate, if this process issues its own.
    pub(crate) issuer: Option<(Pem, Names)>,
    pub(crate) cluster: Option<String>,
    pub(crate) provider: Provider,
}

#[derive(PartialEq)]
pub(crate) struct Pem {
    pub(crate) file: String,
    pub(crate) text: String,
}

impl Pem {
    pub(crate) fn error(&self, reason: impl Into<String>) -> TlsError {
        TlsError::File { file: self.file.clone(), reason: reason.into() }
    }

    /// Parses all certificates in the PEM data. Fails if there are none.
    pub(crate) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        self.sections("CERTIFICATE", "x509")
    }

    pub(crate) fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        if self.text.contains("BEGIN ENCRYPTED") || self.text.contains("4,ENCRYPTED") {
            return Err(self.error("the key is encrypted. Decrypt it with `openssl pkey -in FILE -out NEW`"));
        }
        Ok(self.sections("PRIVATE KEY", "pkey")?.swap_remove(0))
    }

    fn sections<T: PemObject>(&self, kind: &str, tool: &str) -> Result<Vec<T>, TlsError> {
        // Tolerate the indentation that editors add. Also start a new line before each section, because `cat`
        // joins two lines if a file doesn't end with a newline.
        let text = self.text.replace("-----BEGIN", "\n-----BEGIN");
        let lines: Vec<&str> = text.split(['\r', '\n']).map(str::trim).collect();
        let sections: Result<Vec<T>, _> = T::pem_slice_iter(lines.join("\n").as_bytes()).collect();
        Err(self.error(match (sections, self.text.as_bytes()) {
            (Ok(sections), _) if !sections.is_empty() => return Ok(sections),
            (Err(_), _) => "the PEM data is corrupt or truncated. Copy the file again".into(),
            (_, [0x30, ..]) => format!(
                "the file looks like DER, not PEM. Convert it with `openssl {tool} -inform DER -in FILE \
                 -out NEW`"
            ),
            _ => format!("the file has no `-----BEGIN {kind}-----` line. Check that it is the right file"),
        }))
    }
}
