//! A stand-in for the registry, which a server uses while the real registry is busy with a call on another
//! thread.
//!
//! The stand-in has a copy of the ACL rules, and can report which resource was called last.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use atomix_protocol::{EntryNumber, Index, ResourceId};
use atomix_session::{Access, Context as EntryContext, StandIn};
use bytes::Bytes;

use super::Registry;
use super::state::{Slot, State};
use crate::state::operation::Reply;

/// The way in which a resource's code was called.
#[derive(Clone, Copy)]
pub(crate) enum EntryPoint {
    Command(u16),
    Query(u16),
    /// Any other call, with a description for messages.
    Other(&'static str),
}

#[derive(Clone)]
struct Entered {
    index: Index,
    path: Arc<str>,
    kind: &'static str,
    entrance: EntryPoint,
}

/// The most recent call into a resource. The registry writes this value, and its stand-in reads it from
/// another thread.
#[derive(Default)]
pub(crate) struct LastCall(Arc<Mutex<Option<Entered>>>);

/// A clone doesn't share the value, because the cloned registry may belong to another server.
impl Clone for LastCall {
    fn clone(&self) -> Self {
        LastCall::default()
    }
}

impl LastCall {
    fn lock(&self) -> MutexGuard<'_, Option<Entered>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn note(&self, index: Index, path: &Arc<str>, kind: &'static str, entrance: EntryPoint) {
        let mut last = self.lock();
        // Consecutive calls usually go to the same resource. Reuse its path to avoid updating the reference
        // count.
        let same = last.take().map(|last| last.path).filter(|last| Arc::ptr_eq(last, path));
        *last = Some(Entered { index, path: same.unwrap_or_else(|| path.clone()), kind, entrance });
    }

    pub(super) fn note_at(&self, index: Index, slot: &Slot, entrance: EntryPoint) {
        self.note(index, &slot.path, slot.kind, entrance);
    }

    pub(super) fn clear(&self) {
        *self.lock() = None;
    }
}

impl State {
    pub(super) fn note_entry_point(&self, cx: &EntryContext<'_>, resource: ResourceId, words: &'static str) {
        if let Some(slot) = self.resources.get(&resource) {
            self.last_call.note_at(cx.index(), slot, EntryPoint::Other(words));
        }
    }
}

pub(super) struct RegistryStandIn {
    /// A registry that contains only the ACL resource. If the stand-in shared any other resource, the real
    /// registry would have to copy that resource the next time it changed.
    rules: Registry,
    last_call: LastCall,
}

impl RegistryStandIn {
    pub(super) fn of(registry: &Registry) -> Self {
        let State { resources, permissions, last_call, .. } = &registry.state;
        let mut rules = Registry { kinds: registry.kinds.clone(), ..Registry::default() };
        if let Some((id, slot)) = permissions.and_then(|id| resources.get_key_value(&id)) {
            rules.state.add_resource(*id, slot.clone());
        }
        RegistryStandIn { rules, last_call: LastCall(last_call.0.clone()) }
    }
}

impl StandIn for RegistryStandIn {
    fn access(&self) -> Option<&dyn Access> {
        Some(&self.rules)
    }

    fn last_call(&self, number: EntryNumber) -> Option<(String, String)> {
        let index = number.to_application();
        let entered = self.last_call.lock().clone().filter(|entered| entered.index == index)?;
        let named = |what: &str, number: u16| {
            let mut names = self.rules.kinds.get(entered.kind).into_iter().flat_map(|kind| kind.names);
            match names.find(|(known, _)| *known == number) {
                Some((_, name)) => format!("{what} {number} ({name})"),
                None => format!("{what} {number}"),
            }
        };
        let operation = match entered.entrance {
            EntryPoint::Command(number) => named("command", number),
            EntryPoint::Query(number) => named("query", number),
            EntryPoint::Other(words) => words.into(),
        };
        Some((entered.path.to_string(), operation))
    }

    fn failed_answer(&self, reason: &str) -> Bytes {
        Reply::stopped(&format!("the resource can't answer this: {reason}")).into_bytes()
    }
}
