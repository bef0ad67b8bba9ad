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
use super::machine::AnyMachine;
use super::releases::Releases;
use super::sizes::Totals;
use super::stand_in::LastCall;
use super::stopped::StopRecord;
use crate::server::delegation::table::Delegations;
use crate::server::fencing::Tokens;
use crate::server::receipts::table::Receipts;
use crate::server::revocation::Revocations;
use crate::server::unwritten::Unwritten;
use crate::state::context::Caller;
use crate::state::garbage::Garbage;
use crate::state::permissions;
use crate::state::resource::kind_name;
use crate::state::size::StateSize;
use crate::wire::path::counted_prefixes;

/// Maximum number of resources that one answer lists.
const MAX_LISTED: usize = 400;

/// The replicated state of a registry. All its maps are persistent: a clone is cheap, and serves as a
/// snapshot.
#[derive(Clone, Default)]
pub(crate) struct State {
    /// All resources.
    pub(crate) resources: OrdMap<ResourceId, Slot>,
    /// The resource at each path. Invariant: derived from `resources`, one to one.
    pub(crate) paths: OrdMap<Arc<str>, ResourceId>,
    /// Ids of all resources. Invariant: derived from `resources`. It is a separate set, so that a resource
    /// can look up others while it is changed.
    pub(crate) alive: OrdSet<ResourceId>,
    /// All instances: which session has opened which resource. The instance of a deleted resource stays until
    /// it is closed or its session ends, so that it never leads to a later resource at the same path.
    pub(crate) instances: OrdMap<InstanceId, Instance>,
    /// The instances, ordered by session and resource. Invariant: derived from `instances`, one to one.
    pub(crate) opened: OrdSet<(SessionId, ResourceId, InstanceId)>,
    /// The shared instance of each session at each resource. Invariant: derived from `instances`.
    pub(crate) shared: OrdMap<(SessionId, ResourceId), InstanceId>,
    /// Further openings of shared instances, beside the first. Only kinds whose handles can be closed count
    /// them.
    pub(crate) openings: OrdMap<InstanceId, u64>,
    /// Number of instances of each resource. Invariant: derived from `instances`.
    pub(crate) users: OrdMap<ResourceId, u64>,
    /// Number of instances of each session. Invariant: derived from `instances`.
    pub(crate) handles: OrdMap<SessionId, u64>,
    /// Number of resources below short prefixes. Invariant: derived from `resources`.
    pub(crate) below: OrdMap<Arc<str>, u64>,
    /// The resource at the path of the permissions, which each request needs. Invariant: derived from
    /// `resources`.
    pub(crate) permissions: Option<ResourceId>,
    /// The resource that set each pending timer. Invariant: has exactly the pending timers of the session
    /// table, except those of `revocations` and `delegations`.
    pub(crate) timers: OrdMap<TimerId, ResourceId>,
    /// Sessions that have ended and are not cleaned up yet. The value is the last resource that has completed
    /// its clean-up.
    pub(crate) ending: OrdMap<SessionId, Option<ResourceId>>,
    /// Resources that have stopped.
    pub(crate) stopped: OrdMap<ResourceId, StopRecord>,
    /// What the registry keeps to check fencing tokens.
    pub(crate) tokens: Tokens,
    /// What the registry keeps to remove unwritten resources.
    pub(crate) unwritten: Unwritten,
    /// The kind of each deleted resource that still has instances. It tells which operation closes them.
    ///
    /// Earlier servers keep such instances until the session ends. So only deletions after the announcement
    /// of `unwritten` are listed, because those servers stop there.
    pub(crate) deleted_kinds: OrdMap<ResourceId, String>,
    /// What operators have revoked, and the sessions that are expelled.
    pub(crate) revocations: Revocations,
    /// The receipts of commands with a key.
    pub(crate) receipts: Receipts,
    /// The sessions that gateways have delegated to the cluster.
    pub(crate) delegations: Delegations,
    /// The agreed releases of a program's own kinds.
    pub(crate) releases: Releases,
    /// The requests that the current transaction completes. Empty between entries.
    pub(crate) completions: Vec<Caller>,
    /// What undoes calls of a program's own resources. Not replicated.
    pub(crate) journals: Journals,
    /// What servers compare. Not replicated.
    pub(crate) digester: Digester,
    /// The size of all resources. Not replicated.
    pub(crate) totals: Totals,
    /// Not replicated.
    pub(crate) garbage: Garbage,
    /// Not replicated.
    pub(crate) last_call: LastCall,
}

/// A resource with its path and kind.
#[derive(Clone)]
pub(crate) struct Slot {
    pub(crate) path: Arc<str>,
    pub(crate) kind: &'static str,
    pub(crate) machine: AnyMachine,
    /// Size of the state, as counted or last measured. Not replicated.
    pub(crate) size: StateSize,
}

/// A session's opening of a resource.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Instance {
    pub(crate) session: SessionId,
    pub(crate) resource: ResourceId,
    pub(crate) sharing: Sharing,
}

impl State {
    /// Returns the resources at a path and below it.
    pub(crate) fn list(&self, List { under, after }: &List) -> Vec<Listed> {
        let listed =
            |(_, slot): (_, &Slot)| Listed { path: slot.path.to_string(), kind: kind_name(slot.kind).into() };
        self.resources_under(under, after).take(MAX_LISTED).map(listed).collect()
    }

    /// Returns the resources at a path and below it whose paths follow `after`.
    pub(super) fn resources_under(
        &self,
        under: &str,
        after: &str,
    ) -> impl Iterator<Item = (ResourceId, &Slot)> {
        let below = format!("{}/", under.trim_end_matches('/'));
        // Only the first page has the path itself.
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

    /// Removes an instance. Removes its resource too, if that was the last instance and the resource is idle.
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

    /// Removes a resource that no session has open, if it is idle or was never written.
    pub(crate) fn remove_idle(&mut self, resource: ResourceId) {
        let is_idle = self.resources.get(&resource).is_some_and(|slot| slot.machine.is_idle());
        if is_idle || self.unwritten.may_remove(resource) {
            self.remove(resource);
        }
    }

    /// Closes an instance once. A shared instance goes when it was closed as often as it was opened.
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

/// Lowers a count, and removes it at zero. Returns what is left.
fn count_down<K: Ord + Clone>(counts: &mut OrdMap<K, u64>, key: K) -> u64 {
    let left = counts.remove(&key).map_or(0, |count| count - 1);
    if left > 0 {
        counts.insert(key, left);
    }
    left
}
