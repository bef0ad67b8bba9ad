//! The snapshot format of a queue.
//!
//! A snapshot starts with the fields that version 0.1.1 writes. An extended queue appends an `ExtensionForm`,
//! which in turn may end with an `AdditionsForm` for the state that was added in version 0.1.3 or later.
//! Trailing fields that aren't needed are omitted, so a queue that uses no newer features has the same bytes
//! as in older versions.

use std::borrow::Cow;

use atomix_resource::parts::{Deadlines, WaitQueue, Watchers};
use atomix_resource::{Caller, ClusterTime, Index, SessionId, TimerId, ordered};
use imbl::OrdMap;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::control::Control;
use super::grants::Grant;
use super::groups::Groups;
use super::health::Health;
use super::import::Origins;
use super::keys::TaskKeys;
use super::last_attempts::Holdback;
use super::outcomes::Outcomes;
use super::pacing::Pacing;
use super::snapshot_steps::StepsForm;
use super::task::{Additions, Details, Task};
use super::waiting::FailureMark;
use super::workers::{Activity, WorkerRecord};
use super::{Extension, Queue};
use crate::queue::op::{ImportId, Item, Span};
use crate::queue::settings::{Limits, QueueSettings, Rate, Timing};

/// The serialized form of a queue. When we write a snapshot, the type parameters `M` and `D` are types that
/// borrow the tasks, which avoids copying a large queue.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Queue", bound(deserialize = "M: Deserialize<'de>, D: Deserialize<'de>"))]
struct SnapshotForm<'a, M, D> {
    settings: Limits,
    ready: M,
    #[serde(with = "ordered")]
    in_hand: OrdMap<Caller, (Index, Item)>,
    dead: M,
    takers: WaitQueue<()>,
    rest: Option<TimerId>,
    late: Deadlines<Caller>,
    #[serde(with = "ordered")]
    submitters: OrdMap<Index, Caller>,
    #[serde(with = "ordered")]
    submitted: OrdMap<Caller, Index>,
    watchers: Watchers<()>,
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_last")]
    extended: Option<ExtensionForm<'a, D>>,
}

#[derive(Serialize, Deserialize)]
struct ExtensionForm<'a, D> {
    timing: Timing,
    extension: Extension,
    #[serde(with = "ordered")]
    leases: OrdMap<Caller, Grant>,
    /// The details of the waiting, in-progress and dead tasks. Each list is ordered by task ID.
    details: [D; 3],
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_last")]
    additions: Option<AdditionsForm<'a>>,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
struct AdditionsForm<'a> {
    rate: Option<Rate>,
    pacing: Pacing,
    #[serde(with = "ordered")]
    local_ticks: OrdMap<String, Vec<Span>>,
    /// The `Additions` (fields added in version 0.1.3) of the waiting, in-progress and dead tasks. Each list
    /// is ordered by task ID.
    tasks: [Vec<(Index, Cow<'a, Additions>)>; 3],
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_last")]
    imports: Option<Vec<(ImportId, u64)>>,
    /// Fields are identified only by their position, so `imports` must be written whenever this field is.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_last")]
    origins: Option<Origins>,
    /// If this field is written, the two optional fields before it must be written too.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_last")]
    health: Option<Health>,
    /// If this field is written, the three optional fields before it must be written too.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_last")]
    last_attempts: Option<LastAttemptsForm>,
    /// If this field is written, the four optional fields before it must be written too.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_last")]
    outcomes: Option<Outcomes>,
    /// If this field is written, the five optional fields before it must be written too.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_last")]
    bounded_waits: Option<BoundedWaitsForm>,
    /// If this field is written, the six optional fields before it must be written too.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_last")]
    control: Option<ControlForm>,
    /// If this field is written, the seven optional fields before it must be written too.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_last")]
    steps: Option<StepsForm<'a>>,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(super) struct LastAttemptsForm {
    #[serde(with = "ordered")]
    workers: OrdMap<SessionId, WorkerRecord>,
    #[serde(with = "ordered")]
    marks: OrdMap<Index, FailureMark>,
}

impl LastAttemptsForm {
    fn of(queue: &Queue) -> Option<Self> {
        let form = Self { workers: queue.workers.records().clone(), marks: queue.waiting.marks().clone() };
        (form != Self::default()).then_some(form)
    }

    /// Restores the worker records and each task's `FailureMark`. This must happen before the waiting tasks
    /// are inserted, because the marks affect where they go in the delivery order.
    fn restore(self, queue: &mut Queue) {
        for (worker, stored) in self.workers {
            queue.workers.change(worker, |record| *record = stored);
        }
        for (id, mark) in self.marks {
            queue.waiting.mark(id, mark);
        }
    }
}

/// The state that version 0.1.6 added to [`LastAttemptsForm`].
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(super) struct BoundedWaitsForm {
    activities: Vec<(SessionId, Activity)>,
    last_release: ClusterTime,
}

impl BoundedWaitsForm {
    fn of(queue: &Queue) -> Option<Self> {
        let records = queue.workers.records().iter();
        let activities = records.filter_map(|(worker, record)| Some((*worker, record.activity?))).collect();
        let form = Self { activities, last_release: queue.workers.last_release };
        (form != Self::default()).then_some(form)
    }

    fn restore(self, queue: &mut Queue) {
        for (worker, activity) in self.activities {
            queue.workers.change(worker, |record| record.activity = Some(activity));
        }
        queue.workers.last_release = self.last_release;
    }
}

/// The state that version 0.2.0 added.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ControlForm {
    pub(super) control: Control,
    holdbacks: Vec<(SessionId, Holdback)>,
}

impl ControlForm {
    fn of(queue: &Queue) -> Option<Self> {
        let all = queue.workers.records().iter().map(|(worker, record)| (*worker, record.holdback));
        let holdbacks = all.filter(|(_, holdback)| *holdback != Holdback::default()).collect();
        let form = Self { control: queue.control.clone(), holdbacks };
        (form != Self::default()).then_some(form)
    }

    /// Restores this state. The grants must have been restored first, because aborted tasks lose their
    /// tokens.
    fn restore(self, queue: &mut Queue) {
        for (worker, holdback) in self.holdbacks {
            queue.workers.change(worker, |record| record.holdback = holdback);
        }
        for id in self.control.aborted.keys() {
            if let Some(lease) = queue.owners.get(id).and_then(|owner| queue.grants.get(owner)?.lease) {
                queue.tokens.remove(&lease.token);
            }
        }
        queue.control = self.control;
    }
}

fn additions_of(tasks: &OrdMap<Index, Task>) -> Vec<(Index, Cow<'_, Additions>)> {
    tasks.iter().filter_map(|(id, task)| Some((*id, Cow::Borrowed(task.additions()?)))).collect()
}

/// Reads a trailing field that the snapshot may have omitted, and treats any error as `None`.
///
/// Corrupt bytes are still rejected, because a restored state must encode to exactly the bytes that it was
/// read from.
fn read_last<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    Ok(Option::deserialize(deserializer).unwrap_or_default())
}

struct ItemsOf<'a>(&'a OrdMap<Index, Task>);
struct DetailsOf<'a>(&'a OrdMap<Index, Task>);

#[derive(Deserialize)]
#[serde(transparent)]
struct Items(#[serde(with = "ordered")] OrdMap<Index, Item>);

impl Serialize for ItemsOf<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(id, task)| (id, &task.item)))
    }
}

impl Serialize for DetailsOf<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.values().map(|task| &task.details))
    }
}

impl Serialize for Queue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let in_hand = self.grants.iter().filter_map(|(owner, grant)| {
            Some((*owner, (grant.task, self.in_hand.get(&grant.task)?.item.clone())))
        });
        let leases = self.grants.iter().filter(|(_, grant)| grant.is_claim());
        let steps = StepsForm::of(self);
        let control = ControlForm::of(self).or_else(|| steps.is_some().then(Default::default));
        let bounded_waits = BoundedWaitsForm::of(self).or_else(|| control.is_some().then(Default::default));
        let has_outcomes = bounded_waits.is_some() || !self.outcomes.is_empty();
        let last_attempts = LastAttemptsForm::of(self).or_else(|| has_outcomes.then(Default::default));
        let has_health = last_attempts.is_some() || self.health != Health::default();
        let extended = self.is_extended().then(|| ExtensionForm {
            timing: self.settings.timing,
            extension: self.extension.clone(),
            leases: leases.map(|(owner, grant)| (*owner, *grant)).collect(),
            details: [self.waiting.tasks(), &self.in_hand, &self.dead].map(DetailsOf),
            additions: Some(AdditionsForm {
                rate: self.settings.rate,
                pacing: self.pacing.clone(),
                local_ticks: self.local_ticks.clone(),
                tasks: [self.waiting.tasks(), &self.in_hand, &self.dead].map(additions_of),
                imports: (has_health || self.has_imported()).then(|| self.imports.clone()),
                origins: (has_health || !self.origins.is_empty()).then(|| self.origins.clone()),
                health: has_health.then(|| self.health.clone()),
                last_attempts,
                outcomes: has_outcomes.then(|| self.outcomes.clone()),
                bounded_waits,
                control,
                steps,
            })
            .filter(|additions| *additions != AdditionsForm::default()),
        });
        let written = SnapshotForm {
            settings: self.settings.limits,
            ready: ItemsOf(self.waiting.tasks()),
            in_hand: in_hand.collect(),
            dead: ItemsOf(&self.dead),
            takers: self.takers.clone(),
            rest: self.rest,
            late: self.late.clone(),
            submitters: self.submitters.clone(),
            submitted: self.submitted.clone(),
            watchers: self.watchers.clone(),
            extended,
        };
        written.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Queue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let written = SnapshotForm::<'_, Items, Vec<Details>>::deserialize(deserializer)?;
        let ExtensionForm {
            timing,
            extension,
            leases,
            details: [of_waiting, of_in_hand, of_dead],
            additions,
        } = written.extended.unwrap_or_else(|| ExtensionForm {
            timing: Timing::default(),
            extension: Extension::default(),
            leases: OrdMap::new(),
            details: Default::default(),
            additions: None,
        });
        let AdditionsForm {
            rate,
            pacing,
            local_ticks,
            tasks: [to_waiting, to_in_hand, to_dead],
            imports,
            origins,
            health,
            last_attempts,
            outcomes,
            bounded_waits,
            control,
            steps,
        } = additions.unwrap_or_default();
        let mut queue = Queue {
            settings: QueueSettings { limits: written.settings, timing, rate, ..QueueSettings::default() },
            in_hand: tasks(written.in_hand.values().cloned().collect(), of_in_hand, to_in_hand).collect(),
            dead: tasks(written.dead.0, of_dead, to_dead).collect(),
            takers: written.takers,
            rest: written.rest,
            late: written.late,
            submitters: written.submitters,
            submitted: written.submitted,
            watchers: written.watchers,
            extension,
            pacing,
            local_ticks,
            imports: imports.unwrap_or_default(),
            origins: origins.unwrap_or_default(),
            health: health.unwrap_or_default(),
            outcomes: outcomes.unwrap_or_default(),
            ..Queue::default()
        };
        last_attempts.unwrap_or_default().restore(&mut queue);
        bounded_waits.unwrap_or_default().restore(&mut queue);
        for (id, task) in tasks(written.ready.0, of_waiting, to_waiting) {
            queue.waiting.insert(id, task);
        }
        let takes = written
            .in_hand
            .iter()
            .map(|(owner, (task, _))| (*owner, Grant { task: *task, lease: None, handed_out: None }));
        for (owner, grant) in takes.chain(leases) {
            queue.grant(owner, grant);
            queue.review_suspect(owner);
        }
        if queue.grants.len() != queue.owners.len() {
            return Err(D::Error::custom("a task has two owners"));
        }
        control.unwrap_or_default().restore(&mut queue);
        steps.unwrap_or_default().restore(&mut queue);
        let alive = || queue.waiting.tasks().iter().chain(queue.in_hand.iter());
        let keys = TaskKeys::of(alive());
        let groups = Groups::of(alive());
        Ok(Queue { keys, groups, ..queue })
    }
}

/// Builds tasks by combining each item with its `Details` and `Additions`. Those two lists are empty if the
/// queue's task queue features aren't enabled.
fn tasks(
    items: OrdMap<Index, Item>,
    details: Vec<Details>,
    additions: Vec<(Index, Cow<'_, Additions>)>,
) -> impl Iterator<Item = (Index, Task)> {
    let mut details = details.into_iter();
    let mut additions = additions.into_iter().peekable();
    items.into_iter().map(move |(id, item)| {
        let mut task = Task { item, details: details.next().unwrap_or_default() };
        if let Some((_, additions)) = additions.next_if(|(of, _)| *of == id) {
            *task.additions_mut() = additions.into_owned();
        }
        (id, task)
    })
}
