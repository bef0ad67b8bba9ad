//! Documentation text that the methods of all handles share.

/// Expands to the standard text that ends the `# Errors` section of a handle's method. Most variants also
/// explain what happens if the method's future is dropped.
///
/// The text contains no links, because rustdoc would resolve them relative to each method's own module.
#[doc(hidden)]
#[macro_export]
macro_rules! errors_doc {
    (read) => {
        "The call fails if the cluster can't answer it, for example because the session has ended or the resource \
         was deleted. A read changes nothing, so it is safe to retry the call, or to drop its future."
    };
    // For a write whose method documents its own cancel safety.
    (effect) => {
        "If the error's `is_not_done()` is true, nothing changed, and a retry is safe. If `is_unknown()` is true, \
         for example because the session ended before the reply, the write may have been applied. If neither is \
         true, the write was applied, and only its result is missing."
    };
    (write) => {
        concat!(
            $crate::errors_doc!(effect),
            "\n\n# Cancel safety\n\
             The call submits the write, even if the future is never polled. Dropping the future, as a timeout \
             does, loses the reply but does not cancel the write."
        )
    };
    (watch) => {
        "The call fails if the cluster can't register the watch, for example because the session has ended or the \
         resource was deleted. Nothing is watched then, so a retry is safe. Dropping the future ends the watch too."
    };
    (open) => {
        "The call fails with `ResourceError::WrongKind` if the path holds a different type of resource. Opening a \
         resource twice does no harm, so a retry is safe, even if the error's `is_unknown()` is true."
    };
}
