//! Writes a registry's state to a snapshot, and reads it back.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io::{self, Read, Write};

use atomix_protocol::envelope::Sharing;
use atomix_protocol::{InstanceId, ResourceId, codec};
use atomix_session::{RestoreError, SnapshotSource};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Registry;
use super::machine::{AnyMachine, Kind, unshared};
use super::parts::Parts;
use super::releases::Origins;
use super::state::{Instance, Slot, State};
use super::stopped::guarded;
use crate::server::fencing::Tokens;
use crate::server::idempotency::table::IdempotencyRecords;
use crate::server::revocation::Revocations;
use crate::server::unwritten::Unwritten;
use crate::state::ordered::Ordered;
use crate::state::resource::is_user_defined;
use crate::state::size::StateSize;
use crate::state::snapshot::{read_exact, write_part, write_value};
use crate::state::stored::Stored;
use crate::wire::path::{is_below, is_valid_path};

// The names of a snapshot's parts, in the order in which they appear. The `resources` part holds the number
// of resources, and is followed by one `resource` part for each of them.
const INSTANCES: &str = "instances";
const TIMERS: &str = "timers";
const ENDING: &str = "ending";
// Omitted if empty, like the trailing parts below.
const RELEASES: &str = "releases";
const RESOURCES: &str = "resources";
const RESOURCE: &str = "resource";
// The trailing parts. Each is omitted if empty, so that the first release can still read the snapshot.
const OPENINGS: &str = "openings";
const STOPPED: &str = "stopped";
const TOKENS: &str = "tokens";
const UNWRITTEN: &str = "unwritten";
const DELETED_KINDS: &str = "deleted kinds";
const REVOCATIONS: &str = "revocations";
const IDEMPOTENCY_RECORDS: &str = "receipts";
const RECORD_OWNERS: &str = "receipt owners";
const RECORD_NUMBERS: &str = "receipt numbers";
const DELEGATIONS: &str = "delegations";
const LISTENERS: &str = "listeners";
const LEADER_SEEN: &str = "leader seen";
/// The version of every part except `resource`, which uses the version of the resource's state.
const VERSION: u16 = 1;

/// The start of a `resource` part, which is followed by the resource's state.
#[derive(Serialize, Deserialize)]
struct ResourceHeader {
    id: ResourceId,
    path: String,
    kind: String,
}

impl SnapshotSource for State {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        write_one(INSTANCES, &Ordered(self.instances.clone()), out)?;
        write_one(TIMERS, &Ordered(self.timers.clone()), out)?;
        write_one(ENDING, &Ordered(self.ending.clone()), out)?;
        let origins = self.origins();
        if !origins.is_empty() {
            write_one(RELEASES, &origins, out)?;
        }
        write_one(RESOURCES, &(self.resources.len() as u64), out)?;
        for (id, slot) in &self.resources {
            let header = ResourceHeader { id: *id, path: slot.path.to_string(), kind: slot.kind.into() };
            let write = |out: &mut dyn Write| {
                out.write_all(&codec::to_bytes(&header))?;
                slot.machine.write(out)
            };
            write_part(out, RESOURCE, slot.machine.version(), &|out| {
                let written =
                    if is_user_defined(slot.kind) { guarded(|| write(out)) } else { Ok(write(out)) };
                let with_path = |error: &dyn Display| {
                    io::Error::other(format!("the state of {} can't be written: {error}", slot.path))
                };
                written.map_err(|message| with_path(&message))?.map_err(|error| with_path(&error))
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
        if self.revocations != Revocations::default() {
            write_one(REVOCATIONS, &self.revocations, out)?;
        }
        if !self.idempotency.is_empty() {
            write_one(IDEMPOTENCY_RECORDS, &self.idempotency, out)?;
        }
        if let Some(owners) = self.idempotency.owners() {
            write_one(RECORD_OWNERS, &owners, out)?;
        }
        if let Some(numbers) = self.idempotency.numbers() {
            write_one(RECORD_NUMBERS, &numbers, out)?;
        }
        if !self.delegations.is_empty() {
            write_one(DELEGATIONS, &self.delegations, out)?;
        }
        if !self.delegations.listeners.is_empty() {
            write_one(LISTENERS, &self.delegations.listeners, out)?;
        }
        if let Some(time) = &self.delegations.last_seen {
            write_one(LEADER_SEEN, time, out)?;
        }
        Ok(())
    }
}

impl State {
    pub(crate) fn read(
        kinds: &BTreeMap<&'static str, Kind>,
        input: &mut dyn Read,
    ) -> Result<Self, RestoreError> {
        let parts = &mut Parts::new(input);
        let Ordered::<InstanceId, Instance>(instances) = read_one(INSTANCES, parts)?;
        let Ordered(timers) = read_one(TIMERS, parts)?;
        let Ordered(ending) = read_one(ENDING, parts)?;
        let mut state = State { timers, ending, ..State::default() };
        let origins =
            if parts.peek()? == Some(RELEASES) { read_one(RELEASES, parts)? } else { Origins::new() };
        let count: u64 = read_one(RESOURCES, parts)?;
        let own = state.read_resources(kinds, parts, count)?;
        if parts.peek()? == Some(OPENINGS) {
            Ordered(state.openings) = read_one(OPENINGS, parts)?;
        }
        if parts.peek()? == Some(STOPPED) {
            Ordered(state.stopped) = read_one(STOPPED, parts)?;
        }
        if parts.peek()? == Some(TOKENS) {
            state.tokens = read_one(TOKENS, parts)?;
        }
        if parts.peek()? == Some(UNWRITTEN) {
            state.unwritten = read_one(UNWRITTEN, parts)?;
        }
        if parts.peek()? == Some(DELETED_KINDS) {
            Ordered(state.deleted_kinds) = read_one(DELETED_KINDS, parts)?;
        }
        if parts.peek()? == Some(REVOCATIONS) {
            state.revocations = read_one(REVOCATIONS, parts)?;
        }
        state.idempotency = read_idempotency_records(parts)?;
        if parts.peek()? == Some(DELEGATIONS) {
            state.delegations = read_one(DELEGATIONS, parts)?;
        }
        if parts.peek()? == Some(LISTENERS) {
            state.delegations.listeners = read_one(LISTENERS, parts)?;
        }
        if parts.peek()? == Some(LEADER_SEEN) {
            state.delegations.last_seen = Some(read_one(LEADER_SEEN, parts)?);
        }
        if parts.peek()?.is_some() {
            return Err(RestoreError("there are unexpected bytes after the last part".into()));
        }
        for (found, bytes) in own {
            let machine = state.read_machine(found.kind, &origins, found.version, &bytes)?;
            state.add_found(found, machine)?;
        }
        for (id, instance) in &instances {
            let is_second_shared = instance.sharing == Sharing::Shared
                && state.shared.contains_key(&(instance.session, instance.resource));
            if is_second_shared {
                return Err(RestoreError(format!(
                    "instance {id} duplicates another shared instance in the same session"
                )));
            }
            state.add_instance(*id, *instance);
        }
        Ok(state)
    }

    /// Tells the resources that a new cluster is being restored from this state. Skips stopped resources,
    /// whose code must not run.
    pub(crate) fn cluster_restored(
        &mut self,
        first: atomix_protocol::Index,
        skipped: u64,
    ) -> Result<(), RestoreError> {
        self.delegations.cut_off_all();
        for id in self.alive.clone().iter().filter(|id| !self.stopped.contains_key(*id)) {
            let Some(slot) = self.resources.get_mut(id) else { continue };
            guarded(|| unshared(&mut slot.machine).cluster_restored(first, skipped)).map_err(|message| {
                RestoreError(format!(
                    "the resource at {} panicked while being notified of the restore: {message}",
                    slot.path
                ))
            })?;
        }
        Ok(())
    }

    /// Reads `count` resources. Adds the built-in ones to the state, and returns the custom ones still
    /// encoded.
    ///
    /// Corruption may not be detected until the end of the snapshot, so application code must not see its
    /// bytes before then.
    fn read_resources<'k>(
        &mut self,
        kinds: &'k BTreeMap<&'static str, Kind>,
        parts: &mut Parts<'_>,
        count: u64,
    ) -> Result<Vec<(Found<'k>, Bytes)>, RestoreError> {
        let mut own = Vec::new();
        let mut last = None;
        for _ in 0..count {
            let (version, mut body) = parts.take(RESOURCE)?;
            let ResourceHeader { id, path, kind } = body.take_header("a resource")?;
            let Some(kind) = kinds.get(kind.as_str()) else {
                return Err(RestoreError(format!(
                    "{path} is a {kind}, which this binary doesn't support; start this server with a binary \
                     that registers this resource type"
                )));
            };
            let found = Found { id, path, kind, version, length: body.len() };
            if last.replace(id).is_some_and(|last| last >= id) {
                return Err(found.misplaced());
            }
            if is_user_defined(kind.name) {
                own.push((found, body.into_bytes()?));
                continue;
            }
            let machine = match (kind.restore_in_pieces)(version, &mut body, found.length) {
                Some(machine) => machine?,
                None => (kind.restore)(version, &body.into_bytes()?)?,
            };
            self.add_found(found, machine)?;
        }
        Ok(own)
    }

    fn add_found(&mut self, found: Found<'_>, machine: AnyMachine) -> Result<(), RestoreError> {
        if !is_valid_path(&found.path) || self.paths.contains_key(found.path.as_str()) {
            return Err(found.misplaced());
        }
        let size = StateSize::new(0, usize::try_from(found.length).unwrap_or(usize::MAX));
        let (kind, known) = (found.kind.name, found.kind.known_operations());
        self.add_resource(found.id, Slot { path: found.path.into(), kind, known, machine, size });
        Ok(())
    }
}

/// The description of a resource that was found in a snapshot, without its state.
struct Found<'k> {
    id: ResourceId,
    path: String,
    kind: &'k Kind,
    version: u16,
    /// The length of the encoded state, in bytes.
    length: u64,
}

impl Found<'_> {
    fn misplaced(&self) -> RestoreError {
        RestoreError(format!(
            "resource {:?} is out of order or has an invalid path ({:?})",
            self.id, self.path
        ))
    }
}

impl Registry {
    /// Returns the resource types that appear in a registry snapshot but aren't registered in this registry.
    ///
    /// This method doesn't decode any resource's state. If it reaches bytes that it can't read, it returns
    /// the types that it has found so far.
    #[doc(hidden)]
    #[must_use]
    pub fn unknown_kinds(&self, snapshot: Bytes) -> BTreeSet<String> {
        let mut unknown = BTreeSet::new();
        let mut input = &snapshot[..];
        let mut parts = Parts::new(&mut input);
        while let Ok(Some(name)) = parts.peek().map(|name| name.map(String::from))
            && let Ok((_, mut body)) = parts.take(&name)
        {
            if name == RESOURCE
                && let Ok(ResourceHeader { kind, .. }) = body.take_header("a resource")
            {
                unknown.extend((!self.kinds.contains_key(kind.as_str())).then_some(kind));
            }
            _ = io::copy(&mut body, &mut io::sink());
        }
        unknown
    }
}

/// A resource in a stored snapshot, with its state still encoded.
#[derive(Debug)]
pub struct StoredResource {
    /// The path of the resource.
    pub path: String,
    /// The name of the resource type.
    pub kind: String,
    /// The version of the format in which the state is stored.
    pub version: u16,
    /// The encoded state.
    pub state: Stored,
}

/// Returns the resources at and below the path `under` in a registry snapshot, sorted by path.
///
/// # Errors
/// Returns an error if the bytes are not a valid snapshot or can't be read.
pub fn stored_resources(snapshot: Stored, under: &str) -> Result<Vec<StoredResource>, RestoreError> {
    Ok(stored_resources_with_ids(snapshot, under)?.into_iter().map(|(_, resource)| resource).collect())
}

/// Returns the resources at and below the path `under` in a registry snapshot, sorted by path and paired with
/// their IDs.
///
/// Use [`stored_resources`] if you don't need the IDs.
///
/// # Errors
/// Returns an error if the bytes are not a valid snapshot or can't be read.
pub fn stored_resources_with_ids(
    mut snapshot: Stored,
    under: &str,
) -> Result<Vec<(ResourceId, StoredResource)>, RestoreError> {
    let mut resources = Vec::new();
    while !snapshot.is_empty() {
        let length = u64::from_le_bytes(snapshot.read()?);
        let mut part = snapshot.split_off_front(length)?;
        let (name, version): (String, u16) = part.read()?;
        if name == RESOURCE {
            let ResourceHeader { id, path, kind } = part.read()?;
            if is_below(&path, under) {
                resources.push((id, StoredResource { path, kind, version, state: part.at(part.range()) }));
            }
        }
    }
    resources.sort_unstable_by(|(_, one), (_, other)| one.path.cmp(&other.path));
    Ok(resources)
}

fn read_idempotency_records(parts: &mut Parts<'_>) -> Result<IdempotencyRecords, RestoreError> {
    let mut records = IdempotencyRecords::default();
    if parts.peek()? == Some(IDEMPOTENCY_RECORDS) {
        records = read_one(IDEMPOTENCY_RECORDS, parts)?;
    }
    if parts.peek()? == Some(RECORD_OWNERS) {
        records = records
            .with_owners(read_one(RECORD_OWNERS, parts)?)
            .ok_or_else(|| RestoreError("every idempotency record must have exactly one owner".into()))?;
    }
    if parts.peek()? == Some(RECORD_NUMBERS) {
        records = records
            .with_numbers(read_one(RECORD_NUMBERS, parts)?)
            .ok_or_else(|| RestoreError("every writer must have its own idempotency record".into()))?;
    }
    Ok(records)
}

fn read_one<T: Serialize + DeserializeOwned>(name: &str, parts: &mut Parts<'_>) -> Result<T, RestoreError> {
    let (version, body) = parts.take(name)?;
    if version != VERSION {
        return Err(RestoreError(format!(
            "part {name} uses format version {version}, but this binary supports version {VERSION}"
        )));
    }
    read_exact(&body.into_bytes()?).map_err(|reason| RestoreError(format!("part {name}: {reason}")))
}

/// Writes a part that holds one value.
fn write_one<T: Serialize>(name: &str, value: &T, out: &mut dyn Write) -> io::Result<()> {
    write_part(out, name, VERSION, &|out| write_value(value, out))
}
