//! Registers the kinds and the error types of each family of resources that this build contains.

#[cfg(unix)]
use atomix_resource::Registry;

/// Returns a registry with all kinds of resources that this build contains.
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

/// Tells the workers of task queues about the error types that their crate can't name.
#[cfg(feature = "collections")]
#[expect(unsafe_code, reason = "no bound can say that a type has no lifetime")]
pub(crate) fn register_errors() {
    use atomix_collections::queue::Failure;
    // SAFETY: none of these types has a lifetime.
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
