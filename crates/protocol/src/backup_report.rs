//! The frame that a client sends to tell the cluster that it completed a backup.
//!
//! Servers can't tell when a backup is complete, because only the client knows whether the backup reached its
//! disk.

use bytes::Bytes;

use crate::codec;
use crate::ids::GroupId;
use crate::kinds::BACKUP_REPORT;

/// Returns the frame that a client sends to report a completed backup. The leader responds with the same
/// frame.
///
/// The client needs the `manage` permission at `/`.
#[must_use]
pub fn frame() -> Bytes {
    codec::frame(BACKUP_REPORT, GroupId::DEFAULT, &(), &[])
}

/// Returns `true` if `bytes` is the backup report that [`frame`] creates.
#[must_use]
pub fn is_frame(bytes: &[u8]) -> bool {
    bytes.first() == Some(&BACKUP_REPORT) && *bytes == frame()
}

#[cfg(test)]
mod tests {
    #[test]
    fn golden_bytes() {
        assert_eq!(super::frame()[..], [79, 0, 0, 0, 0, 0, 0, 0, 0]);
    }
}
