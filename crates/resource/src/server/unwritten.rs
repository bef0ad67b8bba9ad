//! Tracks which resources are *unwritten*, and removes them when their last instance is closed.
//!
//! A resource is unwritten if a marked open request created it, and it hasn't been written to or opened
//! without the mark since. Removals start only after a client logs an *announcement*. See `wire::unwritten`
//! for the protocol.

use std::collections::VecDeque;

use atomix_protocol::envelope::{OpenReply, OpenResource, OperationStatus};
use atomix_protocol::feature::Feature;
use atomix_protocol::{ResourceId, SessionId, codec};
use atomix_session::Context as EntryContext;
use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::server::registry::Registry;
use crate::state::operation::Reply;
use crate::wire::unwritten::Note;

/// How many deleted resources the registry remembers. If a deletion has been forgotten, a handle that reopens
/// the resource during session recovery creates it again.
const MAX_DELETED: usize = 4_096;

/// The replicated state for removing unwritten resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unwritten {
    is_announced: bool,
    /// The unwritten resources. Invariant: each of them exists.
    #[serde(with = "crate::state::ordered")]
    resources: OrdMap<ResourceId, ()>,
    /// The resources that clients deleted most recently, oldest first. This includes only types that can be
    /// removed while unwritten, and only deletions since a client's announcement enabled such removals.
    deleted: VecDeque<ResourceId>,
}

impl Unwritten {
    /// Returns whether a client's announcement has enabled the removal of unwritten resources. Servers that
    /// are too old to support removals stop when they reach that log entry.
    pub(crate) fn is_announced(&self) -> bool {
        self.is_announced
    }

    pub(crate) fn contains(&self, resource: ResourceId) -> bool {
        self.resources.contains_key(&resource)
    }

    /// Returns whether a resource should be removed along with its last instance.
    pub(crate) fn may_remove(&self, resource: ResourceId) -> bool {
        self.is_announced && self.contains(resource)
    }

    /// Stops treating a resource as unwritten.
    pub(crate) fn forget(&mut self, resource: ResourceId) {
        self.resources.remove(&resource);
    }

    /// Treats a resource as unwritten again, because its first write was undone.
    pub(crate) fn restore(&mut self, resource: ResourceId) {
        self.resources.insert(resource, ());
    }

    /// Records that a client deleted a resource, so that recovering handles don't create it again.
    pub(crate) fn note_deletion(&mut self, resource: ResourceId) {
        if self.is_announced {
            self.deleted.push_back(resource);
        }
        if self.deleted.len() > MAX_DELETED {
            self.deleted.pop_front();
        }
    }

    /// Returns whether a resource that no longer exists was removed for being unused, rather than deleted.
    fn was_removed(&self, resource: ResourceId) -> bool {
        self.is_announced && !self.deleted.contains(&resource)
    }
}

impl Registry {
    /// Applies an open request, and updates whether its resource counts as unwritten.
    pub(crate) fn apply_open(
        &mut self,
        cx: &EntryContext<'_>,
        session: SessionId,
        mut open: OpenResource,
        has_mark: bool,
    ) -> Bytes {
        let is_marked =
            has_mark && self.is_removed_unwritten(&open.kind) && self.is_on(cx, Feature::Unwritten);
        // A recovering client sends the ID of the resource that it had open, in place of a configuration.
        if is_marked && let Ok(earlier) = codec::from_bytes::<ResourceId>(&open.configuration) {
            let was_deleted =
                !self.state.alive.contains(&earlier) && !self.state.unwritten.was_removed(earlier);
            if was_deleted {
                return codec::to_bytes(&OpenReply::BadPath);
            }
            open.configuration = Bytes::new();
        }
        if !has_mark {
            self.reconfigure_unused(cx, &open);
        }
        let reply = self.open(cx, session, &open);
        let OpenReply::Opened { resource, .. } = reply else { return codec::to_bytes(&reply) };
        // A resource's ID is the index of the log entry that created it.
        let is_new = resource.0 == cx.index().0;
        // If a read-only client can access the path, don't treat the resource as unwritten. Such a client
        // couldn't create the resource again after it was removed.
        let is_for_readers =
            is_new && is_marked && self.permissions().is_some_and(|rules| rules.has_reader_of(&open.path));
        let unwritten = &mut self.state.unwritten;
        if !is_marked {
            unwritten.forget(resource);
        } else if is_new && !is_for_readers {
            unwritten.resources.insert(resource, ());
        }
        if !unwritten.contains(resource) {
            return codec::to_bytes(&reply);
        }
        let note = if unwritten.is_announced { Note::Unwritten } else { Note::Unannounced };
        codec::to_bytes(&(reply, note))
    }

    pub(crate) fn is_removed_unwritten(&self, kind: &str) -> bool {
        self.kinds.get(kind).is_some_and(|kind| kind.is_removed_unwritten)
    }

    /// Applies a client's announcement, which enables the removal of unwritten resources. The first
    /// announcement also removes those that no session has open.
    pub(crate) fn announce_removals(&mut self) -> Bytes {
        if !std::mem::replace(&mut self.state.unwritten.is_announced, true) {
            for (resource, ()) in self.state.unwritten.resources.clone() {
                if !self.state.users.contains_key(&resource) {
                    self.state.remove(resource);
                }
            }
        }
        Reply::refused(OperationStatus::Ok).into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes_of_the_state() {
        let mut unwritten = Unwritten {
            is_announced: true,
            resources: OrdMap::unit(ResourceId(7), ()),
            ..Unwritten::default()
        };
        unwritten.note_deletion(ResourceId(5));
        assert_eq!(codec::to_bytes(&unwritten)[..], [1, 1, 7, 1, 5]);
    }

    #[test]
    fn only_the_latest_deletions_are_remembered() {
        let mut unwritten = Unwritten { is_announced: true, ..Unwritten::default() };
        (0..=MAX_DELETED as u64).for_each(|id| unwritten.note_deletion(ResourceId(id)));
        assert_eq!([0, 1].map(|id| unwritten.was_removed(ResourceId(id))), [true, false]);
    }
}
