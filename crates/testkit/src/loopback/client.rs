//! The client's part of a loop-back session.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix_protocol::{Index, InstanceId, LocalTime, Sequence, limits};
use atomix_session::{EventSink, SessionState};
use tokio::sync::watch;

/// The client's part of a session.
pub(super) struct Client {
    pub(super) state: watch::Sender<SessionState>,
    pub(super) timeout: Duration,
    /// The last sequence submitted.
    pub(super) sequence: Sequence,
    /// Time of the last contact with the leader. Invariant: equal to the present, unless the client is
    /// silent.
    pub(super) heard: LocalTime,
    pub(super) silent: bool,
    /// Whether the client takes no events.
    pub(super) is_muted: bool,
    /// Index of the last event that the subscribers have received.
    pub(super) delivered: Index,
    /// Subscribers by a unique number, with the instance whose events they want.
    pub(super) sinks: BTreeMap<u64, (InstanceId, EventSink)>,
    pub(super) last_sink: u64,
}

impl Client {
    /// Returns the time up to which the session is certainly open, even if the clocks drift apart.
    pub(super) fn valid_until(&self) -> LocalTime {
        self.heard + self.timeout.mul_f64((1.0 - limits::CLOCK_DRIFT) / (1.0 + limits::CLOCK_DRIFT))
    }
}
