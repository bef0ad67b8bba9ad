//! The state that a real client would keep for a loopback session.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix_protocol::{EntryNumber, InstanceId, LocalTime, Sequence, limits};
use atomix_session::{EventSink, SessionState};
use tokio::sync::watch;

/// The client-side state of one session.
pub(super) struct Client {
    pub(super) state: watch::Sender<SessionState>,
    pub(super) timeout: Duration,
    /// The sequence number of the last command that was submitted.
    pub(super) sequence: Sequence,
    /// When the leader last heard from the client. This is always the current time, unless `silent` is set.
    pub(super) heard: LocalTime,
    /// Whether the client has stopped sending keep-alives, because its session is expiring or has ended.
    pub(super) silent: bool,
    /// Whether the test paused event delivery with `Loopback::mute`.
    pub(super) is_muted: bool,
    /// The entry number of the last event that was delivered to the subscribers.
    pub(super) delivered: EntryNumber,
    /// The subscribers, keyed by a unique number. Each receives the events of one instance.
    pub(super) sinks: BTreeMap<u64, (InstanceId, EventSink)>,
    pub(super) last_sink: u64,
}

impl Client {
    /// Returns the time until which the session is guaranteed to be open, allowing for clock drift.
    pub(super) fn valid_until(&self) -> LocalTime {
        self.heard + self.timeout.mul_f64((1.0 - limits::CLOCK_DRIFT) / (1.0 + limits::CLOCK_DRIFT))
    }
}
