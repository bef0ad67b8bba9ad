//! Finds the resources that wait for an operator.

use std::ops::Bound;

use atomix_protocol::trouble::{FindTroubles, Trouble, TroublePage};

use super::state::State;

/// Most resources that one query looks at, so that it does not stall the server.
const MOST_EXAMINED: usize = 5_000;
/// Most troubles in one answer. With the longest paths and reasons, they fit a frame.
const MOST_FOUND: usize = 100;

impl State {
    pub(crate) fn troubles(&self, query: &FindTroubles) -> TroublePage {
        let mut page = TroublePage::default();
        let behind = self.paths.range::<_, str>((Bound::Excluded(query.after.as_str()), Bound::Unbounded));
        for (examined, (path, resource)) in (1..).zip(behind) {
            let mut trouble = Trouble::default();
            trouble.stop_reason = self.stopped.get(resource).map(|stopped| stopped.reason.clone());
            trouble.dead_tasks = self.resources.get(resource).map_or(0, |slot| slot.machine.dead_tasks());
            if trouble != Trouble::default() {
                trouble.path = path.to_string();
                page.troubles.push(trouble);
            }
            if examined == MOST_EXAMINED || page.troubles.len() == MOST_FOUND {
                page.next = Some(FindTroubles::after(path));
                break;
            }
        }
        page
    }
}
