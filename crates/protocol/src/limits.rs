//! Default values of all limits that clients, servers or users care about. Most are settings of a higher
//! layer.

use core::time::Duration;

/// Maximum number of voters of a cluster.
pub const VOTERS: usize = 7;
/// Maximum number of members, of any kind. Each costs every other member two links and a record in every configuration.
pub const MEMBERS: usize = 64;
/// Maximum length of an address in bytes. A host name has at most 253. With this bound, a configuration of
/// all members fits in a frame.
pub const ADDRESS_BYTES: usize = 512;
/// Maximum number of kinds of resources that one server may announce to others.
pub const KINDS: usize = 1_024;
/// Interval between heartbeats of a leader.
pub const HEARTBEAT: Duration = Duration::from_millis(50);
/// Minimum and maximum election timeout. Each timer is drawn at random from this range.
pub const ELECTION_TIMEOUT: (Duration, Duration) = (Duration::from_millis(300), Duration::from_millis(600));
/// Session timeout unless the client chooses one.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum session timeout that a server grants.
pub const SESSION_TIMEOUT_MIN: Duration = Duration::from_millis(200);
/// Maximum session timeout that a server grants.
pub const SESSION_TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// Maximum session timeout of a client that may only read, and so the maximum time for which it delays a
/// writer.
pub const READER_SESSION_TIMEOUT: Duration = SESSION_TIMEOUT;
/// Bound on how much faster or slower than real time any clock runs (ρ).
pub const CLOCK_DRIFT: f64 = 0.05;
/// The same bound in parts per million.
pub const CLOCK_DRIFT_PPM: u32 = 50_000;
/// Timeout for a handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a connection attempt.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum frame size in bytes.
pub const FRAME_BYTES: usize = 4 << 20;
/// Maximum size of the body of a command or query in bytes.
pub const COMMAND_BYTES: usize = 1 << 20;
/// Highest setting for the maximum command size. An event with two such values, the old and the new one,
/// still fits into [`ROOM_ENTRY_BYTES`].
pub const COMMAND_BYTES_MAX: usize = 1_664 << 10;
/// Lowest setting for the maximum command size. The library's own commands fit into it.
pub const COMMAND_BYTES_MIN: usize = COMMAND_BYTES;
/// Maximum size of a reply to a command or query in bytes, unless the transport has longer frames.
pub const REPLY_BYTES: usize = FRAME_BYTES - crate::oversize::HEADER_BYTES;
/// Maximum number of levels of options, lists, maps and variants in postcard that a client sends or reads.
pub const NESTING: usize = 20_000;
/// Maximum number of items without bytes, such as `()`, in the lists and maps of postcard that a client sends or reads.
pub const EMPTY_ITEMS: u64 = 1 << 22;
/// Maximum length of a key in bytes.
pub const KEY_BYTES: usize = 64 << 10;
/// Maximum length of a path in bytes.
pub const PATH_BYTES: usize = 512;
/// Maximum bytes of entries in one AppendEntries. A single larger entry is sent alone.
pub const APPEND_BYTES: u64 = 1 << 20;
/// Maximum number of AppendEntries in flight to one follower.
pub const APPENDS_IN_FLIGHT: usize = 64;
/// Maximum entry bytes in flight to one follower.
pub const APPEND_BYTES_IN_FLIGHT: u64 = 8 << 20;
/// Size of an InstallSnapshot chunk in bytes.
pub const SNAPSHOT_CHUNK_BYTES: usize = 256 << 10;
/// Maximum snapshot bytes in flight to one follower.
pub const SNAPSHOT_BYTES_IN_FLIGHT: u64 = 2 << 20;
/// Maximum number of commands in flight per session.
pub const COMMANDS_IN_FLIGHT: u64 = 1_024;
/// Additional commands in flight, reserved for releases and cancels that are sent from `Drop`.
pub const COMMANDS_RESERVED: u64 = 64;
/// A client sends no further command while this many bytes of commands are in flight. The same holds for
/// queries.
pub const REQUEST_BYTES_IN_FLIGHT: usize = 4 << 20;
/// Pause between two comparisons of all members' copies of the resources.
pub const COMPARE_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum bytes of calls that wait at a client for their turn. Beyond it, calls end as *not done*.
pub const WAITING_BYTES: usize = 1 << 30;
/// Bytes that a waiting call counts beside its body.
pub const WAITING_CALL_BYTES: usize = 256;
/// A server holds back answers and large replies while a client has not confirmed this many bytes of them.
pub const RESULT_BYTES_IN_FLIGHT: u64 = 8 << 20;
/// Maximum number of unacknowledged events of a session. Beyond it, the session ends. A server adds most of
/// [`ROOM_EVENTS`].
pub const OUTBOX_EVENTS: u64 = 10_000;
/// Maximum bytes of unacknowledged events of a session. A server adds most of [`ROOM_BYTES`].
pub const OUTBOX_BYTES: u64 = 16 << 20;
/// Maximum bytes of events that one entry publishes to one session. They travel in one frame. Equal bodies count
/// once.
pub const EVENT_BYTES: usize = 3 << 20;
/// With this many unacknowledged events, a session gets no more events that clients may miss. The value is
/// below [`OUTBOX_EVENTS`], so that a client that is slow to read such events keeps its session. All replicas
/// must decide alike, so the value never changes.
pub const OPTIONAL_EVENTS: u64 = OUTBOX_EVENTS / 2;
/// The same threshold in bytes.
pub const OPTIONAL_EVENTS_BYTES: u64 = OUTBOX_BYTES / 2;
/// Maximum bytes of events that a client may miss in one entry. The other half of the frame is for the events
/// that it must get.
pub const OPTIONAL_ENTRY_BYTES: u64 = EVENT_BYTES as u64 / 2;
/// Takes the place of [`OPTIONAL_EVENTS`] once all servers have the level `(event room)`. Writes in flight
/// count too, because the acknowledgements follow them in the log. All replicas must decide alike, so the
/// value never changes.
pub const ROOM_EVENTS: u64 = 16_384;
/// Takes the place of [`OPTIONAL_EVENTS_BYTES`] at that level.
pub const ROOM_BYTES: u64 = 32 << 20;
/// Takes the place of [`OPTIONAL_ENTRY_BYTES`] at that level. It holds the old and the new value of a write,
/// and the values that expire in the same entry.
pub const ROOM_ENTRY_BYTES: u64 = 7 << 19;
/// Takes the place of [`EVENT_BYTES`] at that level.
pub const ROOM_FRAME_BYTES: usize = FRAME_BYTES - (64 << 10);
/// Capacity for a short queue between a handle and the program. The streams of handles have
/// [`STREAM_EVENTS`].
pub const HANDLE_QUEUE: usize = 1_024;
/// Maximum number of events that wait in a stream for the program. The next event ends the stream as lagged.
pub const STREAM_EVENTS: usize = 65_536;
/// Maximum bytes of encoded events that wait in a stream for the program. An event that exceeds it ends the
/// stream as lagged.
pub const STREAM_BYTES: usize = 64 << 20;
/// Maximum number of requests that wait for one lock.
pub const LOCK_WAITERS: usize = 10_000;
/// Maximum number of open sessions.
pub const SESSIONS: usize = 65_536;
/// Bytes of log that consensus keeps in memory.
pub const LOG_MEMORY_BYTES: u64 = 64 << 20;
/// Bytes of entries kept before the newest snapshot's index, for followers that are a little behind.
pub const LOG_TAIL_BYTES: u64 = 16 << 20;
/// Size of a log segment file in bytes.
pub const SEGMENT_BYTES: u64 = 64 << 20;
/// A snapshot is due when the log since the last one is longer than both this and the last snapshot.
pub const SNAPSHOT_LOG_BYTES: u64 = 64 << 20;
/// Default port of a server.
pub const PORT: u16 = 8_700;
/// Maximum time that a read waits until the server has applied the index or command that it names.
pub const READ_WAIT: Duration = Duration::from_secs(5);
/// Time after which a server regards a call of a resource as hung.
pub const RESOURCE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the size of the longest command that a server accepts with this setting: 8 KiB more for each MiB. An
/// import needs them, because it sends a value with its history, such as the errors of a task.
#[doc(hidden)]
#[must_use]
pub const fn with_headroom(command_bytes: usize) -> usize {
    command_bytes.saturating_add(command_bytes / 128)
}

/// Returns the setting for a result of [`with_headroom`].
#[doc(hidden)]
#[must_use]
pub const fn without_headroom(accepted_bytes: usize) -> usize {
    accepted_bytes - accepted_bytes / 129
}
