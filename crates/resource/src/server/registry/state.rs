//! The replicated state of a registry: its resources, and the instances through which sessions use them.

use std::ops::Bound;
use std::sync::Arc;

use atomix_protocol::envelope::Sharing;
use atomix_protocol::question::{List, Listed};
use atomix_protocol::{InstanceId, ResourceId, SessionId};
use atomix_session::TimerId;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::digest::Digester;
use super::journal::Journals;
use super::machine::{AnyMachine, KnownOperations};
use super::releases::Releases;
use super::sizes::Totals;
use super::stand_in::LastCall;
use super::stopped::StopRecord;
use crate::server::delegation::table::Delegations;
use crate::server::fencing::Tokens;
use crate::server::idempotency::table::IdempotencyRecords;
use crate::server::revocation::Revocations;
use crate::server::unwritten::Unwritten;
use crate::state::context::Caller;
use crate::state::garbage::Garbage;
use crate::state::permissions;
use crate::state::resource::kind_name;
use crate::state::size::StateSize;
use crate::wire::path::counted_prefixes;

/// The maximum number of resources in one response to a `List` query.
const MAX_LISTED: usize = 400;

/// The replicated state of a registry, along with some bookkeeping that is local to each server.
///
/// The maps are persistent data structures, so a clone is cheap and can serve as a snapshot.
#[derive(Clone, Default)]
pub(crate) struct State {
    pub(crate) resources: OrdMap<ResourceId, Slot>,
    /// The resource at each path. Invariant: derived from `resources`, one to one.
    pub(crate) paths: OrdMap<Arc<str>, ResourceId>,
    /// The IDs of all resources. Invariant: derived from `resources`.
    ///
    /// This is a separate set so that a resource can check whether others exist while `resources` is mutably
    /// borrowed.
    pub(crate) alive: OrdSet<ResourceId>,
    /// All instances, each of which records that a session opened a resource.
    ///
    /// An instance outlives the deletion of its resource, until it is closed or its session ends. It never
    /// refers to a newer resource at the same path.
    pub(crate) instances: OrdMap<InstanceId, Instance>,
    /// The instances, ordered by session and resource. Invariant: derived from `instances`, one to one.
    pub(crate) opened: OrdSet<(SessionId, ResourceId, InstanceId)>,
    /// Each session's shared instance of each resource. Invariant: derived from `instances`.
    pub(crate) shared: OrdMap<(SessionId, ResourceId), InstanceId>,
    /// The number of extra times that each shared instance was opened and not yet closed, beyond the first.
    /// This is tracked only for resource types that have a close operation.
    pub(crate) openings: OrdMap<InstanceId, u64>,
    /// The number of instances of each resource. Invariant: derived from `instances`.
    pub(crate) users: OrdMap<ResourceId, u64>,
    /// The number of instances that each session has open. Invariant: derived from `instances`.
    pub(crate) handles: OrdMap<SessionId, u64>,
    /// The number of resources below each path prefix, which is used to enforce resource limits. Only
    /// prefixes with up to four components are counted. Invariant: derived from `resources`.
    pub(crate) below: OrdMap<Arc<str>, u64>,
    /// The resource that stores the ACL rules, cached because every request is checked against them.
    /// Invariant: derived from `resources`.
    pub(crate) permissions: Option<ResourceId>,
    /// The resource that set each pending timer. Invariant: contains exactly the session table's pending
    /// timers, except for those that belong to `revocations` and `delegations`.
    pub(crate) timers: OrdMap<TimerId, ResourceId>,
    /// The sessions that ended but are still being cleaned up. Resources are notified one at a time, and the
    /// value is the last resource that finished its cleanup for the session.
    pub(crate) ending: OrdMap<SessionId, Option<ResourceId>>,
    /// The resources that were stopped because they panicked or diverged.
    pub(crate) stopped: OrdMap<ResourceId, StopRecord>,
    /// The state for checking fencing tokens.
    pub(crate) tokens: Tokens,
    /// The state for removing resources that were never written to.
    pub(crate) unwritten: Unwritten,
    /// The type of each deleted resource that still has instances, which determines the operation that closes
    /// them.
    ///
    /// Older servers keep such instances until their sessions end. To avoid diverging from those servers,
    /// this map only includes deletions after the `unwritten` announcement, at which they stop.
    pub(crate) deleted_kinds: OrdMap<ResourceId, String>,
    /// The revocations in progress and the expelled sessions.
    pub(crate) revocations: Revocations,
    /// The idempotency records.
    pub(crate) idempotency: IdempotencyRecords,
    /// The sessions that gateways have delegated to the cluster.
    pub(crate) delegations: Delegations,
    /// The revision and level that the cluster has enabled for each custom resource type.
    pub(crate) releases: Releases,
    /// The requests that the current transaction completes, such as a worker's request for the task that it
    /// finished. Empty between log entries.
    pub(crate) completions: Vec<Caller>,
    /// The journals for undoing calls to custom resources. Not replicated.
    pub(crate) journals: Journals,
    /// The hashes that servers compare to detect divergence in custom resources. Not replicated.
    pub(crate) digester: Digester,
    /// The total size of all resources. Not replicated.
    pub(crate) totals: Totals,
    /// Large removed values that another thread will drop. Not replicated.
    pub(crate) garbage: Garbage,
    /// The most recent call into a resource, for reporting a call that hangs. Not replicated.
    pub(crate) last_call: LastCall,
}

/// A resource, together with its path and type.
#[derive(Clone)]
pub(crate) struct Slot {
    pub(crate) path: Arc<str>,
    pub(crate) kind: &'static str,
    pub(crate) known: KnownOperations,
    pub(crate) machine: AnyMachine,
    /// The size of the resource's state, as currently counted or last measured. Not replicated.
    pub(crate) size: StateSize,
}

/// A session's reference to a resource that it opened.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Instance {
    pub(crate) session: SessionId,
    pub(crate) resource: ResourceId,
    pub(crate) sharing: Sharing,
}

impl State {
    /// Returns one page of the resources at and below a path.
    pub(crate) fn list(&self, List { under, after }: &List) -> Vec<Listed> {
        let listed =
            |(_, slot): (_, &Slot)| Listed { path: slot.path.to_string(), kind: kind_name(slot.kind).into() };
        self.resources_under(under, after).take(MAX_LISTED).map(listed).collect()
    }

    /// Returns the resources at and below the path `under`, in path order, starting after the path `after`.
    pub(super) fn resources_under(
        &self,
        under: &str,
        after: &str,
    ) -> impl Iterator<Item = (ResourceId, &Slot)> {
        let below = format!("{}/", under.trim_end_matches('/'));
        // The resource at `under` itself belongs only on the first page.
        let itself = self.paths.get_key_value(under).filter(|_| after.is_empty());
        let from = if after > &*below { Bound::Excluded(after) } else { Bound::Included(&*below) };
        let behind = self.paths.range::<_, str>((from, Bound::Unbounded));
        let all = itself.into_iter().chain(behind.take_while(move |(path, _)| path.starts_with(&below)));
        all.filter_map(|(_, resource)| Some((*resource, self.resources.get(resource)?)))
    }

    pub(crate) fn add_resource(&mut self, resource: ResourceId, mut slot: Slot) -> ResourceId {
        self.totals.add(resource, &mut slot);
        self.paths.insert(slot.path.clone(), resource);
        self.alive.insert(resource);
        for prefix in counted_prefixes(&slot.path) {
            *self.below.entry(prefix.into()).or_default() += 1;
        }
        if &*slot.path == permissions::PATH {
            self.permissions = Some(resource);
        }
        self.resources.insert(resource, slot);
        resource
    }

    /// Removes a resource. Its pending timers still fire, but have no effect.
    pub(crate) fn remove(&mut self, resource: ResourceId) {
        if let Some(slot) = self.resources.remove(&resource) {
            self.paths.remove(&slot.path);
            self.alive.remove(&resource);
            for prefix in counted_prefixes(&slot.path) {
                count_down(&mut self.below, prefix.into());
            }
            self.permissions.take_if(|permissions| *permissions == resource);
            self.stopped.remove(&resource);
            self.tokens.forget(resource);
            self.unwritten.forget(resource);
            if self.unwritten.is_announced() && self.users.contains_key(&resource) {
                self.deleted_kinds.insert(resource, slot.kind.into());
            }
            self.digester.forget(resource);
            let bytes = slot.size.bytes + self.totals.unmeasured(resource);
            self.totals.remove(resource, &slot);
            self.garbage.add(bytes, (slot.machine, self.journals.forget(resource)));
        }
    }

    pub(crate) fn add_instance(&mut self, id: InstanceId, instance: Instance) {
        let Instance { session, resource, sharing } = instance;
        self.instances.insert(id, instance);
        self.opened.insert((session, resource, id));
        *self.users.entry(resource).or_default() += 1;
        *self.handles.entry(session).or_default() += 1;
        if sharing == Sharing::Shared {
            self.shared.insert((session, resource), id);
        }
    }

    /// Removes an instance. If it was the resource's last one, and the resource is idle or unwritten, removes
    /// the resource too.
    pub(crate) fn remove_instance(&mut self, id: InstanceId) {
        let Some(Instance { session, resource, sharing }) = self.instances.remove(&id) else { return };
        self.opened.remove(&(session, resource, id));
        self.openings.remove(&id);
        if sharing == Sharing::Shared {
            self.shared.remove(&(session, resource));
        }
        count_down(&mut self.handles, session);
        if count_down(&mut self.users, resource) == 0 {
            self.deleted_kinds.remove(&resource);
            self.remove_idle(resource);
        }
    }

    /// Removes a resource if it is idle or was never written. The caller must ensure that no session has it
    /// open.
    pub(crate) fn remove_idle(&mut self, resource: ResourceId) {
        let is_idle = self.resources.get(&resource).is_some_and(|slot| slot.machine.is_idle());
        if is_idle || self.unwritten.may_remove(resource) {
            self.remove(resource);
        }
    }

    /// Handles one request to close an instance. A shared instance is removed only when it has been closed as
    /// many times as it was opened.
    pub(crate) fn close(&mut self, id: InstanceId) {
        match self.openings.remove(&id) {
            None => self.remove_instance(id),
            Some(1) => {}
            Some(further) => {
                self.openings.insert(id, further - 1);
            }
        }
    }

    /// Returns the resource of an instance, if the instance belongs to this session.
    pub(crate) fn instance_of(&self, session: SessionId, instance: InstanceId) -> Option<ResourceId> {
        self.instances.get(&instance).filter(|found| found.session == session).map(|found| found.resource)
    }

    pub(crate) fn first_opened(&self, session: SessionId) -> Option<(ResourceId, InstanceId)> {
        let first = (session, ResourceId(0), InstanceId(0));
        let (owner, resource, instance) = self.opened.range(first..).next()?;
        (*owner == session).then_some((*resource, *instance))
    }
}

/// Decrements a count and returns the new value. A count that reaches zero is removed from the map.
fn count_down<K: Ord + Clone>(counts: &mut OrdMap<K, u64>, key: K) -> u64 {
    let left = counts.remove(&key).map_or(0, |count| count - 1);
    if left > 0 {
        counts.insert(key, left);
    }
    left
}
