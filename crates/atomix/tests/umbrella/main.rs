//! Tests the umbrella crate through its public API.
//!
//! All tests share one executable, because each additional executable would have to be linked separately.

mod journals;
mod numbers;
mod restores;
mod stored_values;
mod threads;
