//! The kind `lock` of the first release. Locks that it created keep it, so its operations and its state never
//! change.
//!
//! `opened` chooses between this kind and the current one, for every lock.

pub mod op;
mod opened;
mod state;
#[cfg(test)]
mod tests;

pub(super) use self::opened::Opened;
pub use self::state::LockState;
