//! A queue in a snapshot: the fields that released servers write, and a last field that only an extended
//! queue has.

use atomix_resource::parts::{Deadlines, WaitQueue, Watchers};
use atomix_resource::{Caller, Index, TimerId, ordered};
use imbl::OrdMap;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::grants::Grant;
use super::task::{Details, Task};
use super::{Extension, Queue};
use crate::queue::op::Item;
use crate::queue::settings::{Limits, QueueSettings, Timing};

/// The form of a queue. For writing, `M` and `D` borrow the tasks, so that a large queue is not copied.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Queue", bound(deserialize = "M: Deserialize<'de>, D: Deserialize<'de>"))]
struct SnapshotForm<M, D> {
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
    extended: Option<ExtensionForm<D>>,
}

#[derive(Serialize, Deserialize)]
struct ExtensionForm<D> {
    timing: Timing,
    extension: Extension,
    #[serde(with = "ordered")]
    leases: OrdMap<Caller, Grant>,
    /// The details of the tasks that wait, are in hand, and are dead, each in the order of their ids.
    details: [D; 3],
}

/// Reads the last field, which a snapshot may have left out. Damaged bytes are still refused, because a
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
        let extended = self.is_extended().then(|| ExtensionForm {
            timing: self.settings.timing,
            extension: self.extension.clone(),
            leases: leases.map(|(owner, grant)| (*owner, *grant)).collect(),
            details: [self.waiting.tasks(), &self.in_hand, &self.dead].map(DetailsOf),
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
        let written = SnapshotForm::<Items, Vec<Details>>::deserialize(deserializer)?;
        let ExtensionForm { timing, extension, leases, details: [of_waiting, of_in_hand, of_dead] } =
            written.extended.unwrap_or_else(|| ExtensionForm {
                timing: Timing::default(),
                extension: Extension::default(),
                leases: OrdMap::new(),
                details: Default::default(),
            });
        let mut queue = Queue {
            settings: QueueSettings { limits: written.settings, timing },
            in_hand: tasks(written.in_hand.values().cloned().collect(), of_in_hand).collect(),
            dead: tasks(written.dead.0, of_dead).collect(),
            takers: written.takers,
            rest: written.rest,
            late: written.late,
            submitters: written.submitters,
            submitted: written.submitted,
            watchers: written.watchers,
            extension,
            ..Queue::default()
        };
        for (id, task) in tasks(written.ready.0, of_waiting) {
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
        let alive = queue.waiting.tasks().iter().chain(queue.in_hand.iter());
        queue.keys = alive.filter_map(|(id, task)| Some((task.key()?.to_owned(), *id))).collect();
        Ok(queue)
    }
}

/// Joins items with their details. A queue that is not extended has none.
fn tasks(items: OrdMap<Index, Item>, details: Vec<Details>) -> impl Iterator<Item = (Index, Task)> {
    let mut details = details.into_iter();
    items.into_iter().map(move |(id, item)| (id, Task { item, details: details.next().unwrap_or_default() }))
}
