//! Support for the etcd API: the gateway in `atomix serve`, and the `atomix etcd` command.
//!
//! A build without the `etcd` feature has the same flags, but rejects them with a message that explains how
//! to enable the feature.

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

/// The error message for builds without the `etcd` feature.
pub(crate) const ABSENT: &str =
    "this build doesn't include the etcd gateway: build atomix-cli with `--features etcd`";
