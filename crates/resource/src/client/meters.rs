//! Reports a client's calls and lost grants through the `metrics` crate. `docs/reference/metrics.md` lists the
//! metrics.
//!
//! No metric handle is kept between calls, so the application can install its recorder at any time.

use std::cell::Cell;
use std::sync::{Arc, Once};

use atomix_protocol::{Effect, LocalTime};
use atomix_session::{Session, SessionEnd};
use metrics::{Gauge, IntoF64, Unit, counter, gauge, histogram};

use super::grant::hold::Loss;
use crate::state::resource::kind_name;

const CALL_SECONDS: &str = "atomix_client_call_seconds";
const GRANTS_LOST: &str = "atomix_client_grants_lost_total";

/// A zero that notes whether it was recorded.
///
/// The `metrics` crate can't say whether a recorder is installed, but it converts a value only if there is
/// one. Knowing this lets us skip reading the clock and building labels.
struct Probe<'a>(&'a Cell<bool>);

impl IntoF64 for Probe<'_> {
    fn into_f64(self) -> f64 {
        self.0.set(true);
        0.0
    }
}

/// Returns the gauge of calls in flight, or `None` if this session's metrics aren't recorded.
fn calls_in_flight(session: &dyn Session) -> Option<Gauge> {
    if session.is_internal() {
        return None;
    }
    let is_recorded = Cell::new(false);
    // With a literal name, the macro uses a static key.
    let calls = gauge!("atomix_client_calls_in_flight");
    calls.increment(Probe(&is_recorded));
    is_recorded.get().then(describe).map(|()| calls)
}

fn describe() {
    static DESCRIBED: Once = Once::new();
    DESCRIBED.call_once(|| {
        metrics::describe_gauge!("atomix_client_calls_in_flight", "Calls that are waiting for a result.");
        metrics::describe_histogram!(
            CALL_SECONDS,
            Unit::Seconds,
            "The duration of calls, not counting the wait for a lock or task. The `kind` label is the \
             resource type or `transaction`. The `outcome` label is `done` (even if the resource rejected \
             the call), `not_done`, `unknown`, or `canceled` if the caller stopped waiting."
        );
        metrics::describe_counter!(
            GRANTS_LOST,
            "Locks, permits, leaderships and tasks that were lost. The `reason` label is `revoked` (by an \
             operator), `withdrawn` (by the resource), `session_ended`, or `lapsed` if the cluster didn't \
             confirm the session in time."
        );
    });
}

/// Returns `true` if the application has a metrics recorder, and the session is one of its own.
#[must_use]
pub fn is_metered(session: &dyn Session) -> bool {
    calls_in_flight(session).is_some()
}

/// Measures one call. Dropping the timer before [`CallTimer::stop`] records the call as canceled.
///
/// The measurement is boxed to keep every call's future small.
#[derive(Default)]
pub(crate) struct CallTimer(Option<Box<Measurement>>);

struct Measurement {
    in_flight: Gauge,
    clock: Arc<dyn Session>,
    began: LocalTime,
    kind: &'static str,
    outcome: &'static str,
}

impl CallTimer {
    pub(crate) fn start(session: &Arc<dyn Session>, kind: &'static str) -> Self {
        CallTimer(calls_in_flight(&**session).map(|in_flight| {
            in_flight.increment(1);
            let (clock, began) = (session.clone(), session.now());
            Box::new(Measurement { in_flight, clock, began, kind: kind_name(kind), outcome: "canceled" })
        }))
    }

    pub(crate) fn stop(&mut self, effect: Effect) {
        let Some(mut measurement) = self.0.take() else { return };
        measurement.outcome = match effect {
            Effect::Done => "done",
            Effect::NotDone => "not_done",
            Effect::Unknown => "unknown",
        };
    }
}

impl Drop for Measurement {
    fn drop(&mut self) {
        self.in_flight.decrement(1);
        let time = self.clock.now().since(self.began);
        histogram!(CALL_SECONDS, "kind" => self.kind, "outcome" => self.outcome).record(time);
    }
}

/// Counts a lost grant, unless the application gave it up by closing its client.
pub(crate) fn count_loss(session: &dyn Session, loss: Loss) {
    let reason = match loss {
        Loss::SessionEnded(SessionEnd::Closed) => return,
        // A client stops relying on its session as soon as it asks the cluster to close it.
        Loss::Lapsed if session.valid_until() == LocalTime::ZERO => return,
        Loss::Lapsed => "lapsed",
        Loss::Revoked => "revoked",
        Loss::Withdrawn => "withdrawn",
        Loss::SessionEnded(_) => "session_ended",
    };
    counter!(GRANTS_LOST, "reason" => reason).increment(1);
}
