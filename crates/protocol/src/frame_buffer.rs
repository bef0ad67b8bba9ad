//! A buffer for encoding frames, which lets consecutive frames for the same connection share an allocation.

use core::mem;
use core::ops::Deref;

use bytes::{Bytes, BytesMut};
use serde::Serialize;

use crate::client::{ClientResponse, QueryHeader};
use crate::frame::{FIXED, Frame, encode_response};
use crate::ids::{GroupId, LinkId};
use crate::kinds::{COMMAND, QUERY};
use crate::session::CommandHeader;

/// The maximum size of an allocation that several frames share, in bytes.
const SHARED_BYTES: usize = 32 << 10;
/// The stack space for encoding a header, in bytes. The headers of all frequent frames fit in this space.
const SHORT_BYTES: usize = 64;

/// Encodes the frames of one event loop iteration with few allocations.
///
/// A frame keeps its whole allocation alive. Frames for different connections therefore never share one, and
/// a shared allocation is no larger than the connection's preceding frames combined. As a result, a stalled
/// connection holds at most twice as much memory as the size of its frames.
#[derive(Debug, Default)]
pub struct FrameBuffer {
    link: LinkId,
    /// The total size of the frames that were encoded since `link` last changed.
    written: usize,
    /// The unused capacity of the last allocation. Its length is always zero.
    spare: BytesMut,
}

impl FrameBuffer {
    /// Encodes a frame for the given connection.
    pub fn encode(&mut self, link: LinkId, frame: &Frame) -> Bytes {
        frame.encode_in(self.of(link), GroupId::DEFAULT)
    }

    /// Encodes a [`Frame::Response`], without moving the response into a frame first.
    pub fn response(&mut self, link: LinkId, response: &ClientResponse) -> Bytes {
        encode_response(self.of(link), GroupId::DEFAULT, response)
    }

    /// Encodes a command frame, or a skip if `body` is `None`. The body is copied only once.
    pub fn command(&mut self, link: LinkId, header: &CommandHeader, body: Option<&[u8]>) -> Bytes {
        let tail = [&header.head(body.is_some())[..], body.unwrap_or_default()];
        self.of(link).frame(COMMAND, GroupId::DEFAULT, &(), &tail)
    }

    /// Encodes a query frame from a borrowed body.
    pub fn query(&mut self, link: LinkId, header: &QueryHeader, body: &[u8]) -> Bytes {
        self.of(link).frame(QUERY, GroupId::DEFAULT, header, &[body])
    }

    #[inline]
    fn of(&mut self, link: LinkId) -> &mut Self {
        if self.link != link {
            *self = FrameBuffer { link, ..FrameBuffer::default() };
        }
        self
    }

    pub(crate) fn frame<T: Serialize + ?Sized>(
        &mut self,
        kind: u8,
        group: GroupId,
        header: &T,
        tail: &[&[u8]],
    ) -> Bytes {
        let mut short = [0; FIXED + SHORT_BYTES];
        if let Ok(length) = postcard::to_slice(header, &mut short[FIXED..]).map(|header| header.len()) {
            return self.lay_out(kind, group, &mut short[..FIXED + length], tail);
        }
        let long = postcard::to_extend(header, alloc::vec![0; FIXED]);
        self.lay_out(kind, group, &mut long.expect("encoding into memory can't fail"), tail)
    }

    /// Assembles a frame from `start` and `tail`. `start` must consist of `FIXED` bytes, which this method
    /// fills in, followed by the encoded header.
    fn lay_out(&mut self, kind: u8, group: GroupId, start: &mut [u8], tail: &[&[u8]]) -> Bytes {
        let header_length = u32::try_from(start.len() - FIXED).expect("headers are far below 4 GiB");
        start[0] = kind;
        start[1..5].copy_from_slice(&group.0.to_le_bytes());
        start[5..FIXED].copy_from_slice(&header_length.to_le_bytes());
        let length = start.len() + tail.iter().map(|part| part.len()).sum::<usize>();
        if self.spare.capacity() < length {
            self.spare = BytesMut::with_capacity(length.max(self.written.min(SHARED_BYTES)));
        }
        self.written += length;
        self.spare.extend_from_slice(start);
        for part in tail {
            self.spare.extend_from_slice(part);
        }
        // Splitting a buffer allocates a reference count, so hand over the whole buffer if this frame fills
        // it.
        let is_full = self.spare.capacity() == length;
        if is_full { mem::take(&mut self.spare) } else { self.spare.split() }.freeze()
    }
}

/// A tag and a small header of a few numbers, encoded without a heap allocation.
#[derive(Clone, Copy, Debug)]
pub struct Head {
    bytes: [u8; 48],
    length: usize,
}

impl Head {
    pub(crate) fn new(tag: u8, header: &impl Serialize) -> Self {
        let mut bytes = [tag; 48];
        let length = 1 + postcard::to_slice(header, &mut bytes[1..]).expect("four numbers fit").len();
        Head { bytes, length }
    }
}

impl Deref for Head {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::client::ClientRequest;
    use crate::session::SessionEntry;
    use crate::{EntryNumber, Sequence, SessionId};

    #[test]
    fn frames_that_share_memory_have_the_bytes_of_single_ones() {
        let greatest = Sequence(u64::MAX);
        let header = CommandHeader {
            session: SessionId(u64::MAX),
            sequence: greatest,
            lowest_unanswered: greatest,
            acknowledged_event: EntryNumber(u64::MAX),
        };
        let single = |entry: SessionEntry| {
            Frame::Request(ClientRequest::Command(entry.encode())).encode(GroupId::DEFAULT)
        };
        let mut buffer = FrameBuffer::default();
        let bodies = Vec::from_iter((0..300).map(|size| Bytes::from(alloc::vec![7; size * size % 40_000])));
        let frames = Vec::from_iter(bodies.iter().map(|body| buffer.command(LinkId(1), &header, Some(body))));
        for (body, frame) in bodies.into_iter().zip(frames) {
            assert_eq!(frame, single(SessionEntry::Command(header, body)));
        }
        assert_eq!(buffer.command(LinkId(1), &header, None), single(SessionEntry::Skip(header)));
    }

    #[test]
    fn a_frame_keeps_no_memory_of_another_link_alive() {
        let mut buffer = FrameBuffer::default();
        let _first = Vec::from_iter((0..100).map(|_| buffer.encode(LinkId(1), &Frame::Ping(1))));
        assert!(buffer.spare.capacity() > 0);
        assert!(buffer.encode(LinkId(2), &Frame::Ping(1)).is_unique());
        assert_eq!(buffer.spare.capacity(), 0);
    }
}
