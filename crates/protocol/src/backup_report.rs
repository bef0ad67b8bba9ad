//! How the cluster learns that a backup is complete. Only the client knows whether its disk has taken it.

use bytes::Bytes;

use crate::codec;
use crate::ids::GroupId;
use crate::kinds::BACKUP_REPORT;

/// Returns the frame by which a client reports a backup to the leader, which answers with the same frame. It needs
/// the right `manage` at `/`, and a server from feature level [`UPGRADES`](crate::handshake::UPGRADES) on.
#[must_use]
pub fn frame() -> Bytes {
    codec::frame(BACKUP_REPORT, GroupId::DEFAULT, &(), &[])
}

/// Returns whether a frame is that [`frame`].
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
