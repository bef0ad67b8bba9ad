//! The frames that bus clients send to each other. These are a wire format, so a released frame must never
//! change, and new frames must be added at the end.
//!
//! A new connection uses only the first four frames. The client that accepts the connection sends
//! [`Frame::OFFER`], and the other client accepts the offer with a `Read` frame. Neither side sends the
//! remaining frames before that exchange.

use atomix_resource::Bytes;
use serde::{Deserialize, Serialize, Serializer};

/// The protocol version that is sent in `Hello`.
pub(in crate::bus) const VERSION: u16 = 1;
/// The space to preallocate for a frame in addition to its message and name, in bytes.
const HEADER: usize = 32;

/// A frame on a connection between two clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::bus) enum Frame<'a> {
    /// The first frame from the connecting client. `to` is the identity of the client that it wants to reach.
    Hello { version: u16, to: u64 },
    /// Confirms that the accepting client has the identity in `Hello`. The caller can now send requests.
    Welcome,
    /// A request for the consumers of `name`. The request's number is unique on this connection.
    Request { number: u64, name: &'a str, message: Body<'a> },
    /// The outcome of a request.
    Reply {
        number: u64,
        #[serde(borrow)]
        end: End<Body<'a>>,
    },
    /// Acknowledges that the caller read this many more bytes of replies. The first `Read` frame also accepts
    /// [`Frame::OFFER`].
    Read { bytes: usize },
    /// The caller doesn't want a response to this request. The request should be handled even if the caller
    /// disconnects.
    OneWay { number: u64 },
    /// The caller stopped waiting for this request, and no longer needs a reply.
    Abandon { number: u64 },
    /// Asks for an `Alive` frame immediately, and for a `Ready` frame once none of the caller's requests for
    /// `name` are queued. The receiver also returns up to `recall` of those requests with `End::Busy`.
    Probe { name: &'a str, recall: usize },
    /// The immediate response to a `Probe`, which shows that the connection works.
    Alive,
    /// The final response to a `Probe`. None of the caller's requests for `name` are queued, and either a
    /// consumer is ready for more or no consumer is left.
    Ready { name: &'a str },
}

/// The encoded message of a request or a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(in crate::bus) struct Body<'a>(pub(in crate::bus) &'a [u8]);

impl Serialize for Body<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

/// The outcome of a request, as reported by the client that received it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum End<B = Bytes> {
    /// A consumer handled the request. Contains the encoded response.
    Answered(B),
    /// A consumer dropped the request without responding.
    Unanswered,
    /// The receiving client no longer has a consumer with the requested name.
    NoConsumer,
    /// No consumer saw the request, because the name's queue was full or the sender recalled the request.
    Busy,
    /// The message couldn't be decoded as the type that the consumer expects.
    Unreadable(String),
}

impl<B> End<B> {
    pub(in crate::bus) fn map<'a, C>(&'a self, answer: impl Fn(&'a B) -> C) -> End<C> {
        match self {
            End::Answered(body) => End::Answered(answer(body)),
            End::Unanswered => End::Unanswered,
            End::NoConsumer => End::NoConsumer,
            End::Busy => End::Busy,
            End::Unreadable(why) => End::Unreadable(why.clone()),
        }
    }
}

impl<'a> Frame<'a> {
    /// The frame that a client sends after `Welcome` to announce that it supports all frames. It is
    /// encoded as a reply to request 0, which doesn't exist.
    pub(in crate::bus) const OFFER: Self = Frame::Reply { number: 0, end: End::NoConsumer };

    pub(in crate::bus) fn encode(&self) -> Bytes {
        let body = match self {
            Frame::Request { name, message, .. } => name.len() + message.0.len(),
            Frame::Reply { end: End::Answered(answer), .. } => answer.0.len(),
            _ => 0,
        };
        // Encoding a frame can't fail.
        postcard::to_extend(self, Vec::with_capacity(HEADER + body)).unwrap_or_default().into()
    }

    pub(in crate::bus) fn decode(frame: &'a Bytes) -> Option<Self> {
        let (decoded, rest) = postcard::take_from_bytes(frame).ok()?;
        rest.is_empty().then_some(decoded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_frames_never_change() {
        let message = Body(b"m");
        for (frame, bytes) in [
            (Frame::Hello { version: VERSION, to: 300 }, &b"\0\x01\xac\x02"[..]),
            (Frame::Welcome, b"\x01"),
            (Frame::Request { number: 7, name: "n", message }, b"\x02\x07\x01n\x01m"),
            (Frame::Reply { number: 7, end: End::Answered(message) }, b"\x03\x07\0\x01m"),
            (Frame::Reply { number: 7, end: End::Unanswered }, b"\x03\x07\x01"),
            (Frame::Reply { number: 7, end: End::NoConsumer }, b"\x03\x07\x02"),
            (Frame::Reply { number: 7, end: End::Busy }, b"\x03\x07\x03"),
            (Frame::Reply { number: 7, end: End::Unreadable("u".into()) }, b"\x03\x07\x04\x01u"),
            (Frame::OFFER, b"\x03\0\x02"),
            (Frame::Read { bytes: 300 }, b"\x04\xac\x02"),
            (Frame::OneWay { number: 7 }, b"\x05\x07"),
            (Frame::Abandon { number: 7 }, b"\x06\x07"),
            (Frame::Probe { name: "n", recall: 3 }, b"\x07\x01n\x03"),
            (Frame::Alive, b"\x08"),
            (Frame::Ready { name: "n" }, b"\x09\x01n"),
        ] {
            let encoded = frame.encode();
            assert_eq!(&*encoded, bytes, "{frame:?}");
            assert_eq!(Frame::decode(&encoded), Some(frame));
        }
        assert_eq!(Frame::decode(&Bytes::from_static(b"\x01\0")), None);
    }
}
