//! Lists the rows that are known to fail a contract test. A test also fails if one of its listed rows passes,
//! so that fixed rows get removed from the list.

/// The line, and the name of the row.
pub(crate) const KNOWN_FAILURES: &[(&str, &str)] = &[];
