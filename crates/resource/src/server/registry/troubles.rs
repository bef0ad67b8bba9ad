//! Finds the resources that wait for an operator, and the queues for metrics.

use std::ops::Bound;

use atomix_protocol::ClusterTime;
use atomix_protocol::trouble::{FindTroubles, Trouble, TroublePage};
use atomix_session::QueuePage;

use super::state::State;

/// Maximum number of resources that one query looks at, so that it does not stall the server.
const MAX_EXAMINED: usize = 5_000;
/// Maximum number of troubles in one answer. With the longest paths and reasons, they fit a frame.
const MAX_FOUND: usize = 100;
/// Maximum number of queues in one page.
const MAX_QUEUES: usize = 500;

impl State {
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
