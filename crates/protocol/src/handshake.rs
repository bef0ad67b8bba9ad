//! The first frame in each direction on every connection. A receiver parses nothing else before it has
//! accepted the handshake.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::ids::{BootNonce, ClusterId, GroupId, Incarnation, ServerId};

/// Begins every handshake, so that the receiver recognises other protocols at once.
pub const MAGIC: u32 = 0x4154_4d58;

/// The oldest and the newest protocol version that this code supports.
pub const VERSIONS: (u16, u16) = (1, 1);

/// Set of frames that this code understands. Each level includes the lower ones.
pub const FEATURE_LEVEL: u32 = BOUNDED_WAITS;

/// The first feature level at which a task queue limits how long a task's last attempt waits for a worker.
pub(crate) const BOUNDED_WAITS: u32 = 9;

/// The first feature level at which a voter checks a member's new address and reports the result to the leader.
#[doc(hidden)]
pub const ADDRESS_CHECKS: u32 = 9;

/// The first feature level at which a task queue keeps a task's last attempt for another worker.
#[doc(hidden)]
pub const LAST_ATTEMPTS: u32 = 8;

/// The first feature level at which the clients of a crowd keep spare connections.
#[doc(hidden)]
pub const SPARES: u32 = 8;

/// The first feature level at which a server can pass over the absent callers of a gateway.
pub const ABSENT_CALLERS: u32 = 7;

/// The first feature level at which a server tells the name of its cluster.
#[doc(hidden)]
pub const NAMES: u32 = 7;

/// The first feature level at which a leader holds upgrades and compares all copies, a joining server reports
/// its kinds, a server stops at a feature that it lacks, and a follower answers linearizable reads.
pub const UPGRADES: u32 = 6;

/// The first feature level at which clients have names, servers relay for clients, and servers report their
/// versions and settings.
pub const OPERATORS: u32 = 5;

/// The first feature level with [`Denial::NotAMember`](crate::access::Denial::NotAMember).
pub const NON_MEMBERS: u32 = 4;

/// The first feature level at which a server sends [`ReplyTooLarge`](crate::oversize::ReplyTooLarge).
pub const OVERSIZE_REPLIES: u32 = 4;

/// The first feature level with tokens, denials, named limits and named counters.
pub const ACCESS: u32 = 3;

/// The first feature level at which clients and servers compare which part of the cluster's history the
/// client has seen (S12).
pub const LEADERSHIPS: u32 = 2;

/// Role of the sender on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// A server that connects to a server.
    Peer,
    /// A client.
    Client,
    /// A server that accepted a client.
    Server,
}

/// The handshake frame.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// [`MAGIC`].
    pub magic: u32,
    /// Oldest and newest version that the sender supports.
    pub versions: (u16, u16),
    /// Role of the sender.
    pub role: Role,
    /// The sender's cluster. `None` before bootstrap, or for a client that has not connected to a cluster
    /// yet.
    pub cluster: Option<ClusterId>,
    /// The Raft group.
    pub group: GroupId,
    /// Id of the sender, if it is a server that has one.
    pub server: Option<ServerId>,
    /// Data directory of the sender; zero for a client.
    pub incarnation: Incarnation,
    /// Random number that the sender drew when its process started.
    pub boot_nonce: BootNonce,
    /// [`FEATURE_LEVEL`] of the sender.
    pub feature_level: u32,
}

impl Hello {
    /// Returns the handshake of a client. `cluster` is the one that it expects, if it has connected to one
    /// before.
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

    /// Returns the frame that asks whether a server serves without TLS. It precedes a token on a connection
    /// without TLS.
    ///
    /// Such a server answers with a `Pong`, and still waits for the handshake. If it has an earlier version,
    /// it refuses with [`RefusalReason::WrongRole`] instead. A listener with TLS refuses with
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

/// Rejects a handshake. The receiver sends it in place of a [`Hello`] and then closes the link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// The reason.
    pub reason: RefusalReason,
    /// The reason in words, for operators.
    pub detail: String,
}

/// Why a handshake was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RefusalReason {
    /// The protocol is another one, or there is no common version.
    Version,
    /// The two ends belong to different clusters.
    ForeignCluster,
    /// The receiver does not have this group.
    UnknownGroup,
    /// The server id is not in the configuration, or belongs to another data directory.
    NotAMember,
    /// Another running process uses this server id.
    DuplicateIdentity,
    /// The sender's role does not fit this connection.
    WrongRole,
    /// The receiver has too many connections.
    Busy,
}
