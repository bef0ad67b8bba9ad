//! Sets up the certificates and ACL rules of the clusters that use TLS. All of these clusters share one
//! certificate authority.

use std::fs;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use atomix::Right;
use atomix::tls::{Authority, TlsTransport, Validity};
use atomix_transport::Transport;
use atomix_transport_tcp::TcpTransport;
use harness::task::Result;

pub(crate) const CLIENT: &str = "bench";
pub(crate) const OPERATOR: &str = "operator";

/// The variable by which a child process gets the certificate and the key of the authority.
const AUTHORITY_VARIABLE: &str = "BENCH_AUTHORITY";

static AUTHORITY: LazyLock<Authority> = LazyLock::new(|| match std::env::var(AUTHORITY_VARIABLE) {
    Ok(pem) => Authority::from_pem(&pem, &pem).expect("the parent has passed its authority"),
    Err(_) => Authority::new("bench", Validity::days(1)).expect("the name is valid"),
});

/// Returns the variable that lets a child process use the same authority.
pub(crate) fn shared_authority() -> (&'static str, String) {
    (AUTHORITY_VARIABLE, [AUTHORITY.certificate_pem(), AUTHORITY.key_pem()].join("\n"))
}

/// The TLS settings of etcd's measured clients, which also show a certificate.
#[cfg(feature = "others")]
pub(crate) static ETCD_CONNECTOR: LazyLock<tokio_rustls::TlsConnector> =
    LazyLock::new(|| connector("h2").expect("the certificates are valid"));

/// The TLS settings of the measured HTTP clients.
#[cfg(feature = "others")]
pub(crate) static HTTP_CONNECTOR: LazyLock<tokio_rustls::TlsConnector> =
    LazyLock::new(|| connector("http/1.1").expect("the certificates are valid"));

#[cfg(feature = "others")]
fn connector(protocol: &str) -> Result<tokio_rustls::TlsConnector> {
    use tokio_rustls::rustls::client::Resumption;
    use tokio_rustls::rustls::crypto::aws_lc_rs;
    use tokio_rustls::rustls::pki_types::pem::PemObject as _;
    use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
    use tokio_rustls::rustls::{ClientConfig, RootCertStore};

    let issued = AUTHORITY.client(CLIENT, Validity::days(1))?;
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(AUTHORITY.certificate_pem().as_bytes())?)?;
    let builder = ClientConfig::builder_with_provider(aws_lc_rs::default_provider().into());
    let mut settings =
        builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_client_auth_cert(
            vec![CertificateDer::from_pem_slice(issued.certificate_pem().as_bytes())?],
            PrivateKeyDer::from_pem_slice(issued.key_pem().as_bytes())?,
        )?;
    settings.alpn_protocols = vec![protocol.into()];
    // Separate programs could not resume each other's sessions.
    settings.resumption = Resumption::disabled();
    Ok(Arc::new(settings).into())
}

/// The transport of the measured clients.
pub(crate) static TRANSPORT: LazyLock<Arc<dyn Transport>> =
    LazyLock::new(|| transport(CLIENT).expect("the name is valid"));

pub(crate) fn transport(client: &str) -> Result<Arc<dyn Transport>> {
    let files = AUTHORITY.client(client, Validity::days(1))?.files();
    Ok(Arc::new(TlsTransport::new(Arc::new(TcpTransport::default()), files)?))
}

/// Flags of Atomix for the files of the CA, the certificate and the key.
pub(crate) const FLAGS: [&str; 3] = ["tls-ca", "tls-cert", "tls-key"];
/// Those of etcd, for its clients and for its peers.
pub(crate) const ETCD_FLAGS: [[&str; 3]; 2] = [
    ["trusted-ca-file", "cert-file", "key-file"],
    ["peer-trusted-ca-file", "peer-cert-file", "peer-key-file"],
];

/// Writes the files of a member into its folder, and returns the flags that name them.
pub(crate) fn server_flags(flags: [&str; 3], address: &str, folder: &Path) -> Result<Vec<String>> {
    let issued = AUTHORITY.server(&[address], Validity::days(1))?;
    let files =
        flags.into_iter().zip([AUTHORITY.certificate_pem(), issued.certificate_pem(), issued.key_pem()]);
    files.map(|(name, pem)| Ok(format!("--{name}={}", write(folder, name, pem)?))).collect()
}

/// Writes the files of a measured client into a folder. Returns the variables by which the command line and
/// the Python client find them.
#[cfg(feature = "others")]
pub(crate) fn client_variables(folder: &Path) -> Result<Vec<(&'static str, String)>> {
    let issued = AUTHORITY.client(CLIENT, Validity::days(1))?;
    let files = [
        ("ATOMIX_TLS_CA", AUTHORITY.certificate_pem()),
        ("ATOMIX_TLS_CERT", issued.certificate_pem()),
        ("ATOMIX_TLS_KEY", issued.key_pem()),
    ];
    files.into_iter().map(|(name, pem)| Ok((name, write(folder, name, pem)?))).collect()
}

/// Writes a file, and returns its path.
fn write(folder: &Path, name: &str, pem: &str) -> Result<String> {
    let file = folder.join(name);
    fs::write(&file, pem)?;
    Ok(file.display().to_string())
}

/// Gives the measured clients only the rights that they need, and checks that the cluster refuses them the rest.
pub(crate) async fn add_rules(address: &str) -> Result<()> {
    let connect = |transport| atomix::Atomix::builder().transport(transport).connect([address]);
    let permissions = connect(transport(OPERATOR)?).await?.permissions().await?;
    permissions.add(OPERATOR, &[Right::Manage], "/").await?;
    permissions.add(CLIENT, &[Right::Write], "/pb").await?;
    permissions.add(CLIENT, &[Right::Own], "/locks").await?;
    let is_refused = connect(TRANSPORT.clone()).await?.long("/elsewhere").await.is_err();
    ensure!(is_refused, "the cluster does not apply its rules");
    Ok(())
}
