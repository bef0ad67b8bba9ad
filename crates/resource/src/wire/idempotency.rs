//! The wire format of commands that have an idempotency key (M11).
//!
//! A [`Keyed`] command is sent as a request to open a resource, with the feature name [`LEVEL`] as the
//! resource type and the command as the configuration. The leader therefore rejects it until all servers
//! support the feature, and a server without the feature stops at the entry (M2).
//!
//! The configuration of a *numbered* write ends with its [`WriteNumber`], which older servers would reject.
//! Until the `NumberedWrites` feature is enabled, a gateway therefore *withholds* the number. It says so by
//! setting the request's `sharing` to `Own`, which older servers ignore.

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
pub const LEVEL: &str = Feature::IdempotencyKeys.name();
/// The maximum size of the note that a gateway can store in an idempotency record, in bytes.
pub const NOTE_BYTES: usize = 256 << 10;

/// The size above which a stored response or note is *large*, in bytes. When space runs short, the servers
/// drop the oldest large ones.
pub(crate) const LARGE_BYTES: usize = 1 << 10;

/// The first byte of an encoded [`Verdict`].
const VERDICT: u8 = 62;

/// A SHA-256 hash, truncated to its first 16 bytes.
pub(crate) type Hash = [u8; 16];

/// Hashes a sequence of byte strings. Each one is prefixed with its length, so that splitting the same bytes
/// differently gives a different hash.
pub(crate) fn hash(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Hash {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.as_ref().len() as u64).to_le_bytes());
        hasher.update(part);
    }
    let digest = hasher.finalize();
    std::array::from_fn(|position| digest[position])
}

/// The hash of the name of the client that a record belongs to. Zero for unnamed clients, and for all
/// clients until the `IdempotencyShares` feature is enabled.
pub(crate) type Owner = u64;

pub(crate) fn owner_named(name: &str) -> Owner {
    hash([name]).into_iter().take(size_of::<Owner>()).fold(0, |owner, byte| owner << 8 | Owner::from(byte))
}

/// The position of a write among those of one *writer*, which is a caller that makes one write at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WriteNumber {
    /// The hash of the caller's identity and of the ID that the writer chose.
    pub(crate) writer: Hash,
    pub(crate) number: u64,
}

/// A command together with its idempotency key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Keyed {
    pub(crate) key: Hash,
    /// Identifies the caller's request, to detect when a key is reused for a different one. The command's
    /// bytes can't be used for this, because they contain instance IDs, which differ between sessions.
    pub(crate) fingerprint: Hash,
    /// Opaque data that the idempotency record stores for the gateway.
    pub(crate) note: Bytes,
    /// An encoded operation or transaction commit. If this is `None`, the record stores only the note.
    pub(crate) command: Option<Bytes>,
    /// If this is set, the record replaces that of the writer's previous write.
    #[serde(skip)]
    pub(crate) number: Option<WriteNumber>,
}

impl Keyed {
    /// Encodes this command as an open request for `path`. If there is no inner command, the client needs
    /// write permission at `path`.
    pub(crate) fn encode(&self, path: &str) -> Bytes {
        let configuration = match &self.number {
            Some(number) => codec::to_bytes(&(self, number)),
            None => codec::to_bytes(self),
        };
        opening(path, configuration, Sharing::Shared)
    }

    /// Like [`Keyed::encode`], but withholds the write's number.
    pub(crate) fn encode_withholding(&self, path: &str) -> Bytes {
        opening(path, codec::to_bytes(self), Sharing::Own)
    }

    /// Returns whether `open` came from [`Keyed::encode_withholding`].
    pub(crate) fn withholds_number(open: &OpenResource) -> bool {
        open.sharing == Sharing::Own
    }

    /// Decodes the command from the configuration of an open request.
    pub(crate) fn decode(configuration: &[u8]) -> Option<Self> {
        let (mut keyed, rest): (Self, _) = postcard::take_from_bytes(configuration).ok()?;
        if !rest.is_empty() {
            keyed.number = Some(codec::from_bytes(rest).ok()?);
        }
        let is_write = |command: &Bytes| {
            matches!(Request::decode(command), Request::Operation { .. } | Request::Commit(_))
        };
        (keyed.note.len() <= NOTE_BYTES && keyed.command.as_ref().is_none_or(is_write)).then_some(keyed)
    }
}

fn opening(path: &str, configuration: Bytes, sharing: Sharing) -> Bytes {
    Envelope::Open(OpenResource { path: path.into(), kind: LEVEL.into(), configuration, sharing }).encode()
}

/// The first part of the response to a [`Keyed`] command. The inner command's response follows, if there is
/// one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Verdict {
    /// The key was new, and now has an idempotency record.
    Recorded,
    /// The command changed nothing and left no record, so a retry may succeed.
    NotRecorded,
    /// The command was already applied at this entry number, and was recorded with this note.
    Replayed(Index, Bytes),
    /// The key was already recorded without a command. The record holds this note.
    Noted(Bytes),
    /// The note wasn't stored, because a command with this key was already applied.
    Applied,
    /// The key was already used for a different request.
    Reused,
    /// The key is new, but there is no space for another of this client's records.
    Full,
    /// A resource that the command uses was deleted.
    Deleted,
    /// The key has no record, and its writer has already used this number or a higher one.
    StaleNumber,
    /// The key has no record, and its number was withheld although the cluster now checks numbers.
    NeedsNumber,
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

/// How much of its share the client with the most idempotency records has used. Servers append this to the
/// last page of the response to `FindTroubles`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordUsage {
    pub(crate) owner: Owner,
    /// The used part of the share.
    pub percent: u64,
    /// Whether the servers can make space by dropping large responses.
    pub can_make_space: bool,
}

impl RecordUsage {
    /// Returns whether the records belong to the client with this name. `None` stands for all unnamed
    /// clients.
    #[must_use]
    pub fn is_of(&self, name: Option<&str>) -> bool {
        self.owner == name.map_or(0, owner_named)
    }
}
