//! What a client receives in place of a response or event that is too large for a frame.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;

/// The first byte of an encoded `ReplyTooLarge`.
///
/// Lower values are used by [`OperationStatus`](crate::envelope::OperationStatus) and by stopped resources.
/// An older client doesn't know this value, so it reports that the operation was done but that the response
/// couldn't be decoded.
const TOO_LARGE: u8 = 6;

/// The maximum number of bytes that a response frame needs in addition to its body.
pub const HEADER_BYTES: usize = 40;

/// The name of the feature that limits the damage when a custom resource's response or event is too large or
/// too deeply nested.
///
/// Without this feature, an event that is too large for a frame ends its session. A self-describing response
/// or event that is nested more than 128 levels deep also stops the resource.
pub const OVERSIZE: &str = crate::feature::Feature::Oversize.name();

/// The notice that a server sends in place of a response that is too large. The command was still applied, or
/// the query was still evaluated.
///
/// Only the copy that is sent to the client is replaced. The session table stores the full response, so that
/// servers of all versions have the same state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyTooLarge {
    /// The size of the original response, in bytes.
    pub bytes: u64,
    /// The size of the largest response that the server can send, in bytes.
    #[doc(alias = "maximum")]
    pub most: u64,
}

impl ReplyTooLarge {
    /// Returns the body to send for a response. This is `reply` itself if it is at most `most` bytes long,
    /// and an encoded `ReplyTooLarge` otherwise.
    #[must_use]
    pub fn limit(reply: Bytes, most: usize) -> Bytes {
        if reply.len() <= most {
            return reply;
        }
        codec::tagged(TOO_LARGE, &ReplyTooLarge { bytes: reply.len() as u64, most: most as u64 }, &[])
    }

    /// Decodes the body of a response, or returns `None` if it isn't a `ReplyTooLarge`.
    #[must_use]
    pub fn decode(body: &Bytes) -> Option<Self> {
        let (_, rest) = codec::split_tag(body).ok().filter(|(tag, _)| *tag == TOO_LARGE)?;
        codec::from_bytes(&rest).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::{AnswerHeader, ClientResponse, ReplyHeader, ReplyOutcome};
    use crate::codec::Frame;
    use crate::envelope::OperationStatus;
    use crate::stop::stop_reason;
    use crate::{EntryNumber, GroupId, Sequence};

    #[test]
    fn golden_bytes_that_earlier_versions_do_not_take_for_something_else() {
        let reply = Bytes::from_static(&[0; 9]);
        assert_eq!(ReplyTooLarge::limit(reply.clone(), 9), reply);
        let body = ReplyTooLarge::limit(reply, 8);
        assert_eq!(body[..], [6, 9, 8]);
        assert_eq!(ReplyTooLarge::decode(&body), Some(ReplyTooLarge { bytes: 9, most: 8 }));
        assert!(codec::take_from_bytes::<OperationStatus>(&body).is_err());
        assert_eq!(stop_reason(&body), None);
    }

    #[test]
    fn the_longest_headers_fit() {
        let index = EntryNumber(u64::MAX);
        let outcome = ReplyOutcome::Applied;
        let reply = ReplyHeader { sequence: Sequence(u64::MAX), index, event_index: index, outcome };
        let answer = AnswerHeader { ticket: u64::MAX, index, event_index: index };
        for response in
            [ClientResponse::Reply(reply, Bytes::new()), ClientResponse::Answer(answer, Bytes::new())]
        {
            assert!(Frame::Response(response).encode(GroupId::DEFAULT).len() <= HEADER_BYTES);
        }
    }
}
