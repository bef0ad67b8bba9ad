//! Three replicas in one process, for the end-to-end tests over the public API in `tests/`.
//!
//! Deliberately not inside: anything but `atomix` and the two plug traits that the tests implement
//! themselves.
//!
//! | item | what it is |
//! |---|---|
//! | [`Cluster`] | replicas that can be stopped and started again where they left off |
//! | [`Cable`] | a client's network that can be cut |
//! | [`Process`] | a process of its own that belongs to a test |

#![forbid(unsafe_code)]

mod cable;
mod cluster;
mod process;

pub use cable::Cable;
pub use cluster::Cluster;
pub use process::Process;
