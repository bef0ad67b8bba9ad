//! One buffer for each thread, in which the encoders write. A short result then costs one allocation of its
//! exact size, where a new buffer would need several.

use std::cell::Cell;

use bytes::Bytes;

/// A larger buffer becomes the result, and is not copied.
const KEPT_BYTES: usize = 8 << 10;

thread_local! {
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Returns an empty buffer. A value whose `Serialize` encodes another one gets a new buffer for that.
pub(super) fn take() -> Vec<u8> {
    SCRATCH.try_with(Cell::take).unwrap_or_default()
}

/// Returns the content of a buffer, and keeps the buffer for the next value.
pub(super) fn finish(mut buffer: Vec<u8>) -> Bytes {
    if buffer.capacity() > KEPT_BYTES {
        return buffer.into();
    }
    let bytes = Bytes::copy_from_slice(&buffer);
    buffer.clear();
    // A destructor may encode a value while its thread ends.
    _ = SCRATCH.try_with(|scratch| scratch.set(buffer));
    bytes
}
