//! What a client gets in place of a reply, an answer or an event that fits no frame.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;

/// First byte. Lower values belong to [`OperationStatus`](crate::envelope::OperationStatus) and to stopped
/// resources. So a client of an earlier version reports that the operation was done, and that its reply does
/// not decode.
const TOO_LARGE: u8 = 6;

/// Maximum bytes of a frame beside the body of its reply or answer.
pub const HEADER_BYTES: usize = 40;

/// Name of the level from which a large or deep result of a program's own resource fails alone. Below that
/// level, an event that fits no frame ends its session, and a self-describing reply or event of more than 128
/// levels stops the resource.
pub const OVERSIZE: &str = crate::feature::Feature::Oversize.name();

/// The command was applied, or the query was evaluated, but the result is too large to send.
///
/// Only the sent copy is replaced. The session table keeps the whole reply, so that servers of all versions
/// have the same state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyTooLarge {
    /// Length of the reply.
    pub bytes: u64,
    /// Maximum size of a reply that the server can send.
    #[doc(alias = "maximum")]
    pub most: u64,
}

impl ReplyTooLarge {
    /// Returns the body that a server sends: `reply` itself, unless it has more than `most` bytes.
    #[must_use]
    pub fn limit(reply: Bytes, most: usize) -> Bytes {
        if reply.len() <= most {
            return reply;
        }
        codec::tagged(TOO_LARGE, &ReplyTooLarge { bytes: reply.len() as u64, most: most as u64 }, &[])
    }

    /// Decodes a body. `None` if it is another reply.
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
    use crate::{GroupId, Index, Sequence};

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
        let index = Index(u64::MAX);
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
