//! The part of a queue's snapshot that version 0.3.0 added.

use std::borrow::Cow;

use atomix_resource::parts::Deadlines;
use atomix_resource::{Caller, ClusterTime, Index, SessionId, ordered};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::Queue;
use super::claimer::Skill;
use super::results::Results;
use super::undo::Undos;
use super::worklog::Worklog;
use crate::queue::op::{Kept, Policy};

/// The fields that are small enough for an export to read at once.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) policy: Policy,
    pub(super) has_undo_handler: bool,
    skills: Vec<(Caller, Skill)>,
    /// The workers whose records say that they know steps.
    workers: Vec<SessionId>,
    results_alarm: Deadlines<()>,
    regrouping: Deadlines<[u8; 16]>,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(super) struct StepsForm<'a> {
    head: Head,
    /// The worklogs of the waiting, in-progress and dead tasks. Each list is ordered by task ID.
    worklogs: [Vec<(Index, Cow<'a, Worklog>)>; 3],
    #[serde(with = "ordered")]
    results: OrdMap<Index, (ClusterTime, Kept)>,
}

impl<'a> StepsForm<'a> {
    pub(super) fn of(queue: &'a Queue) -> Option<Self> {
        let skills = queue.extension.claims.iter().map(|(claim, claimer)| (*claim, claimer.skill));
        let workers = queue.workers.records().iter().filter(|(_, record)| record.knows_steps);
        let head = Head {
            policy: queue.policy,
            has_undo_handler: queue.undos.has_handler,
            skills: skills.filter(|(_, skill)| *skill != Skill::Plain).collect(),
            workers: workers.map(|(worker, _)| *worker).collect(),
            results_alarm: queue.results.alarm.clone(),
            regrouping: queue.regrouping.clone(),
        };
        let worklogs = [queue.waiting.tasks(), &queue.in_hand, &queue.dead].map(|tasks| {
            tasks.iter().filter_map(|(id, task)| Some((*id, Cow::Borrowed(task.worklog()?)))).collect()
        });
        let form = Self { head, worklogs, results: queue.results.kept().clone() };
        (form != Self::default()).then_some(form)
    }

    /// Restores this state. The tasks and the worker records must have been restored first.
    pub(super) fn restore(self, queue: &mut Queue) {
        let Head { policy, has_undo_handler, skills, workers, results_alarm, regrouping } = self.head;
        queue.regrouping = regrouping;
        queue.policy = policy;
        for (claim, skill) in skills {
            if let Some(claimer) = queue.extension.claims.get_mut(&claim) {
                claimer.skill = skill;
            }
        }
        for worker in workers {
            queue.workers.change(worker, |record| record.knows_steps = true);
        }
        for (id, stored) in self.worklogs.into_iter().flatten() {
            queue.change_worklog(id, |worklog| *worklog = stored.into_owned());
        }
        queue.undos = Undos::of(has_undo_handler, queue.dead.iter());
        // Whether an undo handler is suspect depends on its task's worklog.
        for owner in Vec::from_iter(queue.grants.keys().copied()) {
            queue.review_suspect(owner);
        }
        queue.results = Results::of(self.results, results_alarm);
    }
}
