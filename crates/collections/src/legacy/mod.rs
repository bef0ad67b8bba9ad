//! The map type of Atomix 0.1.0, which existing maps keep after an upgrade.
//!
//! The replaced rules for queues are in `queue::state::legacy`, because they need its private fields.

pub mod map;
