//! A queue in a snapshot: the fields that released servers write, and a last field that only an extended
//! queue has. That field ends with another one, for what versions before 0.1.3 lack.

use std::borrow::Cow;

use atomix_resource::parts::{Deadlines, WaitQueue, Watchers};
use atomix_resource::{Caller, ClusterTime, Index, SessionId, TimerId, ordered};
use imbl::OrdMap;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::grants::Grant;
use super::groups::Groups;
use super::health::Health;
use super::import::Origins;
use super::keys::TaskKeys;
use super::outcomes::Outcomes;
use super::pacing::Pacing;
use super::task::{Additions, Details, Task};
use super::waiting::FailureMark;
use super::workers::{Activity, WorkerRecord};
use super::{Extension, Queue};
use crate::queue::op::{ImportId, Item, Span};
use crate::queue::settings::{Limits, QueueSettings, Rate, Timing};

/// The form of a queue. For writing, `M` and `D` borrow the tasks, so that a large queue is not copied.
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
    /// The details of the tasks that wait, are in progress, and are dead, each in the order of their ids.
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
    /// The additions of the tasks that wait, are in progress, and are dead, each in the order of their ids.
    tasks: [Vec<(Index, Cow<'a, Additions>)>; 3],
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_last")]
    imports: Option<Vec<(ImportId, u64)>>,
    /// Only its position names a field, so this one needs `imports` before it.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_last")]
    origins: Option<Origins>,
    /// Needs both fields before it.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_last")]
    health: Option<Health>,
    /// Needs the three fields before it.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_last")]
    last_attempts: Option<LastAttemptsForm>,
    /// Needs the four fields before it.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_last")]
    outcomes: Option<Outcomes>,
    /// Needs the five fields before it.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_last")]
    bounded_waits: Option<BoundedWaitsForm>,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
struct LastAttemptsForm {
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

    /// Comes before the waiting tasks, because their marks decide their lanes.
    fn restore(self, queue: &mut Queue) {
        for (worker, stored) in self.workers {
            queue.workers.change(worker, |record| *record = stored);
        }
        for (id, mark) in self.marks {
            queue.waiting.mark(id, mark);
        }
    }
}

/// What 0.1.6 added to [`LastAttemptsForm`].
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct BoundedWaitsForm {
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

fn additions_of(tasks: &OrdMap<Index, Task>) -> Vec<(Index, Cow<'_, Additions>)> {
    tasks.iter().filter_map(|(id, task)| Some((*id, Cow::Borrowed(task.additions()?)))).collect()
}

/// Reads the last field, which a snapshot may have left out. Corrupt bytes are still refused, because a
/// restored state must give the same bytes again.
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
        let bounded_waits = BoundedWaitsForm::of(self);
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
        } = additions.unwrap_or_default();
        let mut queue = Queue {
            settings: QueueSettings { limits: written.settings, timing, rate },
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
        }
        if queue.grants.len() != queue.owners.len() {
            return Err(D::Error::custom("a task has two owners"));
        }
        let alive = || queue.waiting.tasks().iter().chain(queue.in_hand.iter());
        let keys = TaskKeys::of(alive());
        let groups = Groups::of(alive());
        Ok(Queue { keys, groups, ..queue })
    }
}

/// Joins items with their details and additions. A queue that is not extended has none.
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
