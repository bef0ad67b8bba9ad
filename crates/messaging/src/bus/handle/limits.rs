//! The limits of a bus. The page of the module states them for users.

/// Maximum size of a request or answer in bytes.
pub(in crate::bus) const MESSAGE_BYTES: usize = 2 << 20;
/// Default for the bytes of a client's requests that have not ended.
pub(in crate::bus) const UNFINISHED_BYTES: usize = 256 << 20;
/// Bytes of requests that a consumer has not taken, at which a client sends it no more.
pub(in crate::bus) const SENT_BYTES: usize = 4 << 20;
/// Bytes of requests that may wait for the consumers of one name in one client.
pub(in crate::bus) const QUEUE_BYTES: usize = 64 << 20;
/// Further room in that queue for each connected client. So a client that obeys [`SENT_BYTES`] is not
/// refused.
pub(in crate::bus) const QUEUE_BYTES_PER_CALLER: usize = 8 << 20;
/// Bytes of abandoned requests that stay in that queue, for a consumer with nothing else to do. The newest
/// one always stays.
pub(in crate::bus) const ABANDONED_BYTES: usize = 64 << 10;
/// Bytes of answers that a client has not read, at which consumers get no more of its requests.
pub(in crate::bus) const UNREAD_BYTES: usize = 16 << 20;
/// A client that leaves more bytes of its connection unread is disconnected.
pub(in crate::bus) const LINK_BYTES: usize = 256 << 20;

/// Returns the bytes that a request counts for: its message, and its entries in tables.
pub(in crate::bus) fn charge(message: &[u8]) -> usize {
    message.len() + 256
}
