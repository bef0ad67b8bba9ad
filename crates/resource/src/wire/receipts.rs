//! The wire format of commands with a key.
//!
//! A [`Keyed`] travels as the configuration of an opening of the pseudo kind [`LEVEL`]. So a leader refuses
//! it until all servers have that level, and a server without it stops at the entry (M2).

use std::time::Duration;

use atomix_protocol::envelope::{Envelope, OpenResource, Sharing};
use atomix_protocol::feature::Feature;
use atomix_protocol::{Index, codec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::wire::request::Request;

/// The minimum time for which the servers keep an idempotency record, measured in cluster time.
pub const KEPT_FOR: Duration = Duration::from_secs(600);

/// The maximum total size of one client's idempotency records, in bytes.
///
/// All clients together have a budget of twice this amount. The servers reject a client's new keys once its
/// records take up as much space as is still free in that budget, so that there is always space left for
/// other clients. A client can therefore reach this limit only if no other client has records.
#[doc(alias = "MAX_BYTES")]
pub const MOST_BYTES: usize = 128 << 20;

/// The name of the feature that supports idempotency keys. A command that has such a key is sent with this
/// name in place of a resource type.
pub const LEVEL: &str = Feature::Receipts.name();
/// The maximum size of the note that a gateway can store in an idempotency record, in bytes.
pub const NOTE_BYTES: usize = 256 << 10;

/// First byte of a [`Verdict`].
const VERDICT: u8 = 62;

/// The first half of a SHA-256.
pub(crate) type Hash = [u8; 16];

/// Hashes several parts. Each is preceded by its length, so bytes can't move from one part to the next.
pub(crate) fn hash(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Hash {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.as_ref().len() as u64).to_le_bytes());
        hasher.update(part);
    }
    let digest = hasher.finalize();
    std::array::from_fn(|position| digest[position])
}

/// A command with a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Keyed {
    pub(crate) key: Hash,
    /// Identifies the caller's request. The bytes of the command can't, because instances differ by session.
    pub(crate) fingerprint: Hash,
    /// Bytes that the receipt keeps for the gateway.
    pub(crate) note: Bytes,
    /// An operation, or the commit of a transaction. With `None`, the receipt has only the note.
    pub(crate) command: Option<Bytes>,
}

impl Keyed {
    /// Encodes the command. Without an inner command, the client needs the right to write at `path`.
    pub(crate) fn encode(&self, path: &str) -> Bytes {
        let configuration = codec::to_bytes(self);
        let open =
            OpenResource { path: path.into(), kind: LEVEL.into(), configuration, sharing: Sharing::Shared };
        Envelope::Open(open).encode()
    }

    /// Decodes the configuration of the opening.
    pub(crate) fn decode(configuration: &[u8]) -> Option<Self> {
        let keyed: Self = codec::from_bytes(configuration).ok()?;
        let is_write = |command: &Bytes| {
            matches!(Request::decode(command), Request::Operation { .. } | Request::Commit(_))
        };
        (keyed.note.len() <= NOTE_BYTES && keyed.command.as_ref().is_none_or(is_write)).then_some(keyed)
    }
}

/// The beginning of the reply to a [`Keyed`]. The reply of the inner command follows, if there is one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Verdict {
    /// The key is new, and has a receipt now.
    Recorded,
    /// The command has changed nothing, and leaves no receipt. Its repeat may succeed.
    NotRecorded,
    /// The command was applied at this index, with this note.
    Replayed(Index, Bytes),
    /// The key has a receipt without a command, with this note.
    Noted(Bytes),
    /// A note comes too late: the key has the receipt of a command.
    Applied,
    /// The key has the receipt of another request.
    Reused,
    /// The key is new, and the table of receipts is full.
    Full,
    /// A resource of the command was deleted.
    Deleted,
}

impl Verdict {
    pub(crate) fn encode(&self, reply: &[u8]) -> Bytes {
        codec::tagged(VERDICT, self, reply)
    }

    pub(crate) fn decode(body: &Bytes) -> Option<(Self, Bytes)> {
        let (_, rest) = codec::split_tag(body).ok().filter(|(tag, _)| *tag == VERDICT)?;
        codec::take_from_bytes(&rest).ok()
    }
}
