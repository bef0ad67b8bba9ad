//! Mutual TLS 1.3 for the connections between servers and clients.
//!
//! [`TlsFiles`] holds the paths of a certificate, its key and the trusted certificate authority. To enable
//! TLS, pass it to [`AtomixBuilder::tls`](crate::AtomixBuilder::tls) or
//! [`ReplicaBuilder::tls`](crate::ReplicaBuilder::tls).
//!
//! Servers don't need certificate files. With the `certificates` feature, give each of them
//! `TlsFiles::new("ca.pem").ca_key("ca.key")`, and they issue their own.
//!
//! A certificate identifies its owner with a URI in its subject alternative names, either
//! `atomix://CLUSTER/server/NAME` or `atomix://CLUSTER/client/NAME`. [ACL rules](crate::permissions) refer to
//! a client by that name. You can issue such certificates with the `atomix cert` command, or with `Authority`
//! if you enable the `certificates` feature.
//!
//! For the operational procedures, see `docs/operations/tls.md` in the repository.

// Without `no_inline`, rustdoc copies all of rustls into this reference.
#[doc(no_inline)]
pub use atomix_transport_tls::*;
#[cfg(feature = "certificates")]
pub use atomix_transport_tls::{Authority, Issued, Validity};
pub use atomix_transport_tls::{TlsError, TlsFiles, TlsTransport};
