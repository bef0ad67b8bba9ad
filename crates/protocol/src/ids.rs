//! A newtype for each kind of identifier, so that the compiler keeps them apart.

use alloc::string::{String, ToString};
use core::fmt;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::limits::ADDRESS_BYTES;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        number! { $(#[$doc])* $name($inner), "{}" }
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
            /// The value before the first.
            pub const ZERO: $name = $name(0);

            /// Returns the next value. The greatest value stays as it is, so that hostile input can't wrap it
            /// around.
            #[must_use]
            pub const fn next(self) -> $name {
                $name(self.0.saturating_add(1))
            }

            /// Returns the previous value, or zero.
            #[must_use]
            pub const fn previous(self) -> $name {
                $name(self.0.saturating_sub(1))
            }

            /// Returns the value `n` further on, saturating.
            #[must_use]
            pub const fn plus(self, n: u64) -> $name {
                $name(self.0.saturating_add(n))
            }

            /// Returns how far this value is past `other`; zero if it is not.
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
    };
}

counter! {
    /// Number of a Raft term, which has at most one leader. Zero is before the first election.
    Term
}
counter! {
    /// A position in the replicated log, counted from one. Zero is before the first entry.
    Index
}
counter! {
    /// The position of a command in its session, counted from one.
    Sequence
}
counter! {
    /// The number of a quorum round of one leader. Rounds of different terms can't be compared.
    Round
}
number! {
    /// Id of a server in its cluster. Ids come from a counter in the configuration and are never reused.
    ServerId(u64)
}
number! {
    /// A Raft group. Always [`GroupId::DEFAULT`] today, but part of the wire and disk formats.
    // Implements I6 of protocol.md.
    GroupId(u32)
}
number! {
    /// Id of a session: the index of the entry that opened it.
    SessionId(u64)
}
number! {
    /// An instance of a resource in one session: the index of the entry that opened it.
    InstanceId(u64)
}
number! {
    /// A resource: the index of the entry that created it. A later resource at the same path has another id.
    ResourceId(u64)
}
number! {
    /// A connection. The driver that owns it chooses the number, never reuses it in the process, and never
    /// sends it.
    LinkId(u64)
}
number! {
    /// Random number drawn at each start of a server process. Two running processes with the same server id
    /// differ in it.
    BootNonce(u64)
}
token! {
    /// Id of a cluster, drawn at random at bootstrap.
    ClusterId
}
token! {
    /// Id of a data directory, drawn at random at its first use. A wiped directory gets another one.
    Incarnation
}
token! {
    /// Id of a client. It stays the same across its sessions, unless the client chooses a new one.
    ClientId
}

/// Secret that each connection of a session presents. `Debug` hides it, so types that hold it can derive
/// `Debug`.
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

impl GroupId {
    /// The only group that exists today.
    pub const DEFAULT: GroupId = GroupId(0);
}

/// Address of a server in the form that its transport understands (`host:port` over TCP).
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Address(pub String);

impl Address {
    /// Creates an address from its text.
    pub fn new(text: impl Into<String>) -> Self {
        Address(text.into())
    }

    /// Returns the text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether it is longer than [`ADDRESS_BYTES`]. The limit exists because every configuration
    /// contains the addresses of all members.
    #[must_use]
    pub fn is_too_long(&self) -> bool {
        self.0.len() > ADDRESS_BYTES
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

/// The item of a borrowed list of literals.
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
