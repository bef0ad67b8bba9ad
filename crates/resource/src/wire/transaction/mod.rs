//! The wire format of transactions (M7, M8). A transaction consists of *conditions*, which must all hold, and
//! *effects*, which are the commands that it applies.
//!
//! A [`Commit`] is sent as a request to open a resource, with the feature name [`LEVEL`] as the resource type
//! and the commit as the configuration. The leader therefore rejects it until all servers support the
//! feature, and a server without the feature stops at the entry (M2). A [`Reading`] is a query, which older
//! servers reject as malformed.
//!
//! The limits in this file must never change, because all servers have to reach the same decision.

pub(crate) mod support;

use atomix_protocol::envelope::{Envelope, OpenResource, Operation, OperationStatus, Sharing};
use atomix_protocol::tags::READING;
use atomix_protocol::{Index, Sequence, SessionId, codec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::wire::fencing::FencingToken;

/// The name of the transactions feature, which a commit uses in place of a resource type.
pub(crate) const LEVEL: &str = atomix_session::TRANSACTIONS;
/// The maximum total number of reads, conditions and writes in one transaction.
#[doc(alias = "MAX_PARTS")]
pub const MOST_PARTS: usize = 4_096;
/// The maximum number of bytes that the servers read to evaluate one transaction's reads and conditions.
pub const READ_BYTES: usize = 16 << 20;
/// The maximum total size of the results in one reply to a transaction, in bytes.
pub const RESULT_BYTES: usize = 3 << 20;

/// The maximum total size of the changed responses that one `Reading` returns, in bytes. A response counts as
/// changed if it differs from the one that the client already has. These responses don't count toward
/// `RESULT_BYTES`.
pub(crate) const CHANGED_BYTES: usize = 512 << 10;

/// The first byte of an encoded [`Decision`].
const DECISION: u8 = 61;
/// The maximum length of a response that `Expectation::same` stores in full, in bytes. For a longer response,
/// it stores only the hash.
const SHORT_REPLY: usize = 48;

/// An operation together with its encoded arguments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EncodedOperation {
    pub(crate) operation: Operation,
    pub(crate) body: Bytes,
}

/// A requirement that an operation's encoded response must meet. The response includes the leading
/// [`OperationStatus`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Expectation {
    /// The response starts with these bytes.
    Prefix(Bytes),
    /// The response has this SHA-256 hash.
    Hash([u8; 32]),
    /// The response is an [entry](entry_in) with this version.
    Version(Index),
    /// The response is an [entry](entry_in) with this value.
    Value(Bytes),
}

impl Expectation {
    /// Expects the operation to reach its resource, and the resource's own response to start with `prefix`.
    pub(crate) fn done(prefix: &[u8]) -> Self {
        Expectation::Prefix(codec::tagged(OperationStatus::Ok as u8, &(), prefix))
    }

    /// Expects exactly this response. Matching a prefix is enough for that, because no valid response to an
    /// operation is a prefix of another response to the same operation.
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

/// Extracts the value and version from the response to a `Get` on a map or value resource.
pub(crate) fn entry_in(reply: &[u8]) -> Option<(&[u8], Index)> {
    match postcard::from_bytes(reply) {
        Ok((OperationStatus::Ok, entry)) => entry,
        _ => None,
    }
}

/// A condition that must hold before a transaction's effects are applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Condition {
    /// The query returns the expected response.
    Query(EncodedOperation, Expectation),
    /// The fencing token is currently held.
    Held(FencingToken),
    /// A specific request, identified by its session ID and sequence number, holds a grant with this token.
    /// The token alone isn't enough, because several grants can have the same token.
    Granted(FencingToken, SessionId, Sequence),
    /// A delegated session holds the task with this token.
    ///
    /// These conditions are paired in order with the effects that complete tasks. Each such effect acts on
    /// behalf of the delegated session, and fails if no delegated session holds the task.
    Delegated(Index),
}

/// A command in a transaction. If its response doesn't meet the expectation, the whole transaction is
/// rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Effect {
    pub(crate) call: EncodedOperation,
    pub(crate) expectation: Expectation,
    /// Whether to return the command's response to the client.
    pub(crate) wants_reply: bool,
}

/// The command that applies a transaction. Its results are the responses of the effects that set
/// `wants_reply`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Commit {
    pub(crate) conditions: Vec<Condition>,
    pub(crate) effects: Vec<Effect>,
}

impl Commit {
    /// Encodes the commit as an open request. `path` can be any path that the client has open.
    pub(crate) fn encode(&self, path: &str) -> Bytes {
        let configuration = codec::to_bytes(self);
        let open =
            OpenResource { path: path.into(), kind: LEVEL.into(), configuration, sharing: Sharing::Shared };
        Envelope::Open(open).encode()
    }

    /// Decodes a commit from the configuration of an open request.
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

    /// Returns whether any effect acts on behalf of another session.
    ///
    /// If so, all of the transaction's commands count as writes when checking permissions, because a
    /// read-only client may release only what it holds itself.
    pub(crate) fn acts_for_others(&self) -> bool {
        self.delegated_tokens().next().is_some()
    }
}

/// A query that runs several reads against the same state (M8).
///
/// The results contain only the responses that are new to the client or have changed. A changed response is
/// replaced by empty bytes if it doesn't fit in what remains of [`CHANGED_BYTES`]. The server appends a
/// [`Note`](self::support::Note) as one extra result, which older clients ignore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reading {
    pub(crate) conditions: Vec<Condition>,
    /// The queries to run, each with the response that the client already has, if any.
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

/// The response to a [`Commit`] or a [`Reading`]. On success, it has one optional result for each effect or
/// read.
pub(crate) type Decision = Result<Vec<Option<Bytes>>, Failure>;

pub(crate) fn encode_decision(decision: &Decision) -> Bytes {
    codec::tagged(DECISION, decision, &[])
}

/// Decodes a decision. Returns `None` for any other response, such as one from a server that doesn't support
/// transactions.
pub(crate) fn decode_decision(reply: &[u8]) -> Option<Decision> {
    codec::from_bytes(reply.strip_prefix(&[DECISION])?).ok()
}

/// Identifies the first condition, effect or read that failed. A failed transaction changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failure {
    /// The position of the part that failed, counting the conditions first and then the effects or reads.
    pub(crate) position: usize,
    pub(crate) cause: Cause,
}

/// The reason why a part of a transaction failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Cause {
    /// The response wasn't the expected one, or the token isn't held.
    Unmet,
    /// The response wasn't the expected one. This variant includes the actual response.
    Reply(Bytes),
    /// The operation isn't allowed in transactions.
    NotAllowed,
    /// The transaction read more than [`READ_BYTES`].
    ReadTooMuch,
    /// The transaction's results exceed [`RESULT_BYTES`].
    ResultsTooLarge,
    /// The transaction's events for one session don't fit in a frame.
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
