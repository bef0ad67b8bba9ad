//! The rows that break a line today. A line also fails if one of its entries passes, so the list can only
//! shrink.

/// The line, and the name of the row.
pub(crate) const KNOWN_FAILURES: &[(&str, &str)] = &[];
