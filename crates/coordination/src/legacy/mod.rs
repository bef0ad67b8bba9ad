//! Frozen code that only earlier releases need.
//!
//! | module | serves | last release that needs it |
//! |---|---|---|
//! | `lock` | locks that the first release has created | 0.1.0 |
//! | `methods` | programs that use the first names of a lock's methods | 0.1.0 |
//! | `election` | servers that keep no data of candidates | 0.1.1 |
//! | `group` | servers that take no reports of stalled tasks | 0.1.1 |
//! | `shards` | servers that know no terms of members | 0.1.2 |
//! | `shards::state::legacy` | log entries with the former rules for failing members | 0.1.3 |
//!
//! The last module lies beside the current code, because it uses the private fields of the state. A handle boxes
//! the future of an async fallback, so that the fallback does not enlarge every call.

pub(crate) mod election;
pub(crate) mod group;
pub mod lock;
mod methods;
pub(crate) mod shards;
