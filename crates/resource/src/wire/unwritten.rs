//! The protocol for removing resources that were opened but never written. See
//! [`Hooks::has_written`](crate::Hooks::has_written).
//!
//! Such a resource is removed when its last instance closes. A client that recovers its session must then be
//! able to create the resource again, which older clients can't do. The protocol therefore works as follows:
//!
//! - A client that supports removal [marks](crate::wire::marks) its open requests. Older servers ignore the
//!   mark.
//! - Once the feature is enabled, a resource that a marked request creates is *unwritten*. It remains so
//!   until its first write, or until a client opens it without a mark.
//! - A read-only client can't create resources, so it may rely on another client to create one in advance. A
//!   resource is therefore never unwritten if some client can read its path but not write it.
//! - When a marked request opens an unwritten resource, the response has an extra byte, the `Note`. After
//!   session recovery, the client reopens the path with the old resource's ID as the configuration. It gets
//!   the resource that is now at the path, or a new one, unless the old resource was explicitly deleted.
//! - Nothing is removed until the log contains an *announcement*, which a client sends when a `Note` asks for
//!   it. A server without the feature stops at that entry (M2). Otherwise, such a server would keep resources
//!   that the others remove.

use serde::{Deserialize, Serialize};

/// An extra byte at the end of the response to a marked open request. It tells the client that the resource
/// is *unwritten*, meaning that no client has written to it yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Note {
    /// The resource may be removed once no session has it open.
    Unwritten,
    /// The resource is unwritten, but removals aren't enabled yet. The client should send the announcement
    /// that enables them.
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
