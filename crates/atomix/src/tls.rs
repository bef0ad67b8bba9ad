//! TLS 1.3 with mutual certificates, between servers and their clients.
//!
//! [`TlsFiles`] names a certificate, its key and the trusted authority. Pass it to
//! [`AtomixBuilder::tls`](crate::AtomixBuilder::tls) or [`ReplicaBuilder::tls`](crate::ReplicaBuilder::tls).
//!
//! A certificate names its holder with a URI among its subject alternative names:
//! `atomix://CLUSTER/server/NAME` or `atomix://CLUSTER/client/NAME`. The [permissions](crate::permissions)
//! refer to a client by that name. The command `atomix cert` issues such certificates, and so does
//! `Authority`, with the feature `certificates`.
//!
//! The page `docs/operations/tls.md` of the manual has the procedures for operators.

// Without `no_inline`, rustdoc copies all of rustls into this reference.
#[doc(no_inline)]
pub use atomix_transport_tls::*;
#[cfg(feature = "certificates")]
pub use atomix_transport_tls::{Authority, Issued, Validity};
pub use atomix_transport_tls::{TlsError, TlsFiles, TlsTransport};
