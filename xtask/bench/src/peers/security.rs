//! Certificates and rules of the clusters with TLS. All of them share one authority.

use std::fs;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use atomix::Right;
use atomix::tls::{Authority, TlsTransport, Validity};
use atomix_transport::Transport;
use atomix_transport_tcp::TcpTransport;
use harness::task::Result;

const CLIENT: &str = "bench";
pub(crate) const OPERATOR: &str = "operator";

static AUTHORITY: LazyLock<Authority> =
    LazyLock::new(|| Authority::new("bench", Validity::days(1)).expect("the name is valid"));

/// The transport of the measured clients.
pub(crate) static TRANSPORT: LazyLock<Arc<dyn Transport>> =
    LazyLock::new(|| transport(CLIENT).expect("the name is valid"));

pub(crate) fn transport(client: &str) -> Result<Arc<dyn Transport>> {
    let files = AUTHORITY.client(client, Validity::days(1))?.files();
    Ok(Arc::new(TlsTransport::new(Arc::new(TcpTransport::default()), files)?))
}

/// Writes the files of a member into its folder, and returns the flags that name them.
pub(crate) fn server_flags(address: &str, folder: &Path) -> Result<Vec<String>> {
    let issued = AUTHORITY.server(&[address], Validity::days(1))?;
    let files =
        [("ca", AUTHORITY.certificate_pem()), ("cert", issued.certificate_pem()), ("key", issued.key_pem())];
    let flag = |(name, pem): (&str, &str)| {
        let file = folder.join(name);
        fs::write(&file, pem)?;
        Ok(format!("--tls-{name}={}", file.display()))
    };
    files.into_iter().map(flag).collect()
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
