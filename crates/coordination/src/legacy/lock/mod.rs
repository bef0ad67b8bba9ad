//! The `lock` resource type of Atomix 0.1.0.
//!
//! Locks created by that version keep this type, so its operations and state must never change. Unlike
//! a current lock, such a lock is kept until someone deletes it.

pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::state::LockState;
