//! The messages that servers exchange outside Raft, once they have accepted each other's handshake.

use bytes::Bytes;

use crate::address_report::AddressReport;
use crate::autopilot::Message;
use crate::codec::{DecodeError, FrameBuffer};
use crate::comparison::{ChecksumReport, ChecksumRequest};
use crate::election::{ElectionCause, Resignation};
use crate::frame::Raw;
use crate::ids::GroupId;
use crate::introduction::QueryCount;
use crate::kinds::*;
use crate::read_index::{ReadIndexReply, ReadIndexRequest};

/// A frame from one server to another that isn't a Raft message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerMessage {
    /// The leader says why it is stepping down.
    Resignation(Resignation),
    /// A follower reports how many queries it received from a session.
    QueryCount(QueryCount),
    /// The leader asks for a member's checksums.
    ChecksumRequest(ChecksumRequest),
    /// A member reports its checksums.
    ChecksumReport(ChecksumReport),
    /// A message between servers with automatic roles.
    Autopilot(Message),
    /// A follower asks the leader for a read index.
    ReadIndexRequest(ReadIndexRequest),
    /// The response to a request for a read index.
    ReadIndexReply(ReadIndexReply),
    /// A voter tells the leader whether it can reach a member at a new address.
    AddressReport(AddressReport),
}

impl ServerMessage {
    pub(crate) fn encode_in(&self, out: &mut FrameBuffer, group: GroupId) -> Bytes {
        match self {
            Self::Resignation(m) => out.frame(RESIGNATION, group, &(m.term, m.cause as u8), &[]),
            Self::QueryCount(m) => out.frame(QUERY_COUNT, group, m, &[]),
            Self::ChecksumRequest(m) => out.frame(CHECKSUM_REQUEST, group, m, &[]),
            Self::ChecksumReport(m) => out.frame(CHECKSUM_REPORT, group, m, &[]),
            Self::Autopilot(m) => m.encode_in(out, group),
            Self::ReadIndexRequest(m) => out.frame(READ_INDEX_REQUEST, group, m, &[]),
            Self::ReadIndexReply(m) => out.frame(READ_INDEX_REPLY, group, m, &[]),
            Self::AddressReport(m) => out.frame(ADDRESS_REPORT, group, m, &[]),
        }
    }

    pub(crate) fn from_raw(raw: Raw) -> Result<Self, DecodeError> {
        match raw.kind {
            RESIGNATION => raw.only(|(term, cause)| {
                Self::Resignation(Resignation::new(term, ElectionCause::from_number(cause)))
            }),
            QUERY_COUNT => raw.only(Self::QueryCount),
            CHECKSUM_REQUEST => raw.extensible(Self::ChecksumRequest),
            CHECKSUM_REPORT => raw.extensible(Self::ChecksumReport),
            AUTOPILOT => {
                let (message, rest): (Message, _) = raw.start_of_header()?;
                let message = message.with_disks(&rest, raw.tail());
                message.is_within_limits().then_some(Self::Autopilot(message)).ok_or(DecodeError::Malformed)
            }
            READ_INDEX_REQUEST => raw.extensible(Self::ReadIndexRequest),
            READ_INDEX_REPLY => raw.extensible(Self::ReadIndexReply),
            ADDRESS_REPORT => raw.extensible(Self::AddressReport),
            other => Err(DecodeError::UnknownKind(other)),
        }
    }
}
