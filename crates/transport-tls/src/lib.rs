//! A transport for Atomix that wraps another transport in TLS 1.3 with mutual authentication.
//!
//! Use [`TlsTransport`] to connect and listen, and [`TlsFiles`] to tell it where the certificates are. To set
//! up TLS as an operator, see `docs/operations/tls.md` in the manual.
//!
//! A certificate identifies its holder through URIs in its subject alternative names. These have the form
//! `atomix://CLUSTER/server/NAME` or `atomix://CLUSTER/client/NAME`.
//! [`Connection::peer`](atomix_transport::Connection::peer) contains the other end's URIs, separated by
//! single spaces. For a client without a certificate, it contains `atomix://CLUSTER/anonymous`.
//!
//! This crate doesn't check permissions, or whether a server's `NAME` matches its ID. The server's engine
//! does both.
//!
//! The server name `*` stands for every server, so removing a member doesn't revoke such a certificate. A CA
//! is trusted for as long as it is in the CA file, even after its own certificate has expired.
//!
//! Every connection needs a full handshake, because sessions are never resumed. The default provider prefers
//! the post-quantum key exchange X25519MLKEM768. An open connection keeps its certificate after a rotation,
//! and closes just before that certificate expires. Clients then reconnect without failing any writes, but a
//! message bus request that is in flight has an unknown outcome.
//!
//! The source code is organized as follows:
//!
//! | Module | Purpose |
//! |---|---|
//! | `transport` | Connects and listens: [`TlsTransport`] |
//! | `files` | Reads PEM data from files or memory: [`TlsFiles`], [`TlsError`] |
//! | `credentials` | Validates the local certificate, and loads replacements |
//! | `provider` | Chooses the cryptography provider |
//! | `certificate` | Extracts the names and validity period from a certificate |
//! | `expiry` | Finds the earliest expiration time in the local certificate's chain |
//! | `verifier` | Decides whether to accept the other end's certificate |
//! | `handshake`, `failure` | Perform the handshake, and explain why it failed |
//! | `listener` | Limits the number of concurrent incoming handshakes |
//! | `dials` | Limits the number of concurrent outgoing handshakes |
//! | `workers` | Runs handshake computations on other threads |
//! | `records` | Implements the two halves of an established connection |
//! | `https` | Manages the certificates of an HTTPS server: [`Https`] |
//! | `foreign` | Accepts HTTPS client certificates that have no Atomix URI |
//! | `self_issued` | Issues and renews the certificate of a process that has the CA's key |
//! | `authority` | Issues certificates: `Authority`, which requires the `issue` feature |

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(any(test, feature = "issue"))]
mod authority;
mod certificate;
mod credentials;
mod dials;
mod expiry;
mod failure;
mod files;
mod foreign;
mod handshake;
mod https;
mod listener;
mod provider;
mod records;
mod self_issued;
#[cfg(test)]
mod tests;
mod transport;
mod verifier;
mod workers;

#[cfg(any(test, feature = "issue"))]
#[cfg_attr(docsrs, doc(cfg(feature = "issue")))]
pub use authority::{Authority, Issued, Validity};
pub use files::{TlsError, TlsFiles};
pub use https::{Https, HttpsFiles};
/// A re-export of the rustls version whose cryptography providers [`TlsFiles::provider`] accepts.
pub use rustls;
pub use transport::TlsTransport;
