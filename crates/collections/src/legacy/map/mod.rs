//! The kind `map` of the first release. It is frozen: its operations, behaviour and snapshots never change.
//!
//! Maps that were created by the first release keep this kind. New maps are tables.

mod footprint;
pub(crate) mod handle;
pub mod op;
mod state;

pub use self::state::MapState;
