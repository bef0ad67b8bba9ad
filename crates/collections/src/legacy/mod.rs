//! Code that is kept unchanged for compatibility with older releases of Atomix.
//!
//! | Module | Supports | Last release that needs it |
//! |---|---|---|
//! | `map` | Maps created by Atomix 0.1.0 | 0.1.0 |
//! | `set_support` | Servers without the operation behind a map's `set` method | 0.1.2 |
//! | `queue::state::legacy` | Log entries that use the old rules for failing workers | 0.1.5 |
//!
//! The last two modules are located next to the current code because they use its private items. Handles box
//! the futures of async fallbacks, so that a fallback doesn't increase the size of every call's future.

pub mod map;
pub(crate) mod set_support;
