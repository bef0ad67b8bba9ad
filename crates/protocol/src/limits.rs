//! The default values of the limits that apply to clients and servers.
//!
//! Most of these values can be changed through a client or server setting.

use core::time::Duration;

/// The maximum number of voters in a cluster.
pub const VOTERS: usize = 7;
/// The maximum number of cluster members, whatever their roles.
///
/// Each member costs every other member two connections, and adds a record to every configuration.
pub const MEMBERS: usize = 64;
/// The maximum length of an address, in bytes.
///
/// For comparison, a host name has at most 253 bytes. The limit ensures that a configuration with all its
/// members fits in a frame.
pub const ADDRESS_BYTES: usize = 512;
/// The maximum number of resource types that a server may announce to other servers.
pub const KINDS: usize = 1_024;
/// The interval at which the leader sends heartbeats.
pub const HEARTBEAT: Duration = Duration::from_millis(50);
/// The minimum and maximum election timeout. Each timeout is chosen randomly from this range.
pub const ELECTION_TIMEOUT: (Duration, Duration) = (Duration::from_millis(300), Duration::from_millis(600));
/// The session timeout that a client requests by default.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest session timeout that a server allows.
pub const SESSION_TIMEOUT_MIN: Duration = Duration::from_millis(200);
/// The longest session timeout that a server allows.
pub const SESSION_TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// How long a restored cluster waits before its locks are valid, unless the longest session timeout was
/// lowered. This covers the default session of every client, including those that use HTTP.
pub const RESTORE_WAIT: Duration = Duration::from_secs(30);
/// The memory that a server needs, as a multiple of its state's size. A server holds two copies of the state
/// while it installs a snapshot, and the remainder covers the log, requests and allocator overhead.
pub const MEMORY_PER_STATE: u64 = 3;
/// The longest session timeout for a client that only has permission to read.
///
/// This is also the longest time for which such a client can delay a writer.
pub const READER_SESSION_TIMEOUT: Duration = SESSION_TIMEOUT;
/// The largest fraction by which any clock is assumed to run faster or slower than real time.
pub const CLOCK_DRIFT: f64 = 0.05;
/// The maximum clock drift, [`CLOCK_DRIFT`], in parts per million.
pub const CLOCK_DRIFT_PPM: u32 = 50_000;
/// The timeout for the handshake on a new connection.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a connection attempt.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of a frame, in bytes.
pub const FRAME_BYTES: usize = 4 << 20;
/// The maximum size of the body of a command or query, in bytes.
pub const COMMAND_BYTES: usize = 1 << 20;
/// The highest value to which you can set the maximum command size.
///
/// An event that carries two values of this size, the old one and the new one, still fits within
/// [`ROOM_ENTRY_BYTES`].
pub const COMMAND_BYTES_MAX: usize = 1_664 << 10;
/// The lowest value to which you can set the maximum command size.
///
/// The commands that Atomix itself sends fit within this size.
pub const COMMAND_BYTES_MIN: usize = COMMAND_BYTES;
/// The maximum size of a response to a command or query, in bytes. A transport with larger frames allows
/// larger responses.
pub const REPLY_BYTES: usize = FRAME_BYTES - crate::oversize::HEADER_BYTES;
/// The maximum nesting depth of options, lists, maps and enum variants in postcard data that a client sends
/// or reads.
pub const NESTING: usize = 20_000;
/// Limits how many items in the lists and maps of a postcard value may encode to zero bytes, as `()` does.
/// The limit applies to data that a client sends or reads.
pub const EMPTY_ITEMS: u64 = 1 << 22;
/// The maximum length of a key, in bytes.
pub const KEY_BYTES: usize = 64 << 10;
/// The maximum length of a resource path, in bytes.
pub const PATH_BYTES: usize = 512;
/// The maximum size of the log entries in one `AppendEntries` message, in bytes. An entry that is larger than
/// this is sent in a message by itself.
pub const APPEND_BYTES: u64 = 1 << 20;
/// The maximum number of `AppendEntries` messages in flight to one follower.
pub const APPENDS_IN_FLIGHT: usize = 64;
/// The maximum size of the log entries in flight to one follower, in bytes.
pub const APPEND_BYTES_IN_FLIGHT: u64 = 8 << 20;
/// The size of the chunks in which a leader sends a snapshot, in bytes.
pub const SNAPSHOT_CHUNK_BYTES: usize = 256 << 10;
/// The maximum amount of snapshot data in flight to one follower, in bytes.
pub const SNAPSHOT_BYTES_IN_FLIGHT: u64 = 2 << 20;
/// The maximum number of commands that a session can have in flight.
pub const COMMANDS_IN_FLIGHT: u64 = 1_024;
/// The number of extra commands that a session can have in flight, reserved for the releases and
/// cancellations that `Drop` implementations send.
pub const COMMANDS_RESERVED: u64 = 64;
/// A client pauses sending commands once it has this many bytes of them in flight. The same limit applies to
/// queries.
pub const REQUEST_BYTES_IN_FLIGHT: usize = 4 << 20;
/// The pause between two checks that all members have identical copies of the resources.
pub const COMPARE_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of bytes that a client can have queued in calls that it hasn't sent yet. Calls beyond
/// this limit fail as *not done*.
pub const WAITING_BYTES: usize = 1 << 30;
/// The overhead that is counted for each queued call in addition to its body, in bytes.
pub const WAITING_CALL_BYTES: usize = 256;
/// Once a client has this many bytes of unacknowledged responses, the server pauses sending it query
/// responses and large command responses.
pub const RESULT_BYTES_IN_FLIGHT: u64 = 8 << 20;
/// The base limit on the number of unacknowledged events in a session.
///
/// A server adds most of [`ROOM_EVENTS`] to this number, and ends a session that exceeds the total.
pub const OUTBOX_EVENTS: u64 = 10_000;
/// The base limit on the size of the unacknowledged events in a session, in bytes.
///
/// A server adds most of [`ROOM_BYTES`] to this number.
pub const OUTBOX_BYTES: u64 = 16 << 20;
/// The maximum size of the events that one log entry publishes to one session, in bytes.
///
/// These events are sent in a single frame. Identical event bodies are counted only once.
pub const EVENT_BYTES: usize = 3 << 20;
/// A session stops receiving optional events once it has this many unacknowledged events. An event is
/// *optional* if the client is allowed to miss it.
///
/// The value is lower than [`OUTBOX_EVENTS`], so that a client that reads optional events slowly doesn't lose
/// its session. Every server must make the same decision, so the value will never change.
pub const OPTIONAL_EVENTS: u64 = OUTBOX_EVENTS / 2;
/// A session stops receiving optional events once its unacknowledged events total this many bytes. See
/// [`OPTIONAL_EVENTS`].
pub const OPTIONAL_EVENTS_BYTES: u64 = OUTBOX_BYTES / 2;
/// The maximum size of the optional events that one log entry publishes to a session, in bytes.
///
/// The other half of [`EVENT_BYTES`] is reserved for events that the client must receive.
pub const OPTIONAL_ENTRY_BYTES: u64 = EVENT_BYTES as u64 / 2;
/// The number of unacknowledged events that a session can have before it stops receiving optional events.
/// This limit applies once all servers support the `(event room)` feature.
///
/// This value then replaces [`OPTIONAL_EVENTS`]. The events of in-flight writes count too, because their
/// acknowledgments come after those writes in the log. Every server must make the same decision, so the value
/// will never change.
pub const ROOM_EVENTS: u64 = 16_384;
/// The limit that replaces [`OPTIONAL_EVENTS_BYTES`] once all servers support the `(event room)` feature.
pub const ROOM_BYTES: u64 = 32 << 20;
/// The limit that replaces [`OPTIONAL_ENTRY_BYTES`] once all servers support the `(event room)` feature.
///
/// The limit is large enough for the old and new values of a write, plus the values that expire in the same
/// log entry.
pub const ROOM_ENTRY_BYTES: u64 = 7 << 19;
/// The limit that replaces [`EVENT_BYTES`] once all servers support the `(event room)` feature.
pub const ROOM_FRAME_BYTES: usize = FRAME_BYTES - (64 << 10);
/// A suitable capacity for a short queue that passes items from a handle to the application.
///
/// The event streams that handles return use [`STREAM_EVENTS`] instead.
pub const HANDLE_QUEUE: usize = 1_024;
/// The maximum number of events that a stream buffers for the application.
///
/// If another event arrives while the buffer is full, the stream closes and reports that it lagged.
pub const STREAM_EVENTS: usize = 65_536;
/// The maximum size of the encoded events that a stream buffers for the application, in bytes.
///
/// If an event would exceed this limit, the stream closes and reports that it lagged.
pub const STREAM_BYTES: usize = 64 << 20;
/// The maximum number of requests that can wait for one lock.
pub const LOCK_WAITERS: usize = 10_000;
/// The maximum number of open sessions in a cluster.
pub const SESSIONS: usize = 65_536;
/// The number of bytes of log entries that a server keeps in memory.
pub const LOG_MEMORY_BYTES: u64 = 64 << 20;
/// The number of bytes of log entries that a server keeps even though its newest snapshot already includes
/// them.
///
/// These entries let a follower that is slightly behind catch up without receiving the snapshot.
pub const LOG_TAIL_BYTES: u64 = 16 << 20;
/// The size of a log segment file, in bytes.
pub const SEGMENT_BYTES: u64 = 64 << 20;
/// The number of bytes that the log normally grows by between snapshots.
///
/// A server takes a snapshot when the log since the previous snapshot is larger than both this value and that
/// snapshot.
pub const SNAPSHOT_LOG_BYTES: u64 = 64 << 20;
/// The port on which a server listens by default.
pub const PORT: u16 = 8_700;
/// The maximum time that a read waits for the server to apply the log entry or command that the read depends
/// on.
pub const READ_WAIT: Duration = Duration::from_secs(5);
/// How long a call into a resource's code can run before the server considers it hung.
pub const RESOURCE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the size of the largest command that a server accepts, given its configured command limit.
///
/// The server allows an extra 8 KiB per MiB. Imports need this headroom because they send each value along
/// with its history, such as a task's errors.
#[doc(hidden)]
#[must_use]
pub const fn with_headroom(command_bytes: usize) -> usize {
    command_bytes.saturating_add(command_bytes / 128)
}

/// Returns the configured command limit that corresponds to a result of [`with_headroom`].
#[doc(hidden)]
#[must_use]
pub const fn without_headroom(accepted_bytes: usize) -> usize {
    accepted_bytes - accepted_bytes / 129
}
