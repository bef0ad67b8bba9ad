//! Registers the built-in resource types. The types come in families, such as collections, and each family is
//! enabled by a Cargo feature.

use atomix_resource::Registry;

/// Returns a registry with all built-in resource types that are enabled in this build.
pub(crate) fn families() -> Registry {
    let registry = Registry::new().with::<crate::permissions::Permissions>();
    #[cfg(feature = "maps")]
    let registry = atomix_collections::register(registry);
    #[cfg(feature = "coordination")]
    let registry = atomix_coordination::register(registry);
    #[cfg(feature = "messaging")]
    let registry = atomix_messaging::register(registry);
    #[cfg(feature = "variables")]
    let registry = atomix_variables::register(registry);
    registry
}
