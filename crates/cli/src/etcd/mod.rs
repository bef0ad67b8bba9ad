//! etcd's API: the gateway of `atomix serve`, and `atomix etcd`. A build without the feature `etcd` has the
//! same flags, and refuses them with the remedy.

#[cfg(not(feature = "etcd"))]
mod absent;
#[cfg(feature = "etcd")]
mod import;
#[cfg(feature = "etcd")]
mod serve;

#[cfg(feature = "etcd")]
pub(crate) use atomix_etcd::{Gateway, register};

#[cfg(not(feature = "etcd"))]
pub(crate) use self::absent::{Listener, Listener as Gateway, register, run};
#[cfg(feature = "etcd")]
pub(crate) use self::{import::run, serve::Listener};

/// The problem of a build without the feature.
pub(crate) const ABSENT: &str =
    "this build doesn't include the etcd gateway: build atomix-cli with `--features etcd`";
