//! The query that finds resources that need an operator's attention.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::envelope::OperationStatus;
use crate::tags::FIND_TROUBLES;

/// A query for the resources that are stopped or have dead tasks. The caller needs the `read` permission at
/// `/`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FindTroubles {
    /// The last path that the server examined for the previous page, or an empty string for the first page.
    pub after: String,
}

/// A resource that needs an operator's attention, because it is stopped or has dead tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Trouble {
    /// The path of the resource.
    pub path: String,
    /// The reason why the resource was stopped, or `None` if it is running.
    pub stop_reason: Option<String>,
    /// The number of tasks that failed permanently.
    pub dead_tasks: u64,
}

/// The response to a [`FindTroubles`] query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TroublePage {
    /// The resources that need attention, sorted by path.
    pub troubles: Vec<Trouble>,
    /// The query for the next page, or `None` if the server has examined all resources.
    pub next: Option<FindTroubles>,
}

impl FindTroubles {
    /// Creates a query that continues after `path`.
    #[must_use]
    pub fn after(path: &str) -> Self {
        FindTroubles { after: path.into() }
    }

    /// Encodes the body of the query.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::tagged(FIND_TROUBLES, self, &[])
    }

    /// Decodes the body of a query, or returns `None` if it is a different query.
    #[must_use]
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let (_, rest) = codec::split_tag(bytes).ok().filter(|(tag, _)| *tag == FIND_TROUBLES)?;
        codec::from_bytes(&rest).ok()
    }
}

impl TroublePage {
    /// Encodes the response.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::to_bytes(&(OperationStatus::Ok, self))
    }

    /// Decodes the response, or returns `None` if it is malformed. Any fields that a newer version appends
    /// are ignored.
    #[must_use]
    pub fn decode(answer: &Bytes) -> Option<Self> {
        let ((_, page), _): ((OperationStatus, Self), _) = codec::take_from_bytes(answer).ok()?;
        Some(page)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::Envelope;

    #[test]
    fn golden_bytes_that_earlier_versions_do_not_take_for_something_else() {
        let query = FindTroubles::after("/a");
        assert_eq!(query.encode()[..], *b"\x38\x02/a");
        assert_eq!(FindTroubles::decode(&query.encode()), Some(query.clone()));
        assert!(Envelope::decode(&query.encode()).is_err());

        let trouble = Trouble { path: "/a".into(), stop_reason: Some("x".into()), dead_tasks: 3 };
        let page = TroublePage { troubles: [trouble].into(), next: Some(query) };
        assert_eq!(page.encode()[..], *b"\x00\x01\x02/a\x01\x01x\x03\x01\x02/a");
        assert_eq!(TroublePage::decode(&page.encode()), Some(page));
        assert_eq!(TroublePage::decode(&codec::to_bytes(&OperationStatus::Malformed)), None);
    }
}
