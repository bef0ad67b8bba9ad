//! TLS 1.3 with mutual certificates, as a transport that wraps another one. `docs/operations/tls.md` is the
//! operator's manual.
//!
//! A certificate names its holder with URIs among its subject alternative names:
//! `atomix://CLUSTER/server/NAME` or `atomix://CLUSTER/client/NAME`.
//! [`Connection::peer`](atomix_transport::Connection::peer) contains the URIs of the other end, joined by one
//! blank. For a client without a certificate it is `atomix://CLUSTER/anonymous`.
//!
//! Not in here: permissions, and the check of a server's NAME against its id. The engine decides both.
//!
//! | module | what it does |
//! |---|---|
//! | `transport` | connects and listens: [`TlsTransport`] |
//! | `files` | reads PEM from files or memory: [`TlsFiles`], [`TlsError`] |
//! | `credentials` | checks the own certificate, and takes replacements |
//! | `provider` | chooses the implementation of the cryptography |
//! | `certificate` | names and validity of a certificate |
//! | `expiry` | the earliest end in the chain of the own certificate |
//! | `verifier` | decides whether the other end's certificate is accepted |
//! | `handshake`, `failure` | the handshake, and the causes of its failure |
//! | `listener` | runs a bounded number of handshakes at once |
//! | `dials` | limits the handshakes that a transport dials at once |
//! | `workers` | computes handshakes on other threads |
//! | `records` | the halves of an established connection |
//! | `https` | the certificates of an HTTPS server: [`Https`] |
//! | `authority` | issues certificates: `Authority`, with the feature `issue` |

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
#[cfg(test)]
mod tests;
mod transport;
mod verifier;
mod workers;

#[cfg(any(test, feature = "issue"))]
#[cfg_attr(docsrs, doc(cfg(feature = "issue")))]
pub use authority::{Authority, Issued, Validity};
pub use files::{TlsError, TlsFiles};
pub use https::Https;
/// The version of rustls whose providers [`TlsFiles::provider`] takes.
pub use rustls;
pub use transport::TlsTransport;
