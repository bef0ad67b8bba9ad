//! The queries for read snapshots and reservations, which help a transaction finish under contention (M17).
//!
//! A client sends these queries only after it has received a [`Note`] from a server. An older server rejects
//! them as malformed, and the client then continues without them.

use std::time::Duration;

use atomix_protocol::tags::TRANSACTION_SUPPORT;
use atomix_protocol::{Index, codec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::wire::transaction::{EncodedOperation, MOST_PARTS, Reading};

/// The longest time that a reservation lasts without being renewed, which is also the longest that another
/// transaction waits for it.
pub(crate) const MAX_RESERVATION: Duration = Duration::from_secs(4);

/// Identifies one of a session's read snapshots or reservations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Id {
    /// The server's applied index when it issued the ID. This ensures that if two servers issue the same ID,
    /// both IDs refer to the same state.
    pub(crate) index: Index,
    pub(crate) number: u64,
}

/// A query with which a running transaction manages its read snapshots and reservations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SupportQuery {
    /// Runs the reads, and keeps a snapshot of the state that they saw. The response is the same as for a
    /// plain [`Reading`].
    TakeSnapshot(Reading),
    /// Reads from a snapshot. The response is a [`Decision`](crate::wire::transaction::Decision), or
    /// [`Answer::No`] if the snapshot is lost or can't serve the reads.
    ReadSnapshot {
        snapshot: Id,
        reads: Vec<EncodedOperation>,
        /// Whether to treat the snapshot as lost if any resource that was read from it has changed since.
        must_be_current: bool,
    },
    /// Reserves the keys that these queries read, or renews a reservation. The response is [`Answer::No`] if
    /// another reservation overlaps, or if the server has too many.
    Reserve { renews: Option<Id>, reads: Vec<EncodedOperation>, hold_ms: u32 },
    /// Asks whether these commands can run without writing to any reserved key.
    MayWrite(Vec<EncodedOperation>),
    /// Releases a snapshot or a reservation.
    End(Id),
}

/// The response to a [`SupportQuery`] when there are no read results to return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    No,
    Yes,
    Reservation(Id),
}

/// Extra information that a server appends to the results of a [`Reading`]. Decoding ignores trailing bytes,
/// so that a future version can add fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Note {
    /// Whether any resource that the session has open has a reservation.
    pub(crate) has_reservations: bool,
    /// The ID of the snapshot, if the server took one.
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
            | SupportQuery::Reserve { reads: calls, .. }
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
                SupportQuery::Reserve { renews: Some(id), reads: calls(), hold_ms: 7 },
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
        let answers =
            [Answer::No, Answer::Yes, Answer::Reservation(id)].map(|answer| answer.encode().to_vec());
        assert_eq!(answers, [vec![62, 0], vec![62, 1], vec![62, 2, 9, 2]]);
        let note = Note { has_reservations: true, snapshot: Some(id) };
        assert_eq!(note.encode()[..], [1, 1, 9, 2]);
        assert_eq!(Note::decode(&[1, 1, 9, 2, 77]), Some(note));
    }
}
