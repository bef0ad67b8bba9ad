//! The frames that let a server relay a client's connection to a member that the client can't reach directly
//! (A8).
//!
//! ```text
//! client                relay                  member
//!   Hello       ───────►
//!               ◄─────── Hello
//!   Relay       ───────► RelayHello    ───────►
//!                                      ◄─────── RelayHello
//!               ◄─────── RelayGranted
//!                        RelayedClient ───────►
//! ```
//!
//! After this exchange, the relay forwards all frames unchanged, starting with the client's handshake for the
//! member. If the server can't relay the connection, it sends a [`Refusal`](crate::handshake::Refusal) and
//! closes the connection.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::access::AccessToken;
use crate::handshake::{Hello, Role};
use crate::ids::Address;

/// The maximum number of relays between a client and its destination.
///
/// Two may be needed because a reserve member doesn't know the leader, so it relays to a voter that relays
/// again.
#[doc(alias = "MAX_RELAYS")]
pub const MOST_RELAYS: u8 = 2;

/// The server that a client wants to reach.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Destination {
    /// The server that the relay believes to be the leader. A reserve member picks any voter instead.
    Leader,
    /// The member with this address.
    Member(Address),
    /// A server that an operator wants to add, which may be a member already or have no cluster yet. The
    /// client needs the `manage` permission at `/`.
    Newcomer(Address),
}

/// What a relay knows about its client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RelayedClient {
    /// The client's name as authenticated by the transport, if any.
    pub peer: Option<String>,
    /// The address that the client connected from.
    pub remote: String,
    /// The access token that the client presented, if any.
    pub token: Option<AccessToken>,
    /// The number of relays between the client and the sender of this frame.
    pub earlier_relays: u8,
}

/// Returns `true` if the server that sent this handshake to a client accepts a request to relay it.
#[must_use]
pub fn is_offered(hello: &Hello) -> bool {
    hello.role == Role::Server && hello.server.is_some()
}
