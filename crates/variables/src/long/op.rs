//! The operations and events of a counter.
//!
//! These types are part of the wire format. A released operation must never change, and a new operation takes
//! the next unused number.

use atomix_resource::{Effect, HasEffect, Sequence, operations};
use serde::{Deserialize, Serialize};
use thiserror::Error;

operations! {
    /// The set of commands and queries that a counter supports.
    pub struct LongOperations;
    commands {
        /// Adds `delta` to the counter and returns the new value.
        1: Add(delta: i64) -> Result<i64, Overflow> [in_transactions],
        /// Sets the counter to `value` and returns the previous value. If `when` is given, the counter is
        /// only set if its current value equals `when`.
        2: Set(value: i64, when: Option<i64>) -> i64 [in_transactions],
        /// Subscribes the caller to changes of the counter, and returns the current value.
        3: Watch() -> i64 [for_readers],
        /// Cancels a [`Watch`]. Both commands must be sent through the same resource instance.
        4: Unwatch(watch: Sequence) -> () [for_readers, frees],
    }
    queries {
        /// Returns the counter's current value.
        5: Get() -> i64 [in_transactions],
    }
    close { 6 }
}

/// The error for an addition whose result doesn't fit in an `i64`. The counter is left unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("the result would overflow the 64-bit counter")]
pub struct Overflow;

impl HasEffect for Overflow {
    fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

/// An event that a counter sends to the clients that watch it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LongEvent {
    /// The counter changed to this value.
    Value(i64),
    /// The counter was deleted.
    Deleted,
}
