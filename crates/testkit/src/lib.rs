//! Tools for testing Atomix itself, as well as custom resources, storage backends and transports.
//!
//! All of these tools run Atomix's production code. This crate doesn't reimplement Raft, sessions or retries.
//!
//! | Module | Purpose |
//! |---|---|
//! | [`conformance`] | Test suites for storage backends and transports |
//! | [`loopback`] | Sessions that work without a cluster, for testing resources and their upgrades |
//! | `sim` (optional feature) | Whole clusters and clients on a simulated clock, network and disk |

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod conformance;
pub mod loopback;
#[cfg(feature = "sim")]
pub mod sim;
// Public only for the checker in the tests of `atomix-raft`.
#[doc(hidden)]
pub mod succession;
