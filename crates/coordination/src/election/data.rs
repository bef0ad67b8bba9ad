//! Stores the data that candidates attach, as part of an election's replicated state (L24).

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use atomix_resource::{Bytes, Caller, InstanceId, Sequence, SessionId, Slice, ordered};
use imbl::OrdMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// When a session ends, each log entry removes the data of at most this many of its candidates.
const PER_SLICE: usize = 1_024;

/// The data that candidates attached. A candidate without data has no entry.
#[derive(Clone, Debug, Default)]
pub(super) struct CandidateData {
    by_candidate: OrdMap<Caller, Bytes>,
    /// The total length of the values in `by_candidate`.
    bytes: usize,
}

impl CandidateData {
    pub(super) fn is_empty(&self) -> bool {
        self.by_candidate.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn get(&self, candidate: Caller) -> Option<Bytes> {
        self.by_candidate.get(&candidate).cloned()
    }

    pub(super) fn insert(&mut self, candidate: Caller, data: Bytes) {
        self.bytes += data.len();
        self.by_candidate.insert(candidate, data);
    }

    pub(super) fn remove(&mut self, candidate: Caller) {
        self.bytes -= self.by_candidate.remove(&candidate).map_or(0, |data| data.len());
    }

    pub(super) fn end_session(&mut self, session: SessionId) -> Slice {
        let first = Caller { session, instance: InstanceId(0), sequence: Sequence::ZERO };
        for _ in 0..PER_SLICE {
            let next = self.by_candidate.get_next(&first).map(|(candidate, _)| *candidate);
            let Some(candidate) = next.filter(|next| next.session == session) else { return Slice::Done };
            self.remove(candidate);
        }
        Slice::More
    }
}

impl Serialize for CandidateData {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ordered::serialize(&self.by_candidate, serializer)
    }
}

/// Deserializes the candidates' data, falling back to an empty map if decoding fails.
///
/// If no candidate has data, the snapshot ends before this field, which postcard reports as an error. A
/// corrupt snapshot is still rejected, because a restored state must encode to the bytes that it was read
/// from.
impl<'de> Deserialize<'de> for CandidateData {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let by_candidate: OrdMap<Caller, Bytes> = ordered::deserialize(deserializer).unwrap_or_default();
        Ok(CandidateData { bytes: by_candidate.values().map(Bytes::len).sum(), by_candidate })
    }
}
