//! Tests the umbrella crate through its public API.
//!
//! All tests share one executable, because each additional executable would have to be linked separately.

mod erased_fields;
mod threads;
