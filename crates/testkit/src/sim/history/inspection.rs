//! Decodes a snapshot of the registry, so that checks can see the holders and waiters of locks and the
//! watches on maps.

use std::collections::BTreeMap;

use atomix_collections::tables::op::{Entry, Scope};
use atomix_protocol::{Index, SessionId, codec};
use atomix_resource::grant::{Grants, Permits};
use atomix_resource::{Caller, Registry};
use atomix_session::StateMachine;
use bytes::Bytes;

use crate::sim::workload::kinds::Kinds;
use crate::sim::workload::programs::RESIZED_SEMAPHORE;

/// The name of the part of a snapshot that holds one resource.
const RESOURCE: &str = "resource";

/// Kinds whose resources the registry removes when no session has them open.
const REMOVED: [&str; 4] = ["std/barrier", "std/election", "std/lock", "std/semaphore"];

/// What a map of either kind writes into a snapshot, up to its watches.
type MapImage = (BTreeMap<Bytes, Entry>, BTreeMap<Caller, Scope>);

/// What a legacy lock writes into a snapshot, up to its queue.
type LockImage = (Option<(Caller, Index)>, BTreeMap<Index, (Caller, ())>);

/// The requests that hold locks, and those that wait for them.
pub(crate) fn lock_requests(machine: &dyn StateMachine) -> (Vec<Caller>, Vec<Caller>) {
    let mut holders = Vec::new();
    let mut waiters = Vec::new();
    for (_, kind, state) in resources(machine) {
        match Kinds::of_lock(&kind) {
            Some(Kinds::Legacy) => {
                let (holder, queue): LockImage = image(&state);
                holders.extend(holder.map(|(request, _)| request));
                waiters.extend(queue.into_values().map(|(request, ())| request));
            }
            Some(Kinds::Current) => {
                let grants: Grants<Permits> = image(&state);
                holders.extend(grants.revocable(None).into_iter().flatten().map(|(request, _)| request));
                waiters.extend(grants.queue().commands());
            }
            None => {}
        }
    }
    (holders, waiters)
}

/// The holder of one of today's locks and its token, also if the grant is revoked but not yet given back.
pub(crate) fn holder(machine: &dyn StateMachine, path: &str) -> Option<(SessionId, Index)> {
    let (.., state) = resources(machine).into_iter().find(|(found, ..)| found == path)?;
    let grants = image::<Grants<Permits>>(&state).revocable(None)?;
    let [(request, token)] = grants[..] else { return None };
    Some((request.session, token))
}

/// Commands that have registered watches of maps.
pub(crate) fn watches(machine: &dyn StateMachine) -> Vec<Caller> {
    let kinds = [Kinds::Legacy, Kinds::Current].map(Kinds::map);
    let maps = resources(machine).into_iter().filter(|(_, kind, _)| kinds.contains(&kind.as_str()));
    maps.flat_map(|(.., state)| image::<MapImage>(&state).1.into_keys()).collect()
}

/// Paths of resources that the registry removes when no session has them open.
pub(crate) fn unused(registry: &Registry) -> Vec<String> {
    let unused = resources(registry).into_iter().filter(|(_, kind, _)| REMOVED.contains(&kind.as_str()));
    unused.map(|(path, ..)| path).filter(|path| path != RESIZED_SEMAPHORE).collect()
}

/// Decodes the first fields of a state.
fn image<T: serde::de::DeserializeOwned>(state: &Bytes) -> T {
    codec::take_from_bytes(state).expect("a state is read as it was written").0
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
