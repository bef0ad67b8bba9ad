//! Finds the resources that need an operator's attention, and collects the metrics of queues.

use std::ops::Bound;

use atomix_protocol::ClusterTime;
use atomix_protocol::trouble::{FindTroubles, Trouble, TroublePage};
use atomix_session::QueuePage;

use super::state::State;

/// The maximum number of resources that one query examines, so that it doesn't stall the server.
const MAX_EXAMINED: usize = 5_000;
/// The maximum number of problems in one response. This many fit in a frame even with the longest paths and
/// reasons.
const MAX_FOUND: usize = 100;
/// The maximum number of queues in one page.
const MAX_QUEUES: usize = 500;

impl State {
    /// Returns the next page of resources that are stopped or have dead tasks.
    pub(crate) fn troubles(&self, query: &FindTroubles) -> TroublePage {
        let mut page = TroublePage::default();
        let behind = self.paths.range::<_, str>((Bound::Excluded(query.after.as_str()), Bound::Unbounded));
        for (examined, (path, resource)) in (1..).zip(behind) {
            let mut trouble = Trouble::default();
            trouble.stop_reason = self.stopped.get(resource).map(|stopped| stopped.reason.clone());
            let gauges =
                self.resources.get(resource).and_then(|slot| slot.machine.queue_gauges(ClusterTime::ZERO));
            trouble.dead_tasks = gauges.map_or(0, |gauges| gauges.dead);
            if trouble != Trouble::default() {
                trouble.path = path.to_string();
                page.troubles.push(trouble);
            }
            if examined == MAX_EXAMINED || page.troubles.len() == MAX_FOUND {
                page.next = Some(FindTroubles::after(path));
                break;
            }
        }
        page
    }

    pub(super) fn queues(&self, after: &str, now: ClusterTime) -> QueuePage {
        let mut page = QueuePage::default();
        let behind = self.paths.range::<_, str>((Bound::Excluded(after), Bound::Unbounded));
        for (examined, (path, resource)) in (1..).zip(behind) {
            let gauges = self.resources.get(resource).and_then(|slot| slot.machine.queue_gauges(now));
            page.queues.extend(gauges.map(|gauges| (path.clone(), gauges)));
            if examined == MAX_EXAMINED || page.queues.len() == MAX_QUEUES {
                page.next = Some(path.clone());
                break;
            }
        }
        page
    }
}
