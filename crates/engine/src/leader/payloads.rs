//! Copies commands out of their receive buffers before the leader logs them.
//!
//! A command arrives as a slice of a receive buffer. Storing that slice in the log would keep the whole
//! buffer alive, including any queries and rejected commands, while only the slice would count toward the
//! log's memory limit.
//!
//! Even a command that seems to fill its buffer is copied, because a slice doesn't reveal the buffer's size.
//! For example, the only frame in a batch may share its buffer with a megabyte of an incomplete frame.

use bytes::{Bytes, BytesMut};

/// The size of a block that small commands share. The log frees its entries in order, so all commands in a
/// block are freed at about the same time.
const BLOCK_BYTES: usize = 32 << 10;
/// The size of the largest command that goes into a shared block. This limits the space wasted at the end of
/// each block.
const MAX_SHARED_BYTES: usize = 1 << 10;

/// Packs small commands into shared blocks to save allocations. Holds the unused remainder of the current
/// block.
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
