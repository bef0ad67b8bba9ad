//! Tests of Atomix and its users: a simulator, conformance suites and a loop-back session.
//!
//! All of them run the product's own code. This crate has no Raft, session or retry logic.
//!
//! | module | content |
//! |---|---|
//! | [`conformance`] | suites for storages and transports |
//! | [`loopback`] | a session without a cluster, for tests of resources and of their upgrades |
//! | `sim` (feature) | whole clusters with clients, on a simulated clock, network and disk |

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod conformance;
pub mod loopback;
#[cfg(feature = "sim")]
pub mod sim;
// Public only for the checker in the tests of `atomix-raft`.
#[doc(hidden)]
pub mod succession;
