//! Opens a map, which may have either the current resource type or the legacy type of Atomix 0.1.0.

use std::sync::Arc;

use atomix_resource::{CurrentOrLegacy, Handle, ResourceError, ResourceHandle, Session, Sharing};

use super::DistributedMap;
use super::backend::MapBackend;
use crate::legacy::map::MapState;
use crate::map::table::Table;

impl<K, V> DistributedMap<K, V> {
    /// Wraps a map that was created by Atomix 0.1.0.
    #[doc(hidden)]
    #[must_use]
    pub fn from_legacy(handle: Handle<MapState>) -> Self {
        MapBackend::Legacy(handle).into()
    }
}

impl<K, V> ResourceHandle for DistributedMap<K, V> {
    type State = Table;

    fn from_handle(handle: Handle<Table>) -> Self {
        MapBackend::Table(handle).into()
    }

    fn open_at(
        session: &Arc<dyn Session>,
        path: &str,
        (): &(),
        sharing: Sharing,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<K, V> {
        let opening = CurrentOrLegacy::open(session, path, sharing);
        async move {
            Ok(match opening.await? {
                CurrentOrLegacy::Current(table) => Self::from_handle(table),
                CurrentOrLegacy::Legacy(map) => Self::from_legacy(map),
            })
        }
    }
}
