//! Registers the collections with a server.

use atomix_resource::Registry;

use crate::legacy::map::MapState;
use crate::map::table::{MultiMaps, Sets, Table};
use crate::queue::Queue;

/// Adds the kinds of all collections to a registry.
///
/// ```
/// use atomix_resource::{Registry, StateMachine};
///
/// let registry = atomix_collections::register(Registry::new());
/// assert_eq!(registry.kinds()[0].kind, "map");
/// ```
#[must_use]
pub fn register(registry: Registry) -> Registry {
    let registry = registry.with::<MapState>().with::<Table>();
    registry.with::<Table<Sets>>().with::<Table<MultiMaps>>().with::<Queue>()
}
