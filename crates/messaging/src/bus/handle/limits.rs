//! The size limits of a bus. The `bus` module's documentation describes them for users.

/// The maximum number of unanswered requests to a consumer whose `Frame::OFFER` hasn't arrived yet.
pub(in crate::bus) const SENT_BEFORE_OFFER: usize = 1_024;
/// The maximum size of a request or response, in bytes.
pub(in crate::bus) const MESSAGE_BYTES: usize = 2 << 20;
/// The default limit on the total size of a client's unfinished requests.
pub(in crate::bus) const UNFINISHED_BYTES: usize = 256 << 20;
/// A client stops sending to a consumer once this many bytes of its own requests may still be in that
/// consumer's queue.
pub(in crate::bus) const SENT_BYTES: usize = 4 << 20;
/// The base limit on the size of the requests that are queued for one name in one client.
pub(in crate::bus) const QUEUE_BYTES: usize = 64 << 20;
/// How much a queue's limit grows for each connected client, so that a client that respects [`SENT_BYTES`]
/// doesn't have its requests rejected.
pub(in crate::bus) const QUEUE_BYTES_PER_CALLER: usize = 8 << 20;
/// How many bytes of abandoned requests a queue keeps in case a consumer has nothing else to do. The newest
/// abandoned request is kept even if it exceeds this limit.
pub(in crate::bus) const ABANDONED_BYTES: usize = 64 << 10;
/// Once a client has this many bytes of unread responses, consumers stop receiving its requests.
pub(in crate::bus) const UNREAD_BYTES: usize = 16 << 20;
/// A client is disconnected if more than this many bytes are waiting to be sent to it.
pub(in crate::bus) const LINK_BYTES: usize = 256 << 20;

/// Returns the size of a request for the purpose of these limits, which is the length of its message plus a
/// fixed overhead.
pub(in crate::bus) fn charge(message: &[u8]) -> usize {
    message.len() + 256
}
