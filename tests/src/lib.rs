//! Fixtures of the end-to-end tests. They use only `atomix`, and the traits of transports and storages.
//!
//! | item | what it is |
//! |---|---|
//! | [`ClusterExt`], [`on_disk`] | short forms for [`atomix::Cluster`] |
//! | [`Cable`] | a client's network, which can be slow or cut |
//! | [`Process`] | a process of its own that belongs to a test |

#![forbid(unsafe_code)]

mod cable;
mod cluster;
mod process;

pub use cable::Cable;
pub use cluster::{ClusterExt, on_disk};
pub use process::Process;
