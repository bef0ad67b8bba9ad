//! A separate newtype for each ID, so that the compiler prevents you from mixing them up.

use alloc::string::{String, ToString};
use core::fmt;
use core::net::SocketAddr;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::limits::ADDRESS_BYTES;
use crate::parse::ParseError;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        number! { $(#[$doc])* $name($inner), "{}" }

        impl FromStr for $name {
            type Err = ParseError;

            fn from_str(text: &str) -> Result<Self, ParseError> {
                text.parse().map($name).map_err(|error| ParseError::new(text, stringify!($name), error))
            }
        }
    };
    ($(#[$doc:meta])* $name:ident($inner:ty), $format:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub $inner);

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $format, self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $format, self.0)
            }
        }
    };
}

macro_rules! counter {
    ($(#[$doc:meta])* $name:ident) => {
        number! { $(#[$doc])* $name(u64) }

        impl $name {
            /// Zero, which comes before the first value.
            pub const ZERO: $name = $name(0);

            /// Returns the next value.
            ///
            /// The result saturates at `u64::MAX`, so that malicious input can't make the counter wrap
            /// around.
            #[must_use]
            pub const fn next(self) -> $name {
                $name(self.0.saturating_add(1))
            }

            /// Returns the previous value, saturating at zero.
            #[must_use]
            pub const fn previous(self) -> $name {
                $name(self.0.saturating_sub(1))
            }

            /// Returns this value plus `n`, saturating at `u64::MAX`.
            #[must_use]
            pub const fn plus(self, n: u64) -> $name {
                $name(self.0.saturating_add(n))
            }

            /// Returns how far this value is ahead of `other`, or zero if it isn't ahead.
            #[must_use]
            pub const fn since(self, other: $name) -> u64 {
                self.0.saturating_sub(other.0)
            }
        }
    };
}

macro_rules! token {
    ($(#[$doc:meta])* $name:ident) => {
        number! { $(#[$doc])* $name(u128), "{:032x}" }

        impl FromStr for $name {
            type Err = ParseError;

            fn from_str(text: &str) -> Result<Self, ParseError> {
                let is_complete = text.len() == 32 && !text.starts_with('+');
                let number = u128::from_str_radix(text, 16).ok().filter(|_| is_complete);
                let invalid = || ParseError::new(text, stringify!($name), "expected 32 hexadecimal digits");
                number.map($name).ok_or_else(invalid)
            }
        }
    };
}

counter! {
    /// The number of a Raft term.
    ///
    /// A term has at most one leader. Zero means that no election has taken place yet.
    Term
}
counter! {
    /// The position of an entry in the replicated log.
    ///
    /// In a storage backend, a server's status and a backup's metadata, this is the entry's *log index*. The
    /// first entry has index one, and zero is the position before the first entry.
    ///
    /// Versions, fencing tokens and the other positions that resources and clients see are the entry's
    /// *number* instead. Numbers increase with every entry too, but they start far above the log indexes, so
    /// you must not compare one kind with the other.
    Index
}
counter! {
    /// The number by which sessions, resources and clients identify a log entry.
    ///
    /// The number is the entry's log index plus the amount that the cluster has [skipped](crate::skip). Only
    /// the session table knows the skips, so only it can convert between the two.
    EntryNumber
}
counter! {
    /// The sequence number of a command within its session, starting at one.
    Sequence
}
counter! {
    /// Identifies a *quorum round*, in which a leader contacts a quorum to confirm that it is still the
    /// leader. Round numbers from different terms can't be compared.
    Round
}
number! {
    /// The ID of a server within its cluster.
    ///
    /// Server IDs come from a counter in the cluster's configuration, and are never reused.
    ServerId(u64)
}
number! {
    /// The ID of a Raft group.
    ///
    /// The ID is part of the wire and disk formats, but its value is currently always [`GroupId::DEFAULT`].
    // Implements I6 of protocol/identity.md.
    GroupId(u32)
}
number! {
    /// The ID of a session, which is the number of the log entry that opened the session.
    SessionId(u64)
}
number! {
    /// The ID of a resource instance, which is what a session gets when it opens a resource.
    ///
    /// The ID is the number of the log entry that opened the instance.
    InstanceId(u64)
}
number! {
    /// The ID of a resource, which is the number of the log entry that created the resource.
    ///
    /// If you delete a resource and create another one at the same path, the new resource has a different ID.
    ResourceId(u64)
}
number! {
    /// The ID of a connection within one process.
    ///
    /// The driver that owns the connection chooses the ID. The ID is never reused within the process, and is
    /// never sent over the network.
    LinkId(u64)
}
number! {
    /// A random number that a process chooses when it starts, which distinguishes two processes that have the
    /// same server ID.
    BootNonce(u64)
}
token! {
    /// The ID of a cluster, which is chosen randomly when the cluster is formed.
    ClusterId
}
token! {
    /// The ID of a data directory, which is chosen randomly when the directory is first used.
    ///
    /// A directory that is wiped gets a new ID.
    Incarnation
}
token! {
    /// The ID of a client.
    ///
    /// A client keeps the same ID from one session to the next, unless it chooses a new one.
    ClientId
}

/// The secret that a client must present on each connection to prove that it owns a session.
///
/// The `Debug` output hides the secret, so types that contain it can safely derive `Debug`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SessionKey(pub u128);

impl fmt::Debug for SessionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionKey(..)")
    }
}

impl fmt::Display for SessionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl EntryNumber {
    /// Returns the number as resources and applications see it. The result is not a log index.
    #[must_use]
    pub const fn to_application(self) -> Index {
        Index(self.0)
    }

    /// Returns the number that a resource or an application means by `position`, such as a version. You must
    /// not pass a log index.
    #[must_use]
    pub const fn from_application(position: Index) -> Self {
        EntryNumber(position.0)
    }
}

impl GroupId {
    /// The default group, which is currently the only one.
    pub const DEFAULT: GroupId = GroupId(0);
}

/// The address of a server, in the format that its transport uses. For TCP, the format is `host:port`.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Address(pub String);

impl Address {
    /// Creates an address from a string, without validating it.
    pub fn new(text: impl Into<String>) -> Self {
        Address(text.into())
    }

    /// Returns the address as a string slice.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns `true` if the address is longer than [`ADDRESS_BYTES`].
    ///
    /// Addresses are limited in length because every cluster configuration contains the addresses of all
    /// members.
    #[must_use]
    pub fn is_too_long(&self) -> bool {
        self.0.len() > ADDRESS_BYTES
    }
}
impl FromStr for Address {
    type Err = core::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Address::new(text))
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<&str> for Address {
    fn from(text: &str) -> Self {
        Address(text.into())
    }
}

/// Lets you use a borrowed array or slice of string literals as a list of addresses.
impl From<&&str> for Address {
    fn from(text: &&str) -> Self {
        Address::new(*text)
    }
}

impl From<&String> for Address {
    fn from(text: &String) -> Self {
        Address(text.clone())
    }
}

impl From<&Address> for Address {
    fn from(address: &Address) -> Self {
        address.clone()
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Address(address.to_string())
    }
}

impl From<&SocketAddr> for Address {
    fn from(address: &SocketAddr) -> Self {
        Address(address.to_string())
    }
}

impl From<String> for Address {
    fn from(text: String) -> Self {
        Address(text)
    }
}
