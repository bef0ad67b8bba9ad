//! The lock type of Atomix 0.1.0, which existing locks keep after an upgrade.
//!
//! The replaced rules for shards are in `shards::state::legacy`, because they need its private fields.

pub mod lock;
