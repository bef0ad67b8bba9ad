//! [`Invariant::SizeLimits`]: the sizes of messages and frames, and the number of sessions, stay within their
//! limits.

use atomix_protocol::peer::PeerMessage;
use atomix_protocol::{Entry, limits};

use crate::sim::checks::{Check, Invariant};
use crate::sim::run::settings::Settings;

/// Messages stay within their limits. A single entry may exceed the limit.
pub(crate) fn check_message(message: &PeerMessage, settings: &Settings) -> Check {
    let (bytes, limit) = match message {
        PeerMessage::AppendEntries(append) if append.entries.len() > 1 => {
            (append.entries.iter().map(Entry::weight).sum(), settings.append_bytes)
        }
        PeerMessage::InstallSnapshot(chunk) => {
            (chunk.data.len() as u64, settings.snapshot_chunk_bytes as u64)
        }
        _ => return Ok(()),
    };
    check!(Invariant::SizeLimits, bytes <= limit, "sends {bytes} bytes in {message:?}")
}

pub(crate) fn check_frame(frame: &[u8]) -> Check {
    check!(
        Invariant::SizeLimits,
        frame.len() <= limits::FRAME_BYTES,
        "sends a frame of {} bytes",
        frame.len()
    )
}

pub(crate) fn check_sessions(open: usize, settings: &Settings) -> Check {
    check!(Invariant::SizeLimits, open <= settings.server_sessions, "{open} sessions are open")
}
