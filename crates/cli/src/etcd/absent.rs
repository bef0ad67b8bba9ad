//! Stubs that replace the etcd gateway in builds without the `etcd` feature.

use atomix::{Registry, Replica};
use atomix_service::internal::Flags;

use super::ABSENT;
use crate::args::Etcd;
use crate::exit::{Result, failure};

pub(crate) fn register(registry: Registry) -> Registry {
    registry
}

pub(crate) async fn run(Etcd::Import(_): Etcd) -> Result {
    Err(failure!(Usage, "{ABSENT}"))
}

/// An uninhabited listener type. Validation of the settings rejects `--etcd-listen` in this build, so a
/// listener is never needed.
pub(crate) enum Listener {}

impl Listener {
    pub(crate) fn bind(_: &Flags, _has_tls: bool) -> Result<Option<Self>> {
        Ok(None)
    }

    pub(crate) fn serve(self, _: &Replica, _: &Flags) -> Result<Self> {
        match self {}
    }

    pub(crate) fn replace_quota(&self, _: Option<u64>) {
        match *self {}
    }

    pub(crate) async fn stop(self) {}
}
