//! etcd's v3 API on Atomix, so that unmodified etcd clients can use a cluster.
//!
//! All servers of the cluster [`register`] the key space. Each server that etcd's clients shall reach starts
//! a [`Gateway`]. It speaks gRPC and etcd's JSON form at one address.
//!
//! ```
//! use atomix::Replica;
//! use atomix_etcd::Gateway;
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! let replica = Replica::builder("127.0.0.1:0")
//!     .data_dir(directory.path())
//!     .registry(atomix_etcd::register)
//!     .command_bytes(atomix_etcd::COMMAND_BYTES)
//!     .voters(1)
//!     .start("127.0.0.1:0")
//!     .await?;
//! let gateway = Gateway::builder(&replica).start(std::net::TcpListener::bind("127.0.0.1:0")?)?;
//! println!("etcdctl --endpoints {} put greeting hello", gateway.url());
//!
//! gateway.stop().await;
//! replica.shutdown().await?;
//! # Ok(())
//! # }
//! ```
//!
//! The key space is one resource at [`PATH`]. etcd's clients see none of Atomix's maps or locks. [`Import`]
//! copies a running etcd into it. `docs/reference/etcd.md` lists what differs from etcd.

#![forbid(unsafe_code)]

#[cfg(not(unix))]
compile_error!("a gateway runs in the process of a server, and servers need Linux or another Unix system");

mod gateway;
mod import;
mod store;
#[cfg(test)]
mod tests;
#[doc(hidden)]
pub mod wire;

use atomix::Registry;

pub use crate::gateway::{Gateway, GatewayBuilder};
pub use crate::import::{Import, ImportError, Imported, Progress};
pub use crate::store::PATH;

/// The setting for the maximum command size with which etcd's longest request of 1.5 MiB fits.
pub const COMMAND_BYTES: usize = atomix::resource::limits::COMMAND_BYTES_MAX;

/// The default quota of the key space, as in etcd.
const QUOTA: u64 = 2 << 30;

/// Adds the key space to the kinds of a server. The [crate's page](crate) has an example.
#[must_use]
pub fn register(registry: Registry) -> Registry {
    registry.with::<store::Store>()
}
