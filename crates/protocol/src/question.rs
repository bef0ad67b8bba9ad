//! Queries that the session layer or the resource registry answers, rather than an individual resource.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::envelope::OperationStatus;
use crate::ids::EntryNumber;
use crate::tags::{DELIVERED, FIND_KIND, LIST};

/// A query that waits until the events of a log entry have been delivered.
///
/// The leader responds once every session that was sent those events has either acknowledged them or ended
/// (E6).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivered {
    /// The entry number of the command that published the events.
    pub index: EntryNumber,
}

impl Delivered {
    /// Encodes the body of the query.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::tagged(DELIVERED, self, &[])
    }

    /// Decodes the body of a query, or returns `None` if it is a different query.
    #[must_use]
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let (_, rest) = codec::split_tag(bytes).ok().filter(|(tag, _)| *tag == DELIVERED)?;
        codec::from_bytes(&rest).ok()
    }

    /// Encodes the response.
    #[must_use]
    pub fn answer() -> Bytes {
        codec::to_bytes(&OperationStatus::Ok)
    }
}

/// A query for the resources at or below a path, sorted by path.
///
/// Each response contains as many resources as fit in one frame. An empty response marks the end of the list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct List {
    /// The path to list, or `/` for all resources.
    pub under: String,
    /// The last path that the client received. The response continues after this path.
    pub after: String,
}

/// An entry in a list of existing resources.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    /// The path of the resource.
    pub path: String,
    /// The resource type.
    pub kind: String,
}

impl List {
    /// Encodes the body of the query.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::tagged(LIST, self, &[])
    }

    /// Decodes the body of a query, or returns `None` if it is a different query.
    #[must_use]
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let (_, rest) = codec::split_tag(bytes).ok().filter(|(tag, _)| *tag == LIST)?;
        codec::from_bytes(&rest).ok()
    }

    /// Encodes the response.
    #[must_use]
    pub fn answer(found: &[Listed]) -> Bytes {
        codec::to_bytes(&(OperationStatus::Ok, found))
    }

    /// Decodes the response, or returns `None` if it is malformed.
    #[must_use]
    pub fn read_answer(answer: &Bytes) -> Option<Vec<Listed>> {
        let answer: (OperationStatus, Vec<Listed>) = codec::from_bytes(answer).ok()?;
        Some(answer.1)
    }
}

/// A query that asks whether a resource type is enabled, or will be once an upgrade finishes (M15).
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindKind {
    /// The name of the resource type.
    pub kind: String,
}

/// The response to [`FindKind`].
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KindState {
    /// No connected server supports the resource type.
    Missing,
    /// At least one server supports the resource type, but the upgrade hasn't finished yet.
    Pending,
    /// The resource type is enabled, so clients can open resources of that type.
    On,
}

impl FindKind {
    /// Encodes the body of the query.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::tagged(FIND_KIND, self, &[])
    }

    /// Decodes the body of a query, or returns `None` if it is a different query.
    #[must_use]
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let (_, rest) = codec::split_tag(bytes).ok().filter(|(tag, _)| *tag == FIND_KIND)?;
        codec::from_bytes(&rest).ok()
    }

    /// Encodes the response.
    #[must_use]
    pub fn answer(state: KindState) -> Bytes {
        codec::to_bytes(&(OperationStatus::Ok, state))
    }

    /// Decodes the response, or returns `None` if it is malformed.
    #[must_use]
    pub fn read_answer(answer: &Bytes) -> Option<KindState> {
        codec::from_bytes(answer).ok().map(|(_, state): (OperationStatus, _)| state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::Envelope;

    #[test]
    fn golden_bytes_that_earlier_versions_do_not_take_for_something_else() {
        let delivered = Delivered { index: EntryNumber(300) };
        assert_eq!(delivered.encode()[..], [6, 0xac, 2]);
        assert_eq!(Delivered::decode(&delivered.encode()), Some(delivered));
        assert!(Envelope::decode(&delivered.encode()).is_err());
        assert_eq!(Delivered::decode(&Envelope::Exists("/a".into()).encode()), None);
        assert_eq!(Delivered::answer()[..], [0]);

        let list = List { under: "/a".into(), after: "/a/b".into() };
        assert_eq!(list.encode()[..], *b"\x05\x02/a\x04/a/b");
        assert_eq!(
            (List::decode(&list.encode()), List::decode(&delivered.encode())),
            (Some(list.clone()), None)
        );
        assert!(Envelope::decode(&list.encode()).is_err() && Delivered::decode(&list.encode()).is_none());
        let found = [Listed { path: "/a".into(), kind: "map".into() }];
        assert_eq!(List::answer(&found)[..], *b"\x00\x01\x02/a\x03map");
        assert_eq!(List::read_answer(&List::answer(&found)), Some(found.into()));
        assert_eq!(List::read_answer(&codec::to_bytes(&OperationStatus::Malformed)), None);

        let find = FindKind { kind: "k".into() };
        assert_eq!(find.encode()[..], *b"\x3d\x01k");
        assert_eq!(FindKind::decode(&find.encode()), Some(find));
        for (state, byte) in [(KindState::Missing, 0), (KindState::Pending, 1), (KindState::On, 2)] {
            assert_eq!(FindKind::answer(state)[..], [0, byte]);
            assert_eq!(FindKind::read_answer(&FindKind::answer(state)), Some(state));
        }
        assert_eq!(FindKind::read_answer(&codec::to_bytes(&OperationStatus::Malformed)), None);
    }
}
