//! Documentation text that the methods of all handles share.

/// Expands to the standard text that ends the `# Errors` section of a handle's method. Most variants also
/// explain what happens if the method's future is dropped.
///
/// The text contains no links, because rustdoc would resolve them relative to each method's own module.
#[doc(hidden)]
#[macro_export]
macro_rules! errors_doc {
    (read) => {
        "Returns an error if the cluster can't serve the read, for example because the session ended or the \
         resource was deleted. Reads have no side effects, so you can safely retry the call or drop its \
         future."
    };
    // For a write whose method documents its own cancel safety.
    (effect) => {
        "If the error's `is_not_done()` is true, nothing changed and you can safely retry. If \
         `is_unknown()` is true, for example because the session ended before the reply, the write may have \
         been applied. If neither is true, the write was applied, but its result is unavailable."
    };
    (write) => {
        concat!(
            $crate::errors_doc!(effect),
            "\n\n# Cancel safety\nCalling this method submits the write, even if you never poll the future. \
             If the future is dropped, for example by a timeout, the reply is discarded but the write is \
             not canceled."
        )
    };
    (watch) => {
        "Returns an error if the cluster can't register the watch, for example because the session ended or \
         the resource was deleted. In that case, no watch is active and you can safely retry. Dropping the \
         future cancels the watch."
    };
    (open) => {
        "The call fails with `ResourceError::WrongKind` if the path holds a different type of resource. \
         Opening a resource twice is harmless, so you can safely retry even if the error's `is_unknown()` \
         is true."
    };
}
