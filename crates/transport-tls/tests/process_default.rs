//! Tests the use of the process-wide default crypto provider. The default can be installed only once, so this
//! test runs in a separate process.

use std::sync::Arc;

use atomix_transport::MemoryNetwork;
use atomix_transport_tls::rustls::crypto::{CryptoProvider, aws_lc_rs};
use atomix_transport_tls::{TlsFiles, TlsTransport};

#[test]
fn the_default_of_the_process_counts_unless_a_provider_is_chosen() {
    let ca = rcgen::generate_simple_self_signed([]).expect("a certificate").cert.pem();
    let open = |files| TlsTransport::new(Arc::new(MemoryNetwork::new()), files);
    open(TlsFiles::from_pem(&ca)).expect("the built-in provider");
    let useless = CryptoProvider { kx_groups: Vec::new(), ..aws_lc_rs::default_provider() };
    useless.install_default().expect("the transport installs no default");
    let error = open(TlsFiles::from_pem(&ca)).expect_err("the installed provider");
    assert!(error.to_string().contains("crypto provider"), "{error}");
    open(TlsFiles::from_pem(&ca).provider(aws_lc_rs::default_provider())).expect("the chosen provider");
}
