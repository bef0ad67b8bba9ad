//! The kind `lock` of the first release. Locks that it created keep it, so its operations and its state never
//! change.
//!
//! `opened` chooses between this kind and the current one, for every lock.

pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::state::LockState;
