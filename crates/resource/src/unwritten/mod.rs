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

mod client;
mod registry;

use atomix_protocol::envelope::{Envelope, OpenResource};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) use self::client::{read_reply, reopening, reopening_as_is};
pub(crate) use self::registry::Unwritten;
#[cfg(doc)]
use crate::state::resource::Resource;

/// Pseudo kind by which servers announce that they can remove unwritten resources.
pub(crate) const LEVEL: &str = "(unwritten)";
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

#[cfg(test)]
mod tests {
    use atomix_protocol::envelope::Sharing;
    use atomix_protocol::{ResourceId, codec};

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
    }
}
