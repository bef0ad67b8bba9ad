//! The frames that let a server relay a client's connection to a member that the client can't reach directly
//! (A8).
//!
//! ```text
//! client                relay                 member
//!   Hello       ───────►
//!               ◄─────── Hello
//!   Request     ───────► Hello        ───────►
//!                                     ◄─────── Hello
//!               ◄─────── Granted
//!                        Client       ───────►
//! ```
//!
//! After this exchange, the relay forwards all frames unchanged, starting with the client's handshake for the
//! member. If the server can't relay the connection, it sends a [`Refusal`](crate::handshake::Refusal) and
//! closes the connection.

use alloc::string::String;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::access::AccessToken;
use crate::codec;
use crate::handshake::{Hello, Role};
use crate::ids::{Address, GroupId};
use crate::kinds::{RELAY_GRANTED, RELAY_HELLO, RELAY_REQUEST, RELAYED_CLIENT};

/// The maximum number of relays between a client and its destination.
///
/// Two may be needed because a reserve member doesn't know the leader, so it relays to a voter that relays
/// again.
#[doc(alias = "MAX_RELAYS")]
pub const MOST_RELAYS: u8 = 2;

/// A frame that sets up a relayed connection.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RelayFrame {
    /// A client's request for the server to act as its relay. The connection must not have a session
    /// attached.
    Request(Destination),
    /// The relay's confirmation that the client's next frame will reach the destination.
    Granted,
    /// The handshake that the relay and the destination send to each other, both with the role
    /// [`Role::Peer`].
    Hello(Hello),
    /// The relay's notice to the destination that, from now on, the connection belongs to the given client.
    Client(RelayedClient),
}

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

impl RelayFrame {
    /// Encodes the frame for the transport.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let group = GroupId::DEFAULT;
        match self {
            RelayFrame::Request(destination) => codec::frame(RELAY_REQUEST, group, destination, &[]),
            RelayFrame::Granted => codec::frame(RELAY_GRANTED, group, &(), &[]),
            RelayFrame::Hello(hello) => codec::frame(RELAY_HELLO, group, hello, &[]),
            RelayFrame::Client(client) => codec::frame(RELAYED_CLIENT, group, client, &[]),
        }
    }

    /// Decodes a frame, or returns `None` if it is malformed or has a different type.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (kind, rest) = bytes.split_first()?;
        let (group, rest) = rest.split_first_chunk()?;
        let (length, header) = rest.split_first_chunk()?;
        let is_whole = u32::from_le_bytes(*length) as usize == header.len();
        if u32::from_le_bytes(*group) != GroupId::DEFAULT.0 || !is_whole {
            return None;
        }
        let frame = match *kind {
            RELAY_REQUEST => codec::from_bytes(header).map(RelayFrame::Request),
            RELAY_GRANTED => codec::from_bytes(header).map(|()| RelayFrame::Granted),
            RELAY_HELLO => codec::from_bytes(header).map(RelayFrame::Hello),
            RELAYED_CLIENT => codec::from_bytes(header).map(RelayFrame::Client),
            _ => return None,
        };
        frame.ok()
    }

    /// Decodes the first frame of a connection if it is a [`RelayFrame::Hello`]. Returns `None` for any other
    /// frame, without parsing it.
    #[must_use]
    pub fn decode_first(bytes: &[u8]) -> Option<Hello> {
        match bytes.first() {
            Some(&RELAY_HELLO) if let Some(RelayFrame::Hello(hello)) = Self::decode(bytes) => Some(hello),
            _ => None,
        }
    }
}

/// Returns `true` if the server that sent this handshake to a client accepts a [`RelayFrame::Request`].
#[must_use]
pub fn is_offered(hello: &Hello) -> bool {
    hello.role == Role::Server && hello.server.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Frame;
    use crate::ids::BootNonce;

    #[test]
    fn golden_bytes_that_earlier_versions_do_not_take_for_something_else() {
        let hello = Hello { role: Role::Peer, feature_level: 5, ..Hello::of_client(None, BootNonce(7)) };
        let client = RelayedClient {
            peer: Some("p".into()),
            remote: "h:1".into(),
            token: Some(AccessToken::new("t")),
            earlier_relays: 1,
        };
        let golden: [(RelayFrame, &[u8]); 6] = [
            (RelayFrame::Request(Destination::Leader), b"\x2d\0\0\0\0\x01\0\0\0\0"),
            (RelayFrame::Request(Destination::Member("a:1".into())), b"\x2d\0\0\0\0\x05\0\0\0\x01\x03a:1"),
            (RelayFrame::Request(Destination::Newcomer("a:1".into())), b"\x2d\0\0\0\0\x05\0\0\0\x02\x03a:1"),
            (RelayFrame::Granted, b"\x44\0\0\0\0\0\0\0\0"),
            (
                RelayFrame::Hello(hello),
                b"\x0a\0\0\0\0\x0e\0\0\0\xd8\x9a\xd1\x8a\x04\x01\x01\0\0\0\0\0\x07\x05",
            ),
            (RelayFrame::Client(client), b"\x2e\0\0\0\0\x0b\0\0\0\x01\x01p\x03h:1\x01\x01t\x01"),
        ];
        for (frame, bytes) in golden {
            assert_eq!(frame.encode()[..], *bytes, "{frame:?}");
            assert!(Frame::decode(&frame.encode()).is_err());
            assert_eq!(RelayFrame::decode(bytes), Some(frame));
            assert!((0..bytes.len()).all(|length| RelayFrame::decode(&bytes[..length]).is_none()));
            assert_eq!(RelayFrame::decode(&[bytes, &[0]].concat()), None);
        }
        assert_eq!(RelayFrame::decode(&Frame::Replace.encode(GroupId::DEFAULT)), None);
    }
}
