//! Frozen code that only earlier releases need.
//!
//! | module | serves | last release that needs it |
//! |---|---|---|
//! | `map` | maps that the first release has created | 0.1.0 |
//! | `queue` | servers that lack the current operations of task queues | 0.1.2 |
//! | `set_support` | servers that lack the operation of a map's `set` | 0.1.2 |
//! | `queue::handle::worker::legacy` | `work` at servers that lack `Claim` | 0.1.1 |
//! | `queue::state::legacy` | log entries with the former rules for failing workers | 0.1.3 |
//!
//! The last two modules lie beside the current code, because they use its private parts. A handle boxes the
//! future of an async fallback, so that the fallback does not enlarge every call.

pub mod map;
pub(crate) mod queue;
pub(crate) mod set_support;
