//! The IDs that let a waiting call continue in the next session without being charged twice.

use std::sync::Arc;

use atomix_resource::Session;
use parking_lot::Mutex;

use crate::rate_limiter::op::Digest;

/// A client's series of IDs. It needs one for each call that is waiting at the same time.
#[derive(Default)]
struct Series {
    started: u64,
    /// The next ID of each series that no call is using.
    idle: Vec<Digest>,
}

/// An ID that no other call of any client has. Dropping it lets another call continue its series.
pub(super) struct OwnId {
    pub(super) id: Digest,
    series: Arc<Mutex<Series>>,
}

impl OwnId {
    /// Returns `None` if the client ends with its session, because it then never repeats a call.
    pub(super) fn new(session: &dyn Session) -> Option<Self> {
        let series = session.client()?.locals()?.kept::<Mutex<Series>>();
        let idle = series.lock().idle.pop();
        let id = idle.unwrap_or_else(|| {
            let (session, mut series) = (session.id(), series.lock());
            series.started += 1;
            Digest::of([session.0, series.started].map(u64::to_le_bytes).as_flattened()).start_series()
        });
        Some(OwnId { id, series })
    }
}

impl Drop for OwnId {
    fn drop(&mut self) {
        self.series.lock().idle.extend(self.id.next_in_series());
    }
}
