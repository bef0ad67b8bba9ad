//! The queries for snapshots and turns. A client sends them only after a server's [`Note`]. A server of an
//! earlier version answers them as malformed, and the client then goes on without.

use std::time::Duration;

use atomix_protocol::tags::TRANSACTION_SUPPORT;
use atomix_protocol::{Index, codec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::wire::transaction::{EncodedOperation, MOST_PARTS, Reading};

/// Maximum duration of a turn, and maximum wait of another closure.
pub(crate) const MAX_TURN: Duration = Duration::from_secs(4);

/// Names a snapshot or a turn of one session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Id {
    /// The last applied entry at its beginning. So equal ids at two servers name the same state.
    pub(crate) index: Index,
    pub(crate) number: u64,
}

/// A query of a transaction that runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SupportQuery {
    /// Reads, and keeps the state of the answer. The answer is that of the [`Reading`].
    TakeSnapshot(Reading),
    /// Reads from a snapshot. The answer is a [`Decision`](crate::wire::transaction::Decision), or an
    /// [`Answer::No`] if the snapshot is lost.
    ReadSnapshot {
        snapshot: Id,
        reads: Vec<EncodedOperation>,
        /// Whether the snapshot counts as lost once a resource has changed that was read from it.
        must_be_current: bool,
    },
    /// Takes a turn for what these queries read, or renews one. [`Answer::No`] if another turn overlaps.
    TakeTurn { renews: Option<Id>, reads: Vec<EncodedOperation>, hold_ms: u32 },
    /// Asks whether these commands would leave all turns undisturbed.
    MayWrite(Vec<EncodedOperation>),
    /// Ends a snapshot or a turn.
    End(Id),
}

/// The answer to a [`SupportQuery`] that returns no results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    No,
    Yes,
    Turn(Id),
}

/// What a server tells a client after the results of a [`Reading`]. A later version may add a tail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Note {
    /// Whether a closure has a turn at a resource that the session has open.
    pub(crate) has_turns: bool,
    /// The snapshot that the server has taken.
    pub(crate) snapshot: Option<Id>,
}

impl SupportQuery {
    pub(crate) fn encode(&self) -> Bytes {
        codec::tagged(TRANSACTION_SUPPORT, self, &[])
    }

    pub(crate) fn decode(query: &[u8]) -> Option<Self> {
        let query: Self = codec::from_bytes(query.strip_prefix(&[TRANSACTION_SUPPORT])?).ok()?;
        let is_within_limits = match &query {
            SupportQuery::TakeSnapshot(reading) => reading.is_within_limits(),
            other => other.calls().count() <= MOST_PARTS,
        };
        is_within_limits.then_some(query)
    }

    pub(crate) fn calls(&self) -> impl Iterator<Item = &EncodedOperation> {
        let (reading, calls) = match self {
            SupportQuery::TakeSnapshot(reading) => (Some(reading), &[][..]),
            SupportQuery::ReadSnapshot { reads: calls, .. }
            | SupportQuery::TakeTurn { reads: calls, .. }
            | SupportQuery::MayWrite(calls) => (None, &calls[..]),
            SupportQuery::End(_) => (None, &[][..]),
        };
        reading.into_iter().flat_map(Reading::queries).chain(calls)
    }
}

impl Answer {
    pub(crate) fn encode(&self) -> Bytes {
        codec::tagged(TRANSACTION_SUPPORT, self, &[])
    }

    pub(crate) fn decode(answer: &[u8]) -> Option<Self> {
        codec::from_bytes(answer.strip_prefix(&[TRANSACTION_SUPPORT])?).ok()
    }
}

impl Note {
    pub(crate) fn encode(&self) -> Bytes {
        codec::to_bytes(self)
    }

    pub(crate) fn decode(note: &[u8]) -> Option<Self> {
        postcard::from_bytes(note).ok()
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::InstanceId;
    use atomix_protocol::envelope::{Envelope, Operation};

    use super::*;

    #[test]
    fn golden_bytes() {
        let id = Id { index: Index(9), number: 2 };
        let calls = || {
            vec![EncodedOperation {
                operation: Operation { instance: InstanceId(5), number: 6 },
                body: "k".into(),
            }]
        };
        let queries: [(_, &[u8]); 5] = [
            (
                SupportQuery::TakeSnapshot(Reading { conditions: Vec::new(), reads: Vec::new() }),
                &[62, 0, 0, 0],
            ),
            (
                SupportQuery::ReadSnapshot { snapshot: id, reads: calls(), must_be_current: true },
                &[62, 1, 9, 2, 1, 5, 6, 1, b'k', 1],
            ),
            (
                SupportQuery::TakeTurn { renews: Some(id), reads: calls(), hold_ms: 7 },
                &[62, 2, 1, 9, 2, 1, 5, 6, 1, b'k', 7],
            ),
            (SupportQuery::MayWrite(calls()), &[62, 3, 1, 5, 6, 1, b'k']),
            (SupportQuery::End(id), &[62, 4, 9, 2]),
        ];
        for (query, bytes) in queries {
            assert_eq!(query.encode()[..], *bytes);
            assert!(Envelope::decode(&query.encode()).is_err());
            assert_eq!(SupportQuery::decode(bytes), Some(query));
        }
        let answers = [Answer::No, Answer::Yes, Answer::Turn(id)].map(|answer| answer.encode().to_vec());
        assert_eq!(answers, [vec![62, 0], vec![62, 1], vec![62, 2, 9, 2]]);
        let note = Note { has_turns: true, snapshot: Some(id) };
        assert_eq!(note.encode()[..], [1, 1, 9, 2]);
        assert_eq!(Note::decode(&[1, 1, 9, 2, 77]), Some(note));
    }
}
