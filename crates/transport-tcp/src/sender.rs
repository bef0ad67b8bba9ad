//! The sending half of a connection.

use std::collections::VecDeque;
use std::io::IoSlice;

use async_trait::async_trait;
use atomix_transport::{FrameSender, TransportError};
use bytes::{Buf, Bytes, BytesMut};
use tokio::io::AsyncWriteExt;
use tokio::net::tcp::OwnedWriteHalf;

use crate::frame::{HEADER_BYTES, header};

/// Payloads of up to this size are copied into a shared buffer, because a few small copies are cheaper than a
/// vectored write with many pieces.
const GATHER_BYTES: usize = 4 << 10;

pub(crate) struct TcpSender {
    pub(crate) socket: OwnedWriteHalf,
    pub(crate) limit: usize,
}

impl TcpSender {
    /// Copies small frames into one buffer.
    fn gather(frames: &mut Vec<Bytes>) -> Vec<u8> {
        let mut gathered = Vec::with_capacity(frames.iter().map(|frame| HEADER_BYTES + frame.len()).sum());
        for frame in frames.drain(..) {
            gathered.extend_from_slice(&header(&frame));
            gathered.extend_from_slice(&frame);
        }
        gathered
    }

    fn lay_out(frames: &mut Vec<Bytes>) -> Pieces {
        // Allocate the buffer for headers and small payloads per write, so that an idle connection doesn't
        // hold one.
        let short: usize = frames.iter().map(Bytes::len).filter(|length| *length <= GATHER_BYTES).sum();
        let mut gathered = BytesMut::with_capacity(frames.len() * HEADER_BYTES + short);
        let mut pieces = Pieces { pieces: VecDeque::new(), length: 0 };
        for frame in frames.drain(..) {
            gathered.extend_from_slice(&header(&frame));
            if frame.len() <= GATHER_BYTES {
                gathered.extend_from_slice(&frame);
            } else {
                pieces.push(gathered.split().freeze());
                pieces.push(frame);
            }
        }
        pieces.push(gathered.freeze());
        pieces
    }
}

#[async_trait]
impl FrameSender for TcpSender {
    async fn send(&mut self, frames: &mut Vec<Bytes>) -> Result<(), TransportError> {
        if let Some(frame) = frames.iter().find(|frame| frame.len() > self.limit) {
            let length = frame.len();
            let limit = self.limit;
            return Err(TransportError::BadFrame(format!(
                "the frame length of {length} bytes exceeds the limit of {limit}"
            )));
        }
        let written = if frames.iter().all(|frame| frame.len() <= GATHER_BYTES) {
            self.socket.write_all(&Self::gather(frames)).await
        } else {
            self.socket.write_all_buf(&mut Self::lay_out(frames)).await
        };
        written.map_err(|error| TransportError::Lost(error.to_string()))
    }
}

/// The chunks that remain to be written, exposed as a `Buf` so that vectored writes can send them in few
/// system calls.
struct Pieces {
    /// The chunks in order. None of them is empty.
    pieces: VecDeque<Bytes>,
    /// The total length of `pieces`.
    length: usize,
}

impl Pieces {
    fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.length += piece.len();
            self.pieces.push_back(piece);
        }
    }
}

impl Buf for Pieces {
    fn remaining(&self) -> usize {
        self.length
    }

    fn chunk(&self) -> &[u8] {
        self.pieces.front().map_or(&[], |piece| piece)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut filled = 0;
        for (slice, piece) in slices.iter_mut().zip(&self.pieces) {
            *slice = IoSlice::new(piece);
            filled += 1;
        }
        filled
    }

    fn advance(&mut self, mut count: usize) {
        self.length -= count;
        while let Some(piece) = self.pieces.front_mut() {
            if count < piece.len() {
                piece.advance(count);
                return;
            }
            count -= piece.len();
            self.pieces.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_a_buffer() {
        let mut pieces = Pieces { pieces: VecDeque::new(), length: 0 };
        for piece in ["", "abc", "", "defg", "h"] {
            pieces.push(piece.into());
        }
        let mut slices = [IoSlice::new(&[]); 2];
        assert_eq!(pieces.chunks_vectored(&mut slices), 2);
        assert_eq!((&*slices[0], &*slices[1]), (&b"abc"[..], &b"defg"[..]));
        pieces.advance(5);
        assert_eq!((pieces.remaining(), pieces.chunk()), (3, &b"fg"[..]));
        assert_eq!(pieces.copy_to_bytes(3), "fgh");
        assert_eq!((pieces.remaining(), pieces.chunk()), (0, &b""[..]));
    }
}
