//! Client permissions and limits, and the errors that a server returns to enforce them.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The client name that ACL rules use for clients that present neither a certificate nor an access token.
pub const ANONYMOUS: &str = "anonymous";

/// A permission that an ACL rule gives to a client for a path and everything below it.
///
/// Every permission includes [`Right::Read`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Right {
    /// Allows opening, querying and watching resources.
    Read,
    /// Allows creating and changing resources that store data or carry messages.
    Write,
    /// Allows creating and holding locks, leaderships, permits and group memberships.
    Own,
    /// Includes all other permissions, and allows deleting and resuming resources.
    ///
    /// At the path `/`, this permission also allows managing cluster members, backups and ACL rules.
    Manage,
}

impl Right {
    /// All permissions.
    pub const ALL: [Right; 4] = [Right::Read, Right::Write, Right::Own, Right::Manage];

    /// Returns `true` if this permission allows everything that `needed` allows.
    #[must_use]
    pub fn includes(self, needed: Right) -> bool {
        self == needed || self == Right::Manage || needed == Right::Read
    }

    /// Returns the name of the permission as it is written on the command line, such as `read`.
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

/// A secret that identifies a client to the cluster.
///
/// The `Debug` output hides the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessToken(String);

impl AccessToken {
    /// The maximum length of an access token, in bytes.
    #[doc(alias = "MAX_BYTES")]
    pub const LONGEST: usize = 256;

    /// Creates an access token from a string, such as the contents of a token file.
    ///
    /// Leading and trailing whitespace, including newlines, is ignored. So is a byte order mark.
    #[must_use]
    pub fn new(text: &str) -> Self {
        AccessToken(text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}').into())
    }

    /// Returns the secret as a string.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}
impl core::str::FromStr for AccessToken {
    type Err = core::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(AccessToken::new(text))
    }
}

impl fmt::Debug for AccessToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AccessToken(..)")
    }
}

/// A limit that prevents a client from exhausting a server's capacity.
///
/// For these limits, all anonymous clients on the same host count as one client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Limit {
    /// The total number of connections to one server, from clients and other servers combined.
    AllConnections,
    /// The number of connections from one client to one server.
    Connections,
    /// The number of sessions that one client has open.
    Sessions,
    /// The number of resources under a path prefix. The prefix comes from the ACL rule that lets the client
    /// create resources there.
    Resources,
    /// The number of resources that one session has open.
    Handles,
    /// The size of one client's commands and queries that are waiting for a response from one server, in
    /// bytes.
    BytesInFlight,
    /// The rate at which one client adds data to the log, in bytes per second.
    LogRate,
    /// A quota on the total size of all resources in a snapshot, in bytes. By default, there is no quota.
    ///
    /// You should normally use [`Limit::StateMemory`]. Set this quota as well only if the disk is smaller
    /// than three times the memory quota.
    StateBytes,
    /// A quota on the memory that all resources use together, in bytes.
    ///
    /// The default is a third of the memory that the server may use, which is its cgroup's limit or else the
    /// machine's memory. Only servers on Linux have a default. To turn the quota off, set it to `u64::MAX`.
    /// Memory use is an estimate, which is the same on every server.
    ///
    /// When either this quota or [`Limit::StateBytes`] is reached, the leader rejects commands that could add
    /// data, whichever client sends them. The memory quota also rejects commands that add only a small amount
    /// of state, if that state would outlive their session.
    ///
    /// Servers report both quotas to clients as [`Limit::StateBytes`], because older clients can't decode
    /// this variant.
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

    /// Returns `true` if this limit is a quota on the size of the state, which all clients share.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_quota(self) -> bool {
        matches!(self, Limit::StateBytes | Limit::StateMemory)
    }

    /// Returns the name of the server setting for this limit, such as `max-connections`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.row().0
    }

    /// Returns the default value of the limit.
    ///
    /// In a cluster that has neither TLS nor ACL rules, only the default of [`Limit::AllConnections`] is
    /// enforced. The default of [`Limit::StateMemory`] depends on the machine, so this method returns
    /// `u64::MAX` for it.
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

/// The reason why a server refused to serve a client.
///
/// A denial doesn't reveal anything about the cluster's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Denial {
    /// The client presented neither a certificate nor an access token.
    #[error("authentication is required: give a certificate or a token")]
    Anonymous,
    /// The access token is wrong, or was removed.
    #[error(
        "the cluster doesn't recognize this token; ask an operator to create one with `atomix permit \
        token add`"
    )]
    UnknownToken,
    /// No ACL rule allows the request.
    #[error(
        "no rule allows this client to do that. The server's log shows the missing permission, which an \
         operator can add with `atomix permit add`"
    )]
    Forbidden,
    /// The client reached the given limit.
    #[error(
        "the client has reached the servers' `{0}` limit; reduce its usage, or ask an operator to \
        raise the limit"
    )]
    Limit(Limit),
    /// The client presented the certificate of a server that isn't a cluster member.
    #[error(
        "the certificate belongs to a server that isn't a member of the cluster; use a client certificate \
         or the certificate of a current member"
    )]
    NotAMember,
}

impl Denial {
    /// How a server ends a rejection that it sends instead of a denial, because its ACL may be outdated (A2).
    // HTTP gateways match on this text, so never reword it.
    #[doc(hidden)]
    pub const UNCONFIRMED: &str = "this server's access rules may be out of date";
}
