//! The operations of an ID generator.
//!
//! These types are part of the wire format. A released operation must never change, and a new operation takes
//! the next unused number.

use atomix_resource::operations;

/// The number of low bits of an ID that hold its position within a block. The remaining bits are the log
/// index of the command that reserved the block.
pub const BLOCK_BITS: u32 = 12;

operations! {
    /// The set of commands that an ID generator supports.
    pub struct IdOperations;
    commands {
        /// Reserves a block of IDs. The client derives the block from this command's entry number.
        1: Take() -> () [without_data],
    }
    queries {}
    close { 2 }
}
