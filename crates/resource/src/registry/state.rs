//! The replicated state of a registry, and its encoding in snapshots.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{self, Write};
use std::ops::Bound;
use std::sync::Arc;

use atomix_protocol::envelope::Sharing;
use atomix_protocol::oversize::OVERSIZE;
use atomix_protocol::question::{List, Listed};
use atomix_protocol::stop::{ResumeReply, revision_of};
use atomix_protocol::{Index, InstanceId, ResourceId, SessionId, codec};
use atomix_session::{Context as EntryContext, RestoreError, Slice, SnapshotSource, TimerId};
use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::digest::{Tracer, is_traced};
use super::machine::{AnyMachine, Kind, Machine, unshared};
use super::stopped::{Changed, Notification, Stopped, guarded, is_guarded, reason};
use crate::fencing::Tokens;
use crate::path::{counted_prefixes, is_valid_path};
use crate::permissions;
use crate::state::context::{Context, Spent};
use crate::state::ordered::Ordered;
use crate::state::resource::kind_name;
use crate::state::snapshot::{read_exact, read_part, write_part, write_value};
use crate::unwritten::Unwritten;

/// Most resources that one answer lists.
const MOST_LISTED: usize = 400;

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
    /// table.
    pub(crate) timers: OrdMap<TimerId, ResourceId>,
    /// Sessions that have ended and are not cleaned up yet. The value is the last resource that has completed
    /// its clean-up.
    pub(crate) ending: OrdMap<SessionId, Option<ResourceId>>,
    /// Resources that have stopped.
    pub(crate) stopped: OrdMap<ResourceId, Stopped>,
    /// What the registry keeps to check fencing tokens.
    pub(crate) tokens: Tokens,
    /// What the registry keeps to remove unwritten resources.
    pub(crate) unwritten: Unwritten,
    /// The kind of each deleted resource that still has instances. It tells which operation closes them.
    ///
    /// Earlier servers keep such instances until the session ends. So only deletions after the announcement
    /// of `unwritten` are listed, because those servers stop there.
    pub(crate) deleted_kinds: OrdMap<ResourceId, String>,
    /// What servers compare. Not replicated.
    pub(crate) tracer: Tracer,
}

/// A resource with its path and kind.
#[derive(Clone)]
pub(crate) struct Slot {
    pub(crate) path: Arc<str>,
    pub(crate) kind: &'static str,
    pub(crate) machine: AnyMachine,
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
        let below = format!("{}/", under.trim_end_matches('/'));
        let itself = self.paths.get_key_value(under.as_str()).filter(|_| after.is_empty());
        let from = if *after > below { Bound::Excluded(after.as_str()) } else { Bound::Included(&*below) };
        let behind = self.paths.range::<_, str>((from, Bound::Unbounded));
        let all = itself.into_iter().chain(behind.take_while(|(path, _)| path.starts_with(&below)));
        let found = all.take(MOST_LISTED).filter_map(|(path, resource)| {
            let kind = kind_name(self.resources.get(resource)?.kind).into();
            Some(Listed { path: path.to_string(), kind })
        });
        found.collect()
    }

    pub(crate) fn add_resource(&mut self, resource: ResourceId, slot: Slot) -> ResourceId {
        self.paths.insert(slot.path.clone(), resource);
        self.alive.insert(resource);
        counted_prefixes(&slot.path).for_each(|prefix| *self.below.entry(prefix.into()).or_default() += 1);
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
            self.tracer.forget(resource);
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

    /// Calls `change` with a resource, if it exists. Then removes the resource if it has called
    /// [`Context::finish_deletion`]. A panic of a program's own resource stops that resource.
    pub(crate) fn change<T>(
        &mut self,
        entry: &mut EntryContext<'_>,
        resource: ResourceId,
        change: impl FnOnce(&mut dyn Machine, Context<'_>) -> T,
    ) -> Changed<T> {
        let Some(slot) = self.resources.get_mut(&resource) else { return Changed::Missing };
        let index = entry.index();
        let time = entry.time();
        let traced = is_traced(entry, slot.kind);
        if traced {
            self.tracer.begin(index, time, resource, &*slot.machine);
        }
        if let Some(stopped) = self.stopped.get(&resource) {
            return Changed::Stopped(stopped.reason.clone());
        }
        let before =
            is_guarded(slot.kind).then(|| (slot.machine.clone(), self.timers.clone(), entry.savepoint()));
        let allows_oversize = before.is_some() && entry.level(OVERSIZE) > 0;
        let mut finished = false;
        let mut has_granted = false;
        let context = Context {
            entry: &mut *entry,
            encoding: slot.machine.encoding(),
            allows_oversize,
            spent: Spent::default(),
            resource,
            alive: &self.alive,
            timers: &mut self.timers,
            ending: &self.ending,
            finished: &mut finished,
            has_granted: &mut has_granted,
            checked: None,
        };
        let machine = &mut slot.machine;
        let call = || change(unshared(machine), context);
        let result = match before {
            None => call(),
            Some((machine, timers, savepoint)) => match guarded(call) {
                Ok(result) => {
                    if allows_oversize {
                        entry.empty_oversized_events(&savepoint);
                    }
                    if traced {
                        self.tracer.note_effects(index, resource, &entry.done_since(&savepoint));
                    }
                    result
                }
                Err(message) => {
                    slot.machine = machine;
                    self.timers = timers;
                    entry.undo(savepoint);
                    if traced {
                        self.tracer.note_effects(index, resource, message.as_bytes());
                    }
                    let reason = reason(index, &message);
                    self.stop(entry, resource, Some(index), false, reason.clone());
                    return Changed::Stopped(reason);
                }
            },
        };
        if has_granted {
            self.record_token(entry, resource);
        }
        if finished {
            self.remove(resource);
        }
        Changed::Done(result)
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

// Names of the parts of a snapshot, in this order. `resources` has the number of resources, and one part
// `resource` follows for each.
const INSTANCES: &str = "instances";
const TIMERS: &str = "timers";
const ENDING: &str = "ending";
const RESOURCES: &str = "resources";
const RESOURCE: &str = "resource";
// The last parts. Each is absent if it would be empty, so that the first release can read the snapshot.
const OPENINGS: &str = "openings";
const STOPPED: &str = "stopped";
const TOKENS: &str = "tokens";
const UNWRITTEN: &str = "unwritten";
const DELETED_KINDS: &str = "deleted kinds";
/// Version of all parts but `resource`, which has the version of the resource's state.
const VERSION: u16 = 1;

/// The beginning of a `resource` part. The resource's own state follows.
#[derive(Serialize, Deserialize)]
struct Placed {
    id: ResourceId,
    path: String,
    kind: String,
}

impl SnapshotSource for State {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        write_one(INSTANCES, &Ordered(self.instances.clone()), out)?;
        write_one(TIMERS, &Ordered(self.timers.clone()), out)?;
        write_one(ENDING, &Ordered(self.ending.clone()), out)?;
        write_one(RESOURCES, &(self.resources.len() as u64), out)?;
        for (id, slot) in &self.resources {
            let placed = Placed { id: *id, path: slot.path.to_string(), kind: slot.kind.into() };
            let write = |out: &mut dyn Write| {
                out.write_all(&codec::to_bytes(&placed))?;
                slot.machine.write(out)
            };
            write_part(out, RESOURCE, slot.machine.version(), &|out| {
                let written = if is_guarded(slot.kind) { guarded(|| write(out)) } else { Ok(write(out)) };
                let place = |error: &dyn Display| {
                    io::Error::other(format!("the state of {} can't be written: {error}", slot.path))
                };
                written.map_err(|message| place(&message))?.map_err(|error| place(&error))
            })?;
        }
        if !self.openings.is_empty() {
            write_one(OPENINGS, &Ordered(self.openings.clone()), out)?;
        }
        if !self.stopped.is_empty() {
            write_one(STOPPED, &Ordered(self.stopped.clone()), out)?;
        }
        if self.tokens != Tokens::default() {
            write_one(TOKENS, &self.tokens, out)?;
        }
        if self.unwritten != Unwritten::default() {
            write_one(UNWRITTEN, &self.unwritten, out)?;
        }
        if !self.deleted_kinds.is_empty() {
            write_one(DELETED_KINDS, &Ordered(self.deleted_kinds.clone()), out)?;
        }
        Ok(())
    }
}

impl State {
    pub(crate) fn read(kinds: &BTreeMap<&'static str, Kind>, mut bytes: Bytes) -> Result<Self, RestoreError> {
        let Ordered::<InstanceId, Instance>(instances) = read_one(INSTANCES, &mut bytes)?;
        let Ordered(timers) = read_one(TIMERS, &mut bytes)?;
        let Ordered(ending) = read_one(ENDING, &mut bytes)?;
        let mut state = State { timers, ending, ..State::default() };
        let count: u64 = read_one(RESOURCES, &mut bytes)?;
        for _ in 0..count {
            let (version, body) = read_part(RESOURCE, &mut bytes)?;
            state.read_resource(kinds, version, &body)?;
        }
        if has_next(OPENINGS, &bytes) {
            Ordered(state.openings) = read_one(OPENINGS, &mut bytes)?;
        }
        if has_next(STOPPED, &bytes) {
            Ordered(state.stopped) = read_one(STOPPED, &mut bytes)?;
        }
        if has_next(TOKENS, &bytes) {
            state.tokens = read_one(TOKENS, &mut bytes)?;
        }
        if has_next(UNWRITTEN, &bytes) {
            state.unwritten = read_one(UNWRITTEN, &mut bytes)?;
        }
        if has_next(DELETED_KINDS, &bytes) {
            Ordered(state.deleted_kinds) = read_one(DELETED_KINDS, &mut bytes)?;
        }
        if !bytes.is_empty() {
            return Err(RestoreError("bytes are left over after the last part".into()));
        }
        for (id, instance) in &instances {
            let twice = instance.sharing == Sharing::Shared
                && state.shared.contains_key(&(instance.session, instance.resource));
            if twice {
                return Err(RestoreError(format!("instance {id} is a second shared one of its session")));
            }
            state.add_instance(*id, *instance);
        }
        Ok(state)
    }

    fn read_resource(
        &mut self,
        kinds: &BTreeMap<&'static str, Kind>,
        version: u16,
        body: &Bytes,
    ) -> Result<(), RestoreError> {
        let (placed, state) = codec::take_from_bytes::<Placed>(body)
            .map_err(|error| RestoreError(format!("header of a resource: {error}")))?;
        let Placed { id, path, kind } = placed;
        let Some(kind) = kinds.get(kind.as_str()) else {
            return Err(RestoreError(format!("{path} is a {kind}, which this binary does not know")));
        };
        let ascends = self.resources.get_max().is_none_or(|(last, _)| *last < id);
        if !ascends || !is_valid_path(&path) || self.paths.contains_key(path.as_str()) {
            return Err(RestoreError(format!("resource {id:?} is out of order, or can't be at {path:?}")));
        }
        let machine = (kind.restore)(version, &state)?;
        self.add_resource(id, Slot { path: path.into(), kind: kind.name, machine });
        Ok(())
    }
}

/// Whether the next part has this name.
fn has_next(name: &str, bytes: &Bytes) -> bool {
    read_part(name, &mut bytes.clone()).is_ok()
}

fn read_one<T: Serialize + DeserializeOwned>(name: &str, bytes: &mut Bytes) -> Result<T, RestoreError> {
    let (version, body) = read_part(name, bytes)?;
    if version != VERSION {
        return Err(RestoreError(format!(
            "part {name} has version {version}, but this binary reads version {VERSION}"
        )));
    }
    read_exact(&body).map_err(|reason| RestoreError(format!("part {name}: {reason}")))
}

/// Writes a part that holds one value.
fn write_one<T: Serialize>(name: &str, value: &T, out: &mut dyn Write) -> io::Result<()> {
    write_part(out, name, VERSION, &|out| write_value(value, out))
}

impl State {
    /// Stops a resource.
    pub(crate) fn stop(
        &mut self,
        entry: &EntryContext<'_>,
        resource: ResourceId,
        since: Option<Index>,
        is_logged: bool,
        reason: String,
    ) {
        let Some(slot) = self.resources.get(&resource) else { return };
        let revision = entry.level(&revision_of(slot.kind));
        let stopped = Stopped { reason, since, is_logged, revision, missed: Vec::new() };
        self.stopped.insert(resource, stopped);
    }

    /// Notifies a resource. For a stopped resource, keeps the notification until it is resumed.
    pub(crate) fn notify(
        &mut self,
        entry: &mut EntryContext<'_>,
        resource: ResourceId,
        notification: Notification,
    ) -> Slice {
        match self.change(entry, resource, |machine, mut context| machine.notify(&mut context, notification))
        {
            Changed::Done(slice) => {
                // The notification may have ended the last state that kept an unused resource.
                if !self.users.contains_key(&resource) {
                    self.remove_idle(resource);
                }
                slice
            }
            Changed::Missing => Slice::Done,
            Changed::Stopped(_) => {
                if let Some(stopped) = self.stopped.get_mut(&resource) {
                    stopped.missed.push(notification);
                }
                Slice::Done
            }
        }
    }

    /// Resumes a stopped resource, and delivers the notifications that it missed.
    pub(crate) fn resume(&mut self, entry: &mut EntryContext<'_>, resource: ResourceId) -> ResumeReply {
        let missed = self.stopped.remove(&resource).map(|stopped| stopped.missed);
        for notification in missed.into_iter().flatten() {
            while self.notify(entry, resource, notification) == Slice::More {}
        }
        if self.stopped.contains_key(&resource) { ResumeReply::StoppedAgain } else { ResumeReply::Resumed }
    }
}
