//! Resources that go with their last instance as long as they were never written: see
//! [`Hooks::has_written`](crate::Hooks::has_written).
//!
//! A client that recovers must be able to create such a resource again, and clients of earlier versions
//! can't. So:
//!
//! - A client [marks](crate::wire::marks) its openings, which earlier servers ignore.
//! - With the feature, a resource that a marked opening creates counts as *unwritten*. That ends with its
//!   first write, or with an opening that is not marked.
//! - A client that may only read can create nothing, so another one may open a resource for it in advance. A
//!   resource at a path with such a client never counts as unwritten.
//! - The reply to a marked opening of an unwritten resource has one further byte. After a recovery, this
//!   client sends the resource's id as the configuration. It then gets whichever resource the path has, or a
//!   new one, unless its resource was deleted.
//! - Nothing is removed before an *announcement*, which the first such reply asks for. A server that lacks
//!   the feature stops at that entry (M2). Without it, such a server would keep a resource that the others
//!   remove.

use serde::{Deserialize, Serialize};

/// What follows the reply to a marked opening of an unwritten resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Note {
    /// The resource may be removed.
    Unwritten,
    /// The same, and the servers still wait for an announcement.
    Unannounced,
}

#[cfg(test)]
mod tests {
    use atomix_protocol::envelope::{OpenResource, Sharing};
    use atomix_protocol::{ResourceId, codec};
    use bytes::Bytes;

    use super::*;
    use crate::client::unwritten::reopening;
    use crate::wire::marks::marked_opening;

    #[test]
    fn golden_bytes() {
        let open = OpenResource {
            path: "/a".into(),
            kind: "k".into(),
            configuration: Bytes::new(),
            sharing: Sharing::Shared,
        };
        let again = reopening(&marked_opening(open), ResourceId(300));
        assert_eq!(again[..], *b"\x01\x02/a\x01k\x02\xac\x02\x80\x00");
        assert_eq!(codec::to_bytes(&[Note::Unwritten, Note::Unannounced])[..], [0, 1]);
    }
}
