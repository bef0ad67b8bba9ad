//! Reports how many of the process's clients are in each state, through the `metrics` crate.

use std::time::Duration;

use atomix_session::ClientState;
use parking_lot::Mutex;

const SESSIONS: &str = "atomix_client_sessions";
const STATES: [&str; 3] = ["connected", "suspended", "recovering"];

/// How often a client publishes the counts even though they haven't changed. The application may have
/// installed its recorder after the last change.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The number of clients in each of the `STATES`.
static COUNTS: Mutex<[u32; 3]> = Mutex::new([0; 3]);

/// Counts one client under its current state, as a position in `STATES`. The position is `None` if the client
/// is internal or has ended.
pub(crate) struct StateMeter(Mutex<Option<usize>>);

impl StateMeter {
    pub(crate) fn new(is_internal: bool) -> Self {
        if !is_internal {
            COUNTS.lock()[0] += 1;
        }
        StateMeter(Mutex::new((!is_internal).then_some(0)))
    }

    pub(crate) fn set(&self, state: ClientState) {
        let mut position = self.0.lock();
        let Some(before) = *position else { return };
        *position = match state {
            ClientState::Connected { .. } => Some(0),
            ClientState::Suspended => Some(1),
            ClientState::Recovering { .. } => Some(2),
            _ => None,
        };
        let mut counts = COUNTS.lock();
        counts[before] -= 1;
        if let Some(after) = *position {
            counts[after] += 1;
        }
        publish(&counts);
    }
}

pub(crate) fn refresh() {
    publish(&COUNTS.lock());
}

/// The caller must hold the lock on `counts`, so that older counts can't overwrite newer ones.
fn publish(counts: &[u32; 3]) {
    metrics::describe_gauge!(
        SESSIONS,
        "The number of this process's clients whose `state` is `connected`, `suspended` or `recovering`."
    );
    for (state, count) in STATES.into_iter().zip(counts) {
        metrics::gauge!(SESSIONS, "state" => state).set(*count);
    }
}
