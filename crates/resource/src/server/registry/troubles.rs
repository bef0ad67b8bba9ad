//! Finds the resources that need an operator's attention, and collects the metrics of queues and journals.

use std::ops::Bound;

use atomix_protocol::trouble::{FindTroubles, Trouble, TroublePage};
use atomix_protocol::{ClusterTime, codec};
use atomix_session::QueuePage;
use bytes::Bytes;

use super::state::State;

/// The maximum number of resources that one query examines, so that it doesn't stall the server.
const MAX_EXAMINED: usize = 5_000;
/// The maximum number of problems in one response. This many fit in a frame even with the longest paths and
/// reasons.
const MAX_FOUND: usize = 100;
/// A page ends once it has this many queues, journals and named readers.
const MAX_QUEUES: usize = 500;

impl State {
    /// Encodes the next page of troubles. The last page is followed by the usage of the space for idempotency
    /// records, which older clients ignore.
    pub(crate) fn answer_troubles(&self, query: &FindTroubles, now: ClusterTime) -> Bytes {
        let page = self.troubles(query);
        let usage = page.next.is_none().then(|| codec::to_bytes(&self.idempotency.usage(now)));
        [page.encode(), usage.unwrap_or_default()].concat().into()
    }

    /// Returns the next page of resources that are stopped or have dead tasks.
    fn troubles(&self, query: &FindTroubles) -> TroublePage {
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
        let mut of_journals = 0;
        let behind = self.paths.range::<_, str>((Bound::Excluded(after), Bound::Unbounded));
        for (examined, (path, resource)) in (1..).zip(behind) {
            let slot = self.resources.get(resource);
            let gauges = slot.and_then(|slot| slot.machine.queue_gauges(now));
            page.queues.extend(gauges.map(|gauges| (path.clone(), gauges)));
            if let Some(gauges) = slot.and_then(|slot| slot.machine.journal_gauges(now)) {
                of_journals += 1 + gauges.readers.len();
                page.journals.push((path.clone(), gauges));
            }
            if examined == MAX_EXAMINED || page.queues.len() + of_journals >= MAX_QUEUES {
                page.next = Some(path.clone());
                break;
            }
        }
        page
    }
}
