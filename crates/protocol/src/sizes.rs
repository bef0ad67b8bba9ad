//! The sizes of resources, and the space in a server's storage.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::envelope::OperationStatus;
use crate::tags::LIST_SIZES;

/// A query for the sizes of the resources at or below a path, sorted by path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListSizes {
    /// The path to list, or `/` for all resources.
    pub under: String,
    /// The last path that the client received, or an empty string for the first page.
    pub after: String,
}

/// The size of one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ResourceSize {
    /// The path of the resource.
    pub path: String,
    /// The resource type.
    pub kind: String,
    /// The number of keys, items, tasks, members, or holders and waiters in the resource.
    ///
    /// For a custom resource, this is the number of items in the outermost collections of its state.
    pub entries: u64,
    /// The approximate size of the resource in a snapshot, in bytes. The resource takes up more space than
    /// this in memory.
    pub bytes: u64,
    /// Whether the resource is stopped, in which case it doesn't accept operations.
    pub is_stopped: bool,
}

/// The response to a [`ListSizes`] query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SizesPage {
    /// The resources on this page.
    pub resources: Vec<ResourceSize>,
    /// Whether there are more resources after this page.
    pub has_more: bool,
}

/// The used and available space of a server's storage. All sizes are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Space {
    /// The total size of the storage's files.
    pub used: u64,
    /// The free space on the volume.
    pub free: u64,
    /// The total size of the volume.
    pub total: u64,
    /// How much the log and the state can grow in total before the storage runs out of space.
    pub headroom: u64,
    /// Whether the volume is too small to keep an older snapshot and its log in addition to the next
    /// snapshot.
    ///
    /// If so, the server has the storage remove the older snapshot and its log after each new snapshot.
    pub is_tight: bool,
}

impl ListSizes {
    /// Creates the query for the page that follows the path `after`.
    #[must_use]
    pub fn new(under: &str, after: &str) -> Self {
        ListSizes { under: under.into(), after: after.into() }
    }

    /// Encodes the body of the query.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::tagged(LIST_SIZES, self, &[])
    }

    /// Decodes the body of a query, or returns `None` if it is a different query.
    #[must_use]
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let (_, rest) = codec::split_tag(bytes).ok().filter(|(tag, _)| *tag == LIST_SIZES)?;
        codec::from_bytes(&rest).ok()
    }
}

impl SizesPage {
    /// Encodes the response.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::to_bytes(&(OperationStatus::Ok, self))
    }

    /// Decodes the response, or returns `None` if it is malformed. Any fields that a newer version appends
    /// are ignored.
    #[must_use]
    pub fn decode(answer: &Bytes) -> Option<Self> {
        let ((status, page), _) = codec::take_from_bytes::<(OperationStatus, Self)>(answer).ok()?;
        (status == OperationStatus::Ok).then_some(page)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Limit;
    use crate::client::NotLogged;
    use crate::envelope::Envelope;
    use crate::question::List;

    #[test]
    fn golden_bytes_that_earlier_versions_do_not_take_for_something_else() {
        let query = ListSizes::new("/a", "/a/b");
        assert_eq!(query.encode()[..], *b"\x30\x02/a\x04/a/b");
        assert!(Envelope::decode(&query.encode()).is_err() && List::decode(&query.encode()).is_none());
        assert_eq!(ListSizes::decode(&query.encode()), Some(query));

        let size =
            ResourceSize { path: "/a".into(), kind: "map".into(), entries: 2, bytes: 300, is_stopped: false };
        let page = SizesPage { resources: [size].into(), has_more: true };
        assert_eq!(page.encode()[..], *b"\x00\x01\x02/a\x03map\x02\xac\x02\x00\x01");
        assert_eq!(SizesPage::decode(&[&page.encode()[..], b"later"].concat().into()), Some(page));
        assert_eq!(SizesPage::decode(&codec::to_bytes(&OperationStatus::Malformed)), None);
    }

    #[test]
    fn golden_bytes_of_the_later_refusals() {
        assert_eq!(codec::to_bytes(&NotLogged::Limit(Limit::StateBytes))[..], [6, 7]);
        assert_eq!(codec::to_bytes(&NotLogged::WaitingPeriod { seconds_left: 30 })[..], [7, 30]);
    }
}
