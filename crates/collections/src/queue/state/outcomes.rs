//! Outcomes for submitters without a session, which may ask any server, and may ask late.

use std::time::Duration;

use atomix_resource::parts::Deadlines;
use atomix_resource::{
    Answer, Apply, ClusterTime, CommandContext, Context, Index, QueryContext, TimerId, memory, ordered,
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::Queue;
use crate::queue::op::{AddTracked, Outcome, Rejected, Submitted, Track, Tracking};

/// Time for which an outcome stays after its task has left the queue. A retry of the submission may take as long.
const KEPT_FOR: Duration = Duration::from_secs(600);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Outcomes {
    /// The tracked tasks that are in the queue, also the dead ones.
    #[serde(with = "ordered")]
    present: OrdMap<Index, ()>,
    #[serde(with = "ordered")]
    ended: OrdMap<Index, Outcome>,
    /// Invariant: has the keys of `ended`.
    expiry: Deadlines<Index>,
}

impl Outcomes {
    pub(super) fn is_empty(&self) -> bool {
        self.present.is_empty() && self.ended.is_empty()
    }

    /// Counts an outcome from its submission on, because no quota may refuse the end of a task.
    pub(super) fn memory(&self) -> usize {
        let each = memory::item::<(Index, Outcome)>() + 2 * memory::item::<(Index, ClusterTime)>();
        (self.present.len() + self.ended.len()) * each
    }

    pub(super) fn present(&self) -> impl Iterator<Item = &Index> {
        self.present.keys()
    }

    pub(super) fn record(&mut self, cx: &mut Context<'_>, id: Index, outcome: Outcome) {
        if outcome != Outcome::Dead && self.present.remove(&id).is_some() {
            self.ended.insert(id, outcome);
            self.expiry.set(cx, id, KEPT_FOR);
        }
    }

    pub(super) fn expire(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        while let Some(id) = self.expiry.next_due(cx, timer) {
            self.ended.remove(&id);
        }
    }
}

impl Apply<AddTracked> for Queue {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        AddTracked { task, extras }: AddTracked,
    ) -> Result<Submitted, Rejected> {
        self.extend();
        let submitted = self.enqueue(cx, vec![(task, extras)], None)?[0];
        self.outcomes.present.insert(submitted.id, ());
        Ok(submitted)
    }
}

impl Answer<Track> for Queue {
    fn answer(&self, _: &QueryContext, Track { task: id }: Track) -> Tracking {
        if !self.outcomes.present.contains_key(&id) {
            return self.outcomes.ended.get(&id).copied().map_or(Tracking::Untracked, Tracking::Ended);
        }
        if self.dead.contains_key(&id) { Tracking::Ended(Outcome::Dead) } else { Tracking::Pending }
    }
}
