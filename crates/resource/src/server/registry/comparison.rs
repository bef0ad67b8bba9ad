//! Describes operations and the differences between two registries, for `atomix-testkit`'s upgrade check.

use atomix_protocol::SessionId;
use bytes::Bytes;

use super::Registry;
use super::machine::Kind;
use super::state::Slot;
use crate::encoding::first_difference;
use crate::wire::fencing as wire;
use crate::wire::idempotency::Keyed;
use crate::wire::request::Request;

impl Kind {
    fn describe(&self, number: u16) -> String {
        let name = self.names.iter().find(|(known, _)| *known == number).map(|(_, name)| *name);
        match name {
            Some(name) => {
                // `#[resource]` prefixes the method's name with the handle's name. Show only the method.
                let method = name.strip_prefix("__").and_then(|name| name.split_once('_'));
                format!(
                    "operation {number} (`{}`) of {}",
                    method.map_or(name, |(_, method)| method),
                    self.name
                )
            }
            None => format!("operation {number} of {}", self.name),
        }
    }
}

impl Registry {
    /// Returns a description of every operation of the registered custom resource types.
    #[doc(hidden)]
    #[must_use]
    pub fn describe_own_operations(&self) -> Vec<String> {
        let own = self.kinds.values().filter(|kind| kind.revision.is_some());
        own.flat_map(|kind| kind.names.iter().map(|(number, _)| kind.describe(*number))).collect()
    }

    /// Decodes a session's request and describes it, for example by naming the operation that it calls or the
    /// resource type that it opens.
    #[doc(hidden)]
    #[must_use]
    pub fn describe_request(&self, session: SessionId, request: &Bytes) -> Option<String> {
        match Request::decode(request) {
            Request::Commit(_) => Some("a transaction".into()),
            Request::Keyed(open) => {
                self.describe_request(session, &Keyed::decode(&open.configuration)?.command?)
            }
            Request::Open { open, .. }
            | Request::AnnounceFencing(open)
            | Request::AnnounceRemovals(open)
            | Request::Order(open) => Some(format!("the opening of a {}", open.kind)),
            Request::Operation { operation, body, .. } => {
                let slot = self.state.resources.get(&self.state.instance_of(session, operation.instance)?)?;
                Some(self.kinds.get(slot.kind)?.describe(wire::innermost(operation.number, body).0))
            }
            Request::Delegation(_) => Some("a request in a delegated session".into()),
            Request::Delete(_) | Request::Resume(_) | Request::Query(_) | Request::Malformed => None,
        }
    }

    /// Finds the first resource whose state differs between this registry and `other`, and returns a
    /// description of it.
    ///
    /// The description includes the field that differs, if it can be determined.
    #[doc(hidden)]
    #[must_use]
    pub fn describe_difference(&self, other: &Registry) -> Option<String> {
        let encoded = |slot: &Slot| {
            let mut bytes = Vec::new();
            slot.machine.write(&mut bytes).ok().map(|()| bytes)
        };
        self.state.resources.iter().find_map(|(id, slot)| {
            let ours = encoded(slot)?;
            let theirs = encoded(other.state.resources.get(id)?)?;
            (ours != theirs).then(|| {
                match first_difference(&ours, &theirs).filter(|field| !field.is_empty()) {
                    Some(field) => format!("`{field}` in the state of {}", slot.path),
                    None => format!("the state of {}", slot.path),
                }
            })
        })
    }
}
