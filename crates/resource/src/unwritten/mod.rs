//! Resources that go with their last instance as long as they were never written: see
//! [`Resource::IS_REMOVED_UNWRITTEN`].
//!
//! A client that recovers must be able to create such a resource again, and clients of earlier versions
//! can't. So:
//!
//! - A client *marks* its openings: it writes their last number with one byte more than needed, which earlier
//!   servers ignore.
//! - From [`LEVEL`] on, a resource that a marked opening creates counts as *unwritten*. That ends with its
//!   first write, or with an opening that is not marked.
//! - A client that may only read can create nothing, so another one may open a resource for it in advance. A
//!   resource at a path with such a client never counts as unwritten.
//! - The reply to a marked opening of an unwritten resource has one further byte. After a recovery, this
//!   client sends the resource's id as the configuration. It then gets whichever resource the path has, or a
//!   new one, unless its resource was deleted.
//! - Nothing is removed before an *announcement*, which the first such reply asks for. A server that lacks
//!   the level stops at that entry (M2). Without it, such a server would keep a resource that the others
//!   remove.

use std::collections::VecDeque;

use atomix_protocol::envelope::{Envelope, OpenReply, OpenResource, OperationStatus, Sharing};
use atomix_protocol::{ResourceId, SessionId, codec};
use atomix_session::{Context as EntryContext, Session};
use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::registry::Registry;
use crate::state::operation::Reply;
#[cfg(doc)]
use crate::state::resource::Resource;

/// Pseudo kind by which servers announce that they can remove unwritten resources.
pub(crate) const LEVEL: &str = "(unwritten)";
/// Most deletions that the registry remembers. After that many later ones, a handle that recovers creates its
/// resource again.
const MOST_DELETED: usize = 4_096;
/// The bit of a varint's byte that says that another byte follows.
const MORE: u8 = 0x80;

/// What follows the reply to a marked opening of an unwritten resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Note {
    /// The resource may be removed.
    Unwritten,
    /// The same, and the servers still wait for an announcement.
    Unannounced,
}

/// What the registry keeps to remove unwritten resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unwritten {
    is_announced: bool,
    /// Invariant: each of these resources exists.
    #[serde(with = "crate::ordered")]
    resources: OrdMap<ResourceId, ()>,
    /// The latest resources of such kinds that clients have deleted since the announcement, oldest first.
    deleted: VecDeque<ResourceId>,
}

impl Unwritten {
    /// Returns whether the log has the announcement, at which servers of earlier versions stop.
    pub(crate) fn is_announced(&self) -> bool {
        self.is_announced
    }

    pub(crate) fn contains(&self, resource: ResourceId) -> bool {
        self.resources.contains_key(&resource)
    }

    /// Returns whether a resource goes with its last instance.
    pub(crate) fn may_remove(&self, resource: ResourceId) -> bool {
        self.is_announced && self.contains(resource)
    }

    /// Ends the time in which a resource counts as unwritten.
    pub(crate) fn forget(&mut self, resource: ResourceId) {
        self.resources.remove(&resource);
    }

    /// Notes that a client has deleted a resource, so that its handles do not create it again.
    pub(crate) fn note_deletion(&mut self, resource: ResourceId) {
        if self.is_announced {
            self.deleted.push_back(resource);
        }
        if self.deleted.len() > MOST_DELETED {
            self.deleted.pop_front();
        }
    }

    /// Returns whether a resource that does not exist any more has gone because it was unused.
    fn was_removed(&self, resource: ResourceId) -> bool {
        self.is_announced && !self.deleted.contains(&resource)
    }
}

impl Registry {
    /// Applies an opening, or an announcement. `command` is its encoded form.
    pub(crate) fn apply_open(
        &mut self,
        cx: &EntryContext<'_>,
        session: SessionId,
        command: &[u8],
        mut open: OpenResource,
    ) -> Bytes {
        let has_level = self.can_remove_unwritten() && cx.level(LEVEL) > 0;
        if has_level && open.kind == LEVEL {
            return self.announce_removals();
        }
        let is_marked = has_level && self.is_removed_unwritten(&open.kind) && is_marked(command, &open);
        if is_marked && let Ok(earlier) = codec::from_bytes::<ResourceId>(&open.configuration) {
            if !self.state.alive.contains(&earlier) && !self.state.unwritten.was_removed(earlier) {
                return codec::to_bytes(&OpenReply::BadPath);
            }
            open.configuration = Bytes::new();
        }
        self.reconfigure_unused(command, &open);
        let reply = self.open(cx, session, &open);
        let OpenReply::Opened { resource, .. } = reply else { return codec::to_bytes(&reply) };
        let is_new = resource.0 == cx.index().0;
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
        codec::to_bytes(&(reply, if unwritten.is_announced { Note::Unwritten } else { Note::Unannounced }))
    }

    pub(crate) fn is_removed_unwritten(&self, kind: &str) -> bool {
        self.kinds.get(kind).is_some_and(|kind| kind.is_removed_unwritten)
    }

    /// Begins the removals, with the resources that are unused by now.
    fn announce_removals(&mut self) -> Bytes {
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

/// Encodes an opening with its mark. Its last field is the sharing, which needs one byte.
pub(crate) fn marked(open: OpenResource) -> Bytes {
    let plain = Envelope::Open(open).encode();
    let Some((last, head)) = plain.split_last() else { return plain };
    [head, &[last | MORE, 0]].concat().into()
}

/// Returns whether an encoded opening is marked. The configuration precedes the sharing and may end with any
/// byte, so only the length tells.
pub(crate) fn is_marked(command: &[u8], open: &OpenResource) -> bool {
    command.len() == Envelope::Open(open.clone()).encode().len() + 1
}

/// Returns the opening that continues `open` in a later session, where `resource` was unwritten.
pub(crate) fn reopening(open: &Bytes, resource: ResourceId) -> Bytes {
    let Ok(Envelope::Open(open)) = Envelope::decode(open) else {
        unreachable!("a handle keeps the opening that it has encoded")
    };
    marked(OpenResource { configuration: codec::to_bytes(&resource), ..open })
}

/// Decodes the reply to an opening of `path`, and whether the resource is unwritten. Submits the announcement
/// if the servers ask for it.
pub(crate) fn read_reply(session: &dyn Session, path: &str, reply: &Bytes) -> Option<(OpenReply, bool)> {
    let (reply, rest) = codec::take_from_bytes::<OpenReply>(reply).ok()?;
    if rest.is_empty() {
        return Some((reply, false));
    }
    if codec::from_bytes::<Note>(&rest).ok()? == Note::Unannounced {
        let path = path.into();
        let kind = LEVEL.into();
        let open = OpenResource { path, kind, configuration: Bytes::new(), sharing: Sharing::Shared };
        session.submit_detached(Envelope::Open(open).encode());
    }
    Some((reply, true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marked_opening_decodes_as_the_released_one() {
        for (sharing, configuration) in
            [(Sharing::Shared, &b""[..]), (Sharing::Own, b""), (Sharing::Shared, b"\x80")]
        {
            let open = OpenResource {
                path: "/a".into(),
                kind: "k".into(),
                configuration: configuration.into(),
                sharing,
            };
            let plain = Envelope::Open(open.clone());
            assert!(is_marked(&marked(open.clone()), &open) && !is_marked(&plain.encode(), &open));
            assert_eq!(Envelope::decode(&marked(open)), Ok(plain));
        }
    }

    #[test]
    fn golden_bytes() {
        let open = OpenResource {
            path: "/a".into(),
            kind: "k".into(),
            configuration: Bytes::new(),
            sharing: Sharing::Shared,
        };
        assert_eq!(marked(open.clone())[..], *b"\x01\x02/a\x01k\x00\x80\x00");
        assert_eq!(reopening(&marked(open), ResourceId(300))[..], *b"\x01\x02/a\x01k\x02\xac\x02\x80\x00");
        assert_eq!(codec::to_bytes(&[Note::Unwritten, Note::Unannounced])[..], [0, 1]);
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
        (0..=MOST_DELETED as u64).for_each(|id| unwritten.note_deletion(ResourceId(id)));
        assert_eq!([0, 1].map(|id| unwritten.was_removed(ResourceId(id))), [true, false]);
    }
}
