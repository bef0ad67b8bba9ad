//! What only clusters of the first release need: its frozen kind of map.
//!
//! Current code uses this module only where it chooses the kind of a map.

pub mod map;
