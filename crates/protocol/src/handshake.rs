//! The handshake, which is the first frame that each side of a connection sends (I5).
//!
//! A server parses no requests or Raft messages until it has accepted the handshake. The handshake includes
//! the sender's *feature level*, a number that tells the receiver which frames the sender understands.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::ids::{BootNonce, ClusterId, GroupId, Incarnation, ServerId};

/// The number at the start of every handshake, which lets the receiver immediately detect a different
/// protocol.
pub const MAGIC: u32 = 0x4154_4d58;

/// The oldest and the newest protocol version that this code supports.
pub const VERSIONS: (u16, u16) = (1, 1);

/// The feature level of this version of Atomix, which identifies the frames that it understands. Each level
/// includes all lower ones.
pub const FEATURE_LEVEL: u32 = BOUNDED_WAITS;

/// The feature level that added a time limit on how long a task's last attempt waits for a worker.
pub(crate) const BOUNDED_WAITS: u32 = 9;

/// The feature level that added address checks, in which a voter tries a member's new address and reports the
/// result to the leader.
#[doc(hidden)]
pub const ADDRESS_CHECKS: u32 = 9;

/// Starting with this feature level, a task queue saves a task's last attempt for another worker.
#[doc(hidden)]
pub const LAST_ATTEMPTS: u32 = 8;

/// Starting with this feature level, the clients of a large cluster keep spare connections.
#[doc(hidden)]
pub const SPARES: u32 = 8;

/// Starting with this feature level, a server can skip a gateway's callers that have stopped waiting.
pub const ABSENT_CALLERS: u32 = 7;

/// Starting with this feature level, a server reports the name of its cluster.
#[doc(hidden)]
pub const NAMES: u32 = 7;

/// The first feature level that supports upgrade holds, background comparison of resources, and linearizable
/// reads on followers.
///
/// From this level on, a joining server also reports its resource types, and a server stops if the cluster
/// enables a feature that the server doesn't know.
pub const UPGRADES: u32 = 6;

/// Starting with this feature level, clients describe themselves, and servers can act as relays and report
/// their versions and settings.
pub const OPERATORS: u32 = 5;

/// The first feature level that supports [`Denial::NotAMember`](crate::access::Denial::NotAMember).
pub const NON_MEMBERS: u32 = 4;

/// Starting with this feature level, a server sends [`ReplyTooLarge`](crate::oversize::ReplyTooLarge) in
/// place of an oversized response.
pub const OVERSIZE_REPLIES: u32 = 4;

/// The first feature level that supports access tokens, denials, named limits and named counters.
pub const ACCESS: u32 = 3;

/// Starting with this feature level, a client reports how much of the cluster's history it has seen, and the
/// server compares that with its own log (S12).
pub const LEADERSHIPS: u32 = 2;

/// The role that the sender of a handshake has on the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// A server that is talking to another server.
    Peer,
    /// A client.
    Client,
    /// A server that accepted a client's connection.
    Server,
}

/// The handshake frame.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Always [`MAGIC`].
    pub magic: u32,
    /// The oldest and newest protocol versions that the sender supports.
    pub versions: (u16, u16),
    /// The sender's role on this connection.
    pub role: Role,
    /// The ID of the sender's cluster. `None` for a server that has no cluster yet, or for a client that
    /// hasn't connected to one yet.
    pub cluster: Option<ClusterId>,
    /// The ID of the Raft group.
    pub group: GroupId,
    /// The sender's server ID, if the sender is a server and has been assigned one.
    pub server: Option<ServerId>,
    /// The ID of the sender's data directory, or zero for a client.
    pub incarnation: Incarnation,
    /// The random number that identifies the sender's process.
    pub boot_nonce: BootNonce,
    /// The sender's [`FEATURE_LEVEL`].
    pub feature_level: u32,
}

impl Hello {
    /// Creates a client's handshake. If the client has connected before, `cluster` is the cluster that it
    /// expects to find.
    #[must_use]
    pub const fn of_client(cluster: Option<ClusterId>, boot_nonce: BootNonce) -> Self {
        Hello {
            magic: MAGIC,
            versions: VERSIONS,
            role: Role::Client,
            cluster,
            group: GroupId::DEFAULT,
            server: None,
            incarnation: Incarnation(0),
            boot_nonce,
            feature_level: FEATURE_LEVEL,
        }
    }

    /// Creates the probe that checks whether the other side is an Atomix server without TLS. A client sends
    /// this before it reveals its access token on an unencrypted connection.
    ///
    /// Such a server responds with a `Pong` and keeps waiting for the real handshake. An older server rejects
    /// the probe with [`RefusalReason::WrongRole`] instead, and a server that uses TLS rejects it with
    /// [`RefusalReason::Version`].
    #[must_use]
    // Implements A7 of protocol/access.md.
    pub const fn plain_probe() -> Self {
        Hello { role: Role::Server, ..Hello::of_client(None, BootNonce(0)) }
    }

    /// Returns whether this is a [`Hello::plain_probe`] of any feature level.
    #[must_use]
    pub fn is_plain_probe(&self) -> bool {
        *self == Hello { feature_level: self.feature_level, ..Hello::plain_probe() }
    }
}

/// The rejection of a handshake. The receiver sends this instead of its own [`Hello`], and then closes the
/// connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// The reason why the handshake was rejected.
    pub reason: RefusalReason,
    /// A human-readable explanation for operators.
    pub detail: String,
}

/// The reason why a handshake was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RefusalReason {
    /// The sender uses a different protocol, or the two sides have no protocol version in common.
    Version,
    /// The two ends belong to different clusters.
    ForeignCluster,
    /// The receiver doesn't have the sender's Raft group.
    UnknownGroup,
    /// The sender's server ID isn't in the configuration, or belongs to a different data directory.
    NotAMember,
    /// Another running process is using the sender's server ID.
    DuplicateIdentity,
    /// The sender's role isn't allowed on this connection.
    WrongRole,
    /// The receiver has too many connections.
    Busy,
}
