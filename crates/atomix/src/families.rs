//! Registers the built-in resource types and their error types. The types come in families, such as
//! collections, and each family is enabled by a Cargo feature.

#[cfg(unix)]
use atomix_resource::Registry;

/// Returns a registry with all built-in resource types that are enabled in this build.
#[cfg(unix)]
pub(crate) fn families() -> Registry {
    let registry = Registry::new().with::<crate::permissions::Permissions>();
    #[cfg(feature = "collections")]
    let registry = atomix_collections::register(registry);
    #[cfg(feature = "coordination")]
    let registry = atomix_coordination::register(registry);
    #[cfg(feature = "messaging")]
    let registry = atomix_messaging::register(registry);
    #[cfg(feature = "variables")]
    let registry = atomix_variables::register(registry);
    registry
}

/// Registers error types from other crates with `atomix-collections`, which can't refer to them directly.
/// This lets a task queue worker inspect such an error when a handler returns it.
#[cfg(feature = "collections")]
#[expect(unsafe_code, reason = "there is no trait bound for a type that has no lifetime parameters")]
pub(crate) fn register_errors() {
    use atomix_collections::queue::Failure;
    // SAFETY: None of these types contains a lifetime.
    unsafe {
        Failure::recognize::<crate::Error>();
        #[cfg(feature = "coordination")]
        {
            Failure::recognize::<crate::GroupError>();
            Failure::recognize::<crate::LockError>();
            Failure::recognize::<crate::shards::ShardsError>();
        }
        #[cfg(feature = "messaging")]
        Failure::recognize::<crate::BusError>();
        #[cfg(feature = "variables")]
        {
            Failure::recognize::<crate::CallError<crate::Overflow>>();
            Failure::recognize::<crate::ValueError>();
        }
    }
}
