//! Opens a map, which may have either the current resource type or the legacy type of Atomix 0.1.0.

use std::sync::Arc;

use atomix_resource::{CurrentOrLegacy, Handle, ResourceError, ResourceHandle, Session, Sharing};

use super::DistributedMap;
use super::backend::MapBackend;
use crate::legacy::map::MapState;

/// [`from_handle`](ResourceHandle::from_handle) only wraps a map that was created by Atomix 0.1.0. Use
/// [`open_at`](ResourceHandle::open_at) to open a map regardless of which version created it.
impl<K, V> ResourceHandle for DistributedMap<K, V> {
    // This type is frozen. It has been public since 0.1.0, and applications may name it or pass a
    // `Handle<MapState>` to `from_handle`, so changing it to `Table` would break their builds. It doesn't
    // determine the type of new maps, because `open_at` supports both types and prefers the current one.
    type State = MapState;

    fn from_handle(handle: Handle<MapState>) -> Self {
        MapBackend::Legacy(handle).into()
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
                CurrentOrLegacy::Current(table) => MapBackend::Table(table).into(),
                CurrentOrLegacy::Legacy(map) => MapBackend::Legacy(map).into(),
            })
        }
    }
}
