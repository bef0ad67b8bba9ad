//! Reads locks and maps of the first release from a snapshot of the registry.

use std::collections::BTreeMap;

use atomix_collections::legacy::map::MapState;
use atomix_collections::legacy::map::op::{Entry, Scope};
use atomix_coordination::legacy::lock::LockState;
use atomix_protocol::{Index, codec};
use atomix_resource::{Caller, Registry, Resource};
use atomix_session::StateMachine;
use bytes::Bytes;

use crate::sim::workload::programs::RESIZED_SEMAPHORE;

/// The name of the part of a snapshot that holds one resource.
const RESOURCE: &str = "resource";

/// Kinds whose resources the registry removes when no session has them open.
const REMOVED: [&str; 4] = ["std/barrier", "std/election", "std/lock", "std/semaphore"];

/// What a map writes into a snapshot, up to its watches.
type MapImage = (BTreeMap<Bytes, Entry>, BTreeMap<Caller, Scope>);

/// What a lock writes into a snapshot, up to its queue.
type LockImage = (Option<(Caller, Index)>, BTreeMap<Index, (Caller, ())>);

/// Requests that hold locks.
pub(crate) fn holders(machine: &dyn StateMachine) -> Vec<Caller> {
    images::<LockImage>(machine, LockState::KIND).filter_map(|(holder, _)| Some(holder?.0)).collect()
}

/// Requests that wait for locks.
pub(crate) fn waiters(machine: &dyn StateMachine) -> Vec<Caller> {
    let queues = images::<LockImage>(machine, LockState::KIND).map(|(_, queue)| queue);
    queues.flat_map(BTreeMap::into_values).map(|(request, ())| request).collect()
}

/// Commands that have registered watches of maps.
pub(crate) fn watches(machine: &dyn StateMachine) -> Vec<Caller> {
    images::<MapImage>(machine, MapState::KIND).flat_map(|(_, watches)| watches.into_keys()).collect()
}

/// Paths of resources that the registry removes when no session has them open.
pub(crate) fn unused(registry: &Registry) -> Vec<String> {
    let unused = resources(registry).into_iter().filter(|(_, kind, _)| REMOVED.contains(&kind.as_str()));
    unused.map(|(path, ..)| path).filter(|path| path != RESIZED_SEMAPHORE).collect()
}

/// Decodes the first fields of all resources of a kind.
fn images<T: serde::de::DeserializeOwned>(machine: &dyn StateMachine, kind: &str) -> impl Iterator<Item = T> {
    let states = resources(machine).into_iter().filter(move |(_, of, _)| of == kind).map(|(.., state)| state);
    states.map(|state| codec::take_from_bytes::<T>(&state).expect("a state is read as it was written").0)
}

/// Path, kind and state of each resource in a snapshot.
fn resources(machine: &dyn StateMachine) -> Vec<(String, String, Bytes)> {
    let mut bytes = Vec::new();
    machine.snapshot().write_to(&mut bytes).expect("memory can always be written");
    let mut rest = Bytes::from(bytes);
    let mut resources = Vec::new();
    while let Ok(part) = codec::take_part(&mut rest) {
        if let Ok(((name, _), body)) = codec::take_from_bytes::<(String, u16)>(&part)
            && name == RESOURCE
            && let Ok(((_, path, kind), state)) = codec::take_from_bytes::<(u64, String, String)>(&body)
        {
            resources.push((path, kind, state));
        }
    }
    resources
}
