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
//! To copy the data of a running etcd cluster into the key space, use [`Import`].
//!
//! # Smaller differences from etcd
//!
//! `docs/operations/etcd.md` has the differences from etcd 3.5 that most users notice. These are the others.
//!
//! | Subject | What the gateway does |
//! |---|---|
//! | Calls that require a leader | They wait for an election. After three election timeouts without a leader, but at least 1.5 seconds, they fail and such watches are closed. |
//! | Restarts | Serializable reads and watches wait until the server has caught up with a leader once. |
//! | Leases | Between two renewals, all leader changes together extend a lease by at most one grace period. |
//! | Watch progress | `progress_notify` fires every 5 seconds. A progress request waits until all watches on its stream have caught up. |
//! | Watch responses | The header has the revision up to which the watch has all events. With leader leases, a follower may send an event one heartbeat later. |
//! | Events at the compacted revision | They have `prev_kv`. If the key space, the cluster or a gateway's disk is full, they are discarded, and a watch must start at the next revision. |
//! | Transactions | One that puts and deletes the same key is always rejected. One without reads or writes is linearizable. Errors in puts are reported before errors in reads, and a put's lease is checked before its key. |
//! | Sorted reads | The limit is always applied after sorting, and ties are ordered by key. |
//! | `Lock` and `Campaign` | Canceling a call keeps its key if a retry with the same lease is waiting or may hold the lock. Repeating a call always writes the key. |
//! | Compaction | It returns immediately, even with `physical`. The memory is freed after 5 seconds, or right away above the quota. During an upgrade hold, freeing the most recently deleted keys may take another write and another compaction. |
//! | Maintenance | Defragmenting does nothing, and you can't raise an alarm. Members are named `atomix-ID`, with the peer URL `atomix://ADDRESS`. |
//! | HTTP | JSON errors have both `message` and `error`. Calls with an `Origin` header or an empty `:authority` are rejected. |
//! | Certificates from etcd's CA | They must be X.509 version 3, and the common name must start with an ASCII letter or digit. |
//! | Logins | They also work without TLS, and are valid on every server until you remove the access token. A client with an old password is told that authentication is off if it may read without a login. |
//! | Removed permissions | Watches and serializable reads stop within about two seconds. A server without a leader keeps the result of its last check. |
//!
//! # Health checks
//!
//! These checks and `/version` need no credentials. A failing `/readyz` or `/health` returns 503 with a
//! `reason`.
//!
//! | Check | Succeeds when |
//! |---|---|
//! | `/livez` | The server hasn't stopped. |
//! | `grpc.health.v1.Health` | The server isn't stopping, hasn't been removed, and has no disk failure. It needs no leader. |
//! | `/readyz/serializable_read` | The server can read its own copy of the key space. |
//! | `/readyz` | Linearizable reads work, and no import is unfinished. |
//! | `/health` | The server is ready, and the key space is within its quota. |

// `store` holds the key space as one resource, and `gateway` translates etcd's calls into its operations.
// `wire` defines etcd's messages, and `import` copies a running etcd. The tests compare the store with a
// reference model and run it in the cluster simulator. The gateway uses real sockets, so `cargo xtask etcd`
// tests it against real servers.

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

/// The maximum command size to configure for the client of an [`Import`], so that etcd's largest request,
/// which is 1.5 MiB, fits in a command. Servers and gateways need no such setting.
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
