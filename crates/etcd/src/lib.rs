//! An implementation of etcd's v3 API on top of Atomix, which lets unmodified etcd clients use an Atomix
//! cluster.
//!
//! You must [`register`] the etcd key space on every server of the cluster. Then start a [`Gateway`] on each
//! server that etcd clients should connect to. The gateway serves both gRPC and etcd's JSON API at a single
//! address.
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
//! The key space is stored in a single resource at [`PATH`], so etcd clients can't see Atomix maps or locks.
//! To copy the data of a running etcd cluster into the key space, use [`Import`]. The differences from etcd
//! are listed in `docs/operations/etcd.md#differences-from-etcd`.

#![forbid(unsafe_code)]

#[cfg(not(unix))]
compile_error!("the etcd gateway runs inside an Atomix server, which requires Linux or another Unix system");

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

/// The maximum command size to configure so that etcd's largest request, which is 1.5 MiB, fits in a command.
pub const COMMAND_BYTES: usize = atomix::resource::limits::COMMAND_BYTES_MAX;

/// The default quota of the key space in bytes, which matches etcd's.
const QUOTA: u64 = 2 << 30;

/// Adds the etcd key space to a server's resource types.
///
/// See the [crate documentation](crate) for an example.
#[must_use]
pub fn register(registry: Registry) -> Registry {
    registry.with::<store::Store>()
}
