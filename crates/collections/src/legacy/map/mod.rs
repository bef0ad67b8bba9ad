//! The `map` resource type of Atomix 0.1.0.
//!
//! Maps created by that version keep this type, so its operations, behavior and snapshot format must never
//! change. New maps use the `std/map` resource type instead.

mod footprint;
pub(crate) mod handle;
pub mod op;
mod state;

pub use self::state::MapState;
