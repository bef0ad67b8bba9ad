//! Fixtures for the end-to-end tests. They use only the `atomix` crate and the transport and storage
//! interfaces.
//!
//! | Item | Purpose |
//! |---|---|
//! | [`ClusterExt`], [`on_disk`], [`relaxed`] | Convenience helpers for [`atomix::Cluster`] |
//! | [`Cable`] | A client's network, which a test can slow down or disconnect |
//! | [`Process`] | A child process that runs part of a test |

#![forbid(unsafe_code)]

mod cable;
mod cluster;
mod process;

pub use cable::Cable;
pub use cluster::{ClusterExt, on_disk, relaxed};
pub use process::Process;
