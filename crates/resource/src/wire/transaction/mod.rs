//! The wire format of transactions.
//!
//! A [`Commit`] travels as the configuration of an opening of the pseudo kind [`LEVEL`]. So a leader refuses
//! it until all servers have that level, and a server without it stops at the entry (M2). A [`Reading`] is a
//! query, which earlier servers answer as malformed.
//!
//! All replicas must decide alike, so no limit in this file changes.

pub(crate) mod support;

use atomix_protocol::envelope::{Envelope, OpenResource, Operation, OperationStatus, Sharing};
use atomix_protocol::tags::READING;
use atomix_protocol::{Index, Sequence, SessionId, codec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::wire::fencing::FencingToken;

/// The pseudo kind of transactions.
pub(crate) const LEVEL: &str = atomix_session::TRANSACTIONS;
/// The maximum total number of reads, conditions and writes in one transaction.
#[doc(alias = "MAX_PARTS")]
pub const MOST_PARTS: usize = 4_096;
/// The maximum number of bytes that the servers read to evaluate one transaction's reads and conditions.
pub const READ_BYTES: usize = 16 << 20;
/// The maximum total size of the results in one reply to a transaction, in bytes.
pub const RESULT_BYTES: usize = 3 << 20;

/// Maximum bytes of changed replies in one answer, beside its results.
pub(crate) const CHANGED_BYTES: usize = 512 << 10;

/// First byte of a [`Decision`].
const DECISION: u8 = 61;
/// Maximum size of a reply that an [`Expectation`] repeats. Of a longer one, it has the hash.
const SHORT_REPLY: usize = 48;

/// An operation with its arguments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EncodedOperation {
    pub(crate) operation: Operation,
    pub(crate) body: Bytes,
}

/// What the reply to an operation must be. A reply begins with its [`OperationStatus`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Expectation {
    /// It begins with these bytes.
    Prefix(Bytes),
    /// It has this SHA-256.
    Hash([u8; 32]),
    /// It is an [entry](entry_in) of this version.
    Version(Index),
    /// It is an [entry](entry_in) with this value.
    Value(Bytes),
}

impl Expectation {
    /// Expects that the operation reaches its resource, whose own reply begins with `prefix`.
    pub(crate) fn done(prefix: &[u8]) -> Self {
        Expectation::Prefix(codec::tagged(OperationStatus::Ok as u8, &(), prefix))
    }

    /// Expects this reply again. No reply is the beginning of another one.
    pub(crate) fn same(reply: &Bytes) -> Self {
        if reply.len() <= SHORT_REPLY {
            Expectation::Prefix(reply.clone())
        } else {
            Expectation::Hash(Sha256::digest(reply).into())
        }
    }

    pub(crate) fn is_met_by(&self, reply: &[u8]) -> bool {
        match self {
            Expectation::Prefix(prefix) => reply.starts_with(prefix),
            Expectation::Hash(hash) => Sha256::digest(reply)[..] == *hash,
            Expectation::Version(expected) => {
                entry_in(reply).is_some_and(|(_, version)| version == *expected)
            }
            Expectation::Value(expected) => entry_in(reply).is_some_and(|(value, _)| value == expected),
        }
    }
}

/// Returns the value and the version in a reply of a map's or a value's `Get`.
pub(crate) fn entry_in(reply: &[u8]) -> Option<(&[u8], Index)> {
    match postcard::from_bytes(reply) {
        Ok((OperationStatus::Ok, entry)) => entry,
        _ => None,
    }
}

/// What must hold before the first effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Condition {
    /// A query has the expected reply.
    Query(EncodedOperation, Expectation),
    /// A token is held.
    Held(FencingToken),
    /// The request of a session has a grant with this token. Other grants may have the same token.
    Granted(FencingToken, SessionId, Sequence),
    /// A delegated session has the task with this token. The first such condition belongs to the first effect that
    /// completes a task, and so on. That effect acts for the session, and fails if there is none.
    Delegated(Index),
}

/// A command of a transaction. Another reply than the expected one refuses the transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Effect {
    pub(crate) call: EncodedOperation,
    pub(crate) expectation: Expectation,
    /// Whether the client gets the reply.
    pub(crate) wants_reply: bool,
}

/// The command that applies a transaction. Its results are the replies that the client wants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Commit {
    pub(crate) conditions: Vec<Condition>,
    pub(crate) effects: Vec<Effect>,
}

impl Commit {
    /// Encodes the command. `path` is any path that the client has open.
    pub(crate) fn encode(&self, path: &str) -> Bytes {
        let configuration = codec::to_bytes(self);
        let open =
            OpenResource { path: path.into(), kind: LEVEL.into(), configuration, sharing: Sharing::Shared };
        Envelope::Open(open).encode()
    }

    /// Decodes the configuration of the opening.
    pub(crate) fn decode(configuration: &[u8]) -> Option<Self> {
        let commit: Self = codec::from_bytes(configuration).ok()?;
        (commit.conditions.len() + commit.effects.len() <= MOST_PARTS).then_some(commit)
    }

    pub(crate) fn queries(&self) -> impl Iterator<Item = &EncodedOperation> {
        queries_of(&self.conditions)
    }

    pub(crate) fn commands(&self) -> impl Iterator<Item = &EncodedOperation> {
        self.effects.iter().map(|effect| &effect.call)
    }

    /// Returns the tokens of the tasks that the transaction completes for delegated sessions.
    pub(crate) fn delegated_tokens(&self) -> impl Iterator<Item = Index> {
        self.conditions.iter().filter_map(|condition| match condition {
            Condition::Delegated(token) => Some(*token),
            Condition::Query(..) | Condition::Held(_) | Condition::Granted(..) => None,
        })
    }

    /// Returns whether an effect acts for another session. A reader may only give back what it has itself, so all
    /// commands then count as writes.
    pub(crate) fn acts_for_others(&self) -> bool {
        self.delegated_tokens().next().is_some()
    }
}

/// The query that reads at one point in time. Its results are the replies that the client does not know.
/// A changed reply is empty if it exceeds [`CHANGED_BYTES`]. A [`Note`](self::support::Note) follows the
/// results, and earlier clients ignore it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reading {
    pub(crate) conditions: Vec<Condition>,
    /// Queries, each with the reply that the client knows.
    pub(crate) reads: Vec<(EncodedOperation, Option<Expectation>)>,
}

impl Reading {
    pub(crate) fn encode(&self) -> Bytes {
        codec::tagged(READING, self, &[])
    }

    pub(crate) fn decode(query: &[u8]) -> Option<Self> {
        let reading: Self = codec::from_bytes(query.strip_prefix(&[READING])?).ok()?;
        reading.is_within_limits().then_some(reading)
    }

    pub(crate) fn is_within_limits(&self) -> bool {
        self.conditions.len() + self.reads.len() <= MOST_PARTS
    }

    pub(crate) fn queries(&self) -> impl Iterator<Item = &EncodedOperation> {
        queries_of(&self.conditions).chain(self.reads.iter().map(|(query, _)| query))
    }
}

fn queries_of(conditions: &[Condition]) -> impl Iterator<Item = &EncodedOperation> {
    conditions.iter().filter_map(|condition| match condition {
        Condition::Query(query, _) => Some(query),
        Condition::Held(_) | Condition::Granted(..) | Condition::Delegated(_) => None,
    })
}

/// The reply to a [`Commit`] or a [`Reading`]: a place for the result of each effect or read, or a failure.
pub(crate) type Decision = Result<Vec<Option<Bytes>>, Failure>;

pub(crate) fn encode_decision(decision: &Decision) -> Bytes {
    codec::tagged(DECISION, decision, &[])
}

/// Returns `None` if the reply is that of a server without transactions.
pub(crate) fn decode_decision(reply: &[u8]) -> Option<Decision> {
    codec::from_bytes(reply.strip_prefix(&[DECISION])?).ok()
}

/// The first part that has failed. The transaction has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failure {
    /// Position of the part. The effects or reads follow the conditions.
    pub(crate) position: usize,
    pub(crate) cause: Cause,
}

/// Why a part has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Cause {
    /// Its reply is not the expected one, or its token is not held.
    Unmet,
    /// The same, with the reply.
    Reply(Bytes),
    /// No transaction may have this operation.
    NotAllowed,
    /// It exceeds [`READ_BYTES`].
    ReadTooMuch,
    /// It exceeds [`RESULT_BYTES`].
    ResultsTooLarge,
    /// With its events, those of a session exceed a frame.
    EventsTooLarge,
}

#[cfg(test)]
mod tests {
    use atomix_protocol::{InstanceId, ResourceId};

    use super::*;

    fn call() -> EncodedOperation {
        EncodedOperation {
            operation: Operation { instance: InstanceId(5), number: 6 },
            body: Bytes::from_static(b"k"),
        }
    }

    #[test]
    fn golden_bytes_of_requests() {
        let conditions = vec![
            Condition::Query(call(), Expectation::Version(Index(9))),
            Condition::Query(call(), Expectation::Value(Bytes::from_static(b"v"))),
            Condition::Held(FencingToken { lock: ResourceId(7), token: Index(8) }),
        ];
        let effects = vec![Effect { call: call(), expectation: Expectation::done(&[1]), wants_reply: true }];
        assert_eq!(
            Commit { conditions, effects }.encode("/a")[..],
            *b"\x01\x02/a\x0e(transactions)\x1d\x03\x00\x05\x06\x01k\x02\x09\x00\x05\x06\x01k\x03\x01v\x01\x07\x08\
               \x01\x05\x06\x01k\x00\x02\x00\x01\x01\x00"
        );
        let token = FencingToken { lock: ResourceId(7), token: Index(8) };
        assert_eq!(
            codec::to_bytes(&Condition::Granted(token, SessionId(3), Sequence(4)))[..],
            [2, 7, 8, 3, 4]
        );
        assert_eq!(codec::to_bytes(&Condition::Delegated(Index(8)))[..], [3, 8]);
        let reads = vec![(call(), None), (call(), Some(Expectation::same(&vec![0; 49].into())))];
        let reading = Reading { conditions: Vec::new(), reads };
        assert!(reading.encode().starts_with(b"\x3c\x00\x02\x05\x06\x01k\x00\x05\x06\x01k\x01\x01"));
        assert_eq!(Reading::decode(&reading.encode()), Some(reading));
    }

    #[test]
    fn golden_bytes_of_decisions() {
        assert_eq!(
            encode_decision(&Ok(vec![None, Some(Bytes::from_static(b"r"))]))[..],
            *b"\x3d\x00\x02\x00\x01\x01r"
        );
        let causes = [
            Cause::Unmet,
            Cause::Reply(Bytes::new()),
            Cause::NotAllowed,
            Cause::ReadTooMuch,
            Cause::ResultsTooLarge,
            Cause::EventsTooLarge,
        ];
        for (tag, cause) in (0..).zip(causes) {
            assert!(encode_decision(&Err(Failure { position: 3, cause })).starts_with(&[0x3d, 1, 3, tag]));
        }
    }
}
