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
pub const FEATURE_LEVEL: u32 = 11;

/// The lowest feature level that this version accepts from a server or client.
pub const OLDEST_LEVEL: u32 = 10;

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
    /// Such a server responds with a `Pong` and keeps waiting for the real handshake. A server that uses
    /// TLS rejects the probe with [`RefusalReason::Version`].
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

    /// Returns whether the sender runs a version of Atomix that this version no longer works with.
    #[must_use]
    pub const fn is_too_old(&self) -> bool {
        self.feature_level < OLDEST_LEVEL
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
    /// The sender uses a different protocol, or a version that the receiver doesn't support.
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
