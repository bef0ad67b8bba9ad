//! The operations and events of a number. Wire format: a released operation never changes, and a new one gets
//! the next number.

use atomix_resource::{Effect, HasEffect, Sequence, operations};
use serde::{Deserialize, Serialize};
use thiserror::Error;

operations! {
    /// The operations of a number.
    pub struct LongOperations;
    commands {
        /// Adds to the number. Replies with the sum.
        1: Add(delta: i64) -> Result<i64, Overflow> [in_transactions],
        /// Sets the number, if it is `when` or there is no such condition. Replies with the number before.
        2: Set(value: i64, when: Option<i64>) -> i64 [in_transactions],
        /// Registers the caller for later numbers. Replies with the current one.
        3: Watch() -> i64 [for_readers],
        /// Ends a [`Watch`] made by the same instance.
        4: Unwatch(watch: Sequence) -> () [for_readers, frees],
    }
    queries {
        /// Returns the number.
        5: Get() -> i64 [in_transactions],
    }
    close { 6 }
}

/// The sum is too great or too small for 64 bits. The number is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("the sum does not fit into 64 bits")]
pub struct Overflow;

impl HasEffect for Overflow {
    fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

/// The events for clients that watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LongEvent {
    /// The number is this one now.
    Value(i64),
    /// The resource was deleted.
    Deleted,
}
