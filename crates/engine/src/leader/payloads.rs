//! Copies commands out of their receive buffers before the leader logs them.
//!
//! A command arrives as a slice of a receive buffer. In the log, that slice would keep the whole buffer alive,
//! with its queries and its refused commands, and only the slice would count towards the log's memory.
//!
//! The leader also copies a command that seems to fill its buffer, because a slice does not show the buffer's
//! size. For example, the only frame of a batch may share its buffer with a megabyte of an incomplete frame.

use bytes::{Bytes, BytesMut};

/// Size of a block that small commands share. The log frees its entries in order, so it frees whole blocks.
const BLOCK_BYTES: usize = 32 << 10;
/// Maximum size of a command in a shared block. It bounds the unused end of each block.
const MAX_SHARED_BYTES: usize = 1 << 10;

/// The unused rest of the current block. Sharing a block saves each small command its own allocations.
#[derive(Debug, Default)]
pub(super) struct PayloadArena(BytesMut);

impl PayloadArena {
    pub(super) fn copy(&mut self, payload: &[u8]) -> Bytes {
        if payload.len() > MAX_SHARED_BYTES {
            return Bytes::copy_from_slice(payload);
        }
        if self.0.capacity() < payload.len() {
            self.0 = BytesMut::with_capacity(BLOCK_BYTES);
        }
        self.0.extend_from_slice(payload);
        self.0.split().freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_copy_keeps_its_bytes_across_blocks() {
        let mut arena = PayloadArena::default();
        let lengths = (0..2 * MAX_SHARED_BYTES).step_by(7);
        let payloads = Vec::from_iter(lengths.zip((0..=u8::MAX).cycle()).map(|(len, byte)| vec![byte; len]));
        let copies = Vec::from_iter(payloads.iter().map(|payload| arena.copy(payload)));
        assert_eq!(copies, payloads);
    }
}
