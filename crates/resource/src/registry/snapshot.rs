//! The state of a registry in a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io::{self, Write};

use atomix_protocol::envelope::Sharing;
use atomix_protocol::{InstanceId, ResourceId, codec};
use atomix_session::{RestoreError, SnapshotSource};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Registry;
use super::machine::{Kind, unshared};
use super::releases::Origins;
use super::state::{Instance, Slot, State};
use super::stopped::{guarded, is_guarded};
use crate::fencing::Tokens;
use crate::path::is_valid_path;
use crate::revocation::Revocations;
use crate::state::ordered::Ordered;
use crate::state::size::StateSize;
use crate::state::snapshot::{read_exact, read_part, write_part, write_value};
use crate::unwritten::Unwritten;

// Names of the parts of a snapshot, in this order. `resources` has the number of resources, and one part
// `resource` follows for each.
const INSTANCES: &str = "instances";
const TIMERS: &str = "timers";
const ENDING: &str = "ending";
// Absent if it would be empty, as the last parts are.
const RELEASES: &str = "releases";
const RESOURCES: &str = "resources";
const RESOURCE: &str = "resource";
// The last parts. Each is absent if it would be empty, so that the first release can read the snapshot.
const OPENINGS: &str = "openings";
const STOPPED: &str = "stopped";
const TOKENS: &str = "tokens";
const UNWRITTEN: &str = "unwritten";
const DELETED_KINDS: &str = "deleted kinds";
const REVOCATIONS: &str = "revocations";
const RECEIPTS: &str = "receipts";
const RECEIPT_OWNERS: &str = "receipt owners";
/// Version of all parts but `resource`, which has the version of the resource's state.
const VERSION: u16 = 1;

/// The beginning of a `resource` part. The resource's own state follows.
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
                let written = if is_guarded(slot.kind) { guarded(|| write(out)) } else { Ok(write(out)) };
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
        if !self.receipts.is_empty() {
            write_one(RECEIPTS, &self.receipts, out)?;
        }
        if let Some(owners) = self.receipts.owners() {
            write_one(RECEIPT_OWNERS, &owners, out)?;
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
        let origins =
            if has_next(RELEASES, &bytes) { read_one(RELEASES, &mut bytes)? } else { Origins::new() };
        let count: u64 = read_one(RESOURCES, &mut bytes)?;
        for _ in 0..count {
            let (version, body) = read_part(RESOURCE, &mut bytes)?;
            state.read_resource(kinds, &origins, version, &body)?;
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
        if has_next(REVOCATIONS, &bytes) {
            state.revocations = read_one(REVOCATIONS, &mut bytes)?;
        }
        if has_next(RECEIPTS, &bytes) {
            state.receipts = read_one(RECEIPTS, &mut bytes)?;
        }
        if has_next(RECEIPT_OWNERS, &bytes) {
            let owned = state.receipts.with_owners(read_one(RECEIPT_OWNERS, &mut bytes)?);
            state.receipts = owned.ok_or_else(|| RestoreError("not each receipt has one owner".into()))?;
        }
        if !bytes.is_empty() {
            return Err(RestoreError("bytes are left over after the last part".into()));
        }
        for (id, instance) in &instances {
            let is_second_shared = instance.sharing == Sharing::Shared
                && state.shared.contains_key(&(instance.session, instance.resource));
            if is_second_shared {
                return Err(RestoreError(format!("instance {id} is a second shared one of its session")));
            }
            state.add_instance(*id, *instance);
        }
        Ok(state)
    }

    /// Tells all resources that a new cluster begins with this state. A stopped one runs no code.
    pub(crate) fn cluster_restored(&mut self, skipped: u64) -> Result<(), RestoreError> {
        for id in self.alive.clone().iter().filter(|id| !self.stopped.contains_key(*id)) {
            let Some(slot) = self.resources.get_mut(id) else { continue };
            guarded(|| unshared(&mut slot.machine).cluster_restored(skipped)).map_err(|message| {
                RestoreError(format!(
                    "the code of {} panicked at the notice of the restore: {message}",
                    slot.path
                ))
            })?;
        }
        Ok(())
    }

    fn read_resource(
        &mut self,
        kinds: &BTreeMap<&'static str, Kind>,
        origins: &Origins,
        version: u16,
        body: &Bytes,
    ) -> Result<(), RestoreError> {
        let (header, state) = codec::take_from_bytes::<ResourceHeader>(body)
            .map_err(|error| RestoreError(format!("header of a resource: {error}")))?;
        let ResourceHeader { id, path, kind } = header;
        let Some(kind) = kinds.get(kind.as_str()) else {
            return Err(RestoreError(format!(
                "{path} is a {kind}, which this binary does not know; start this server with a program that has the kind"
            )));
        };
        let ascends = self.resources.get_max().is_none_or(|(last, _)| *last < id);
        if !ascends || !is_valid_path(&path) || self.paths.contains_key(path.as_str()) {
            return Err(RestoreError(format!("resource {id:?} is out of order, or can't be at {path:?}")));
        }
        let machine = self.read_machine(kind, origins, version, &state)?;
        let size = StateSize::new(0, state.len());
        self.add_resource(id, Slot { path: path.into(), kind: kind.name, machine, size });
        Ok(())
    }
}

impl Registry {
    /// Returns the kinds of the resources in a registry's snapshot that this registry lacks. It decodes no state,
    /// and stops at bytes that it can't read.
    #[doc(hidden)]
    #[must_use]
    pub fn unknown_kinds(&self, mut snapshot: Bytes) -> BTreeSet<String> {
        let mut unknown = BTreeSet::new();
        for name in [INSTANCES, TIMERS, ENDING, RELEASES, RESOURCES] {
            if has_next(name, &snapshot) {
                _ = read_part(name, &mut snapshot);
            }
        }
        while let Ok((_, body)) = read_part(RESOURCE, &mut snapshot)
            && let Ok((ResourceHeader { kind, .. }, _)) = codec::take_from_bytes(&body)
        {
            unknown.extend((!self.kinds.contains_key(kind.as_str())).then_some(kind));
        }
        unknown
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
