//! The kind `lock` of the first release. Locks that it created keep it, so its operations and its state never
//! change.

pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::state::LockState;
