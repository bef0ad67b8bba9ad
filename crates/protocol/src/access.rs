//! Rights and limits of clients, and the refusals that enforce them.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Name under which rules know clients without a certificate and without a token.
pub const ANONYMOUS: &str = "anonymous";

/// What a rule lets a client do at a path and below it. Every right includes [`Right::Read`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Right {
    /// Open, query and watch resources.
    Read,
    /// Create and change resources that hold data or carry messages.
    Write,
    /// Create and hold locks, leaderships, permits and memberships of groups.
    Own,
    /// All other rights, and delete or resume resources. At `/` it also covers members, backups and rules.
    Manage,
}

impl Right {
    /// All rights.
    pub const ALL: [Right; 4] = [Right::Read, Right::Write, Right::Own, Right::Manage];

    /// Returns whether a client with this right may do what `needed` allows.
    #[must_use]
    pub fn includes(self, needed: Right) -> bool {
        self == needed || self == Right::Manage || needed == Right::Read
    }

    /// Returns the name on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Right::Read => "read",
            Right::Write => "write",
            Right::Own => "own",
            Right::Manage => "manage",
        }
    }
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The secret by which a cluster knows a client. `Debug` does not print it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessToken(String);

impl AccessToken {
    /// Maximum length of a token in bytes.
    #[doc(alias = "MAX_BYTES")]
    pub const LONGEST: usize = 256;

    /// Reads a token from a text, such as the content of a file. Ignores blanks, line ends and a byte order
    /// mark around it.
    #[must_use]
    pub fn new(text: &str) -> Self {
        AccessToken(text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}').into())
    }

    /// Returns the secret.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for AccessToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AccessToken(..)")
    }
}

/// A limit that keeps one client from using up a server. Clients without a name count as one client per host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Limit {
    /// Connections of one server, from all clients and servers together.
    AllConnections,
    /// Connections of one client to one server.
    Connections,
    /// Open sessions of one client.
    Sessions,
    /// Resources below the prefix of the rule by which a client creates them.
    Resources,
    /// Resources that one session has open.
    Handles,
    /// Bytes of one client's commands and queries that wait for their answers at one server.
    BytesInFlight,
    /// Bytes per second that one client adds to the log.
    LogRate,
    /// Add this quota to [`Limit::StateMemory`] only if the disk is smaller than three times that quota. This
    /// one limits the bytes of all resources in a snapshot. By default there is none.
    StateBytes,
    /// The usual quota: the memory of all resources together, by an estimate that is equal on all servers. By
    /// default there is none. At either quota, the leader refuses commands that may add data, from every
    /// client. This quota also refuses small things that outlast their session.
    ///
    /// Clients are told of [`Limit::StateBytes`] for both quotas, because earlier ones can't decode this one.
    StateMemory,
}

impl Limit {
    /// All limits.
    pub const ALL: &[Limit] = &[
        Limit::AllConnections,
        Limit::Connections,
        Limit::Sessions,
        Limit::Resources,
        Limit::Handles,
        Limit::BytesInFlight,
        Limit::LogRate,
        Limit::StateBytes,
        Limit::StateMemory,
    ];

    /// Returns whether this limit is a quota of the state, which all clients share.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_quota(self) -> bool {
        matches!(self, Limit::StateBytes | Limit::StateMemory)
    }

    /// Returns the name of the setting.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.row().0
    }

    /// Returns the default. Only that of [`Limit::AllConnections`] applies in a cluster without TLS and
    /// without rules.
    #[must_use]
    pub const fn default_value(self) -> u64 {
        self.row().1
    }

    const fn row(self) -> (&'static str, u64) {
        match self {
            Limit::AllConnections => ("max-connections", 32_768),
            Limit::Connections => ("max-client-connections", 16_384),
            Limit::Sessions => ("max-client-sessions", 16_384),
            Limit::Resources => ("max-client-resources", 1_000_000),
            Limit::Handles => ("max-session-handles", 100_000),
            Limit::BytesInFlight => ("max-client-bytes-in-flight", 16 << 20),
            Limit::LogRate => ("max-client-log-bytes-per-second", 64 << 20),
            Limit::StateBytes => ("max-state-bytes", u64::MAX),
            Limit::StateMemory => ("max-state-memory", u64::MAX),
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Why a server does not serve a client. It reveals nothing about the cluster's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Denial {
    /// The client has shown neither a certificate nor a token.
    #[error("the cluster allows this only to clients that it knows: give a certificate or a token")]
    Anonymous,
    /// The token is wrong, or was removed.
    #[error("the cluster does not know this token: an operator creates one with `atomix permit token add`")]
    UnknownToken,
    /// No rule allows the request.
    #[error(
        "no rule allows this client to do that: the server's log names what it lacks, and an operator adds that with `atomix permit add`"
    )]
    Forbidden,
    /// The client has reached a limit.
    #[error("the client has reached the servers' limit `{0}`: use less, or have an operator raise it")]
    Limit(Limit),
    /// The client has shown the certificate of a server that is no member. Earlier clients get
    /// [`Denial::Forbidden`].
    #[error(
        "the certificate names a server that is no member of the cluster: use the certificate of a client, or of a member"
    )]
    NotAMember,
}
