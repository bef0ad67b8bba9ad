//! What only programs and clusters of the first release need: its frozen kind of lock, and its names.
//!
//! Current code uses this module only where it chooses the kind of a lock.

pub mod lock;
mod methods;
