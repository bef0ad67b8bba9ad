//! A per-thread buffer that the encoders reuse. Encoding a short value then needs only one allocation of
//! exactly the right size, whereas a new buffer would have to grow several times.

use std::cell::Cell;

use bytes::Bytes;

/// The maximum capacity of a buffer that is kept for reuse. A larger buffer is returned to the caller, which
/// also avoids copying its contents.
const KEPT_BYTES: usize = 8 << 10;

thread_local! {
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Takes this thread's empty buffer. If it is already in use, because a `Serialize` implementation encodes
/// another value, this returns a new one.
pub(super) fn take() -> Vec<u8> {
    SCRATCH.try_with(Cell::take).unwrap_or_default()
}

/// Returns the buffer's contents, and keeps the buffer for the next value unless it is large.
pub(super) fn finish(mut buffer: Vec<u8>) -> Bytes {
    if buffer.capacity() > KEPT_BYTES {
        return buffer.into();
    }
    let bytes = Bytes::copy_from_slice(&buffer);
    buffer.clear();
    // The thread-local may already be gone if a destructor encodes a value while its thread exits.
    _ = SCRATCH.try_with(|scratch| scratch.set(buffer));
    bytes
}
