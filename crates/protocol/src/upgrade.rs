//! Requests with which an operator holds or finishes an upgrade.
//!
//! An upgrade *finishes* when the leader enables the features, operations and code revisions that all members
//! now support. Until then, you can roll any server back to the previous version. A *hold* prevents the
//! upgrade from finishing automatically.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::ids::{Address, GroupId};
use crate::kinds::{UPGRADE_REQUEST, UPGRADE_STATUS};

/// How long to hold an upgrade open, so that you can still roll back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Hold {
    /// Holds the upgrade for the given time, after which it finishes automatically.
    For(Duration),
    /// Holds the upgrade until an operator finishes it.
    UntilFinished,
}

/// A request to the leader to inspect, hold or finish an upgrade.
///
/// The request requires the `manage` permission at `/`, but doesn't need a session. Every action is safe to
/// retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum UpgradeAction {
    /// Returns the status of the upgrade without changing anything.
    Status,
    /// Starts a hold, which keeps the current or the next upgrade from finishing. Replaces any existing hold.
    Hold(Hold),
    /// Enables everything that all members support, and ends the hold.
    ///
    /// If the leader is still [waiting for](UpgradeStatus::waiting_for) a member, the hold remains in place.
    Finish,
}

/// The status of an upgrade, as reported by the leader after it carries out an [`UpgradeAction`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UpgradeStatus {
    /// The resource types, code revisions and features that at least one member supports, but that aren't
    /// enabled yet.
    pub pending: Vec<String>,
    /// The addresses of the voters and standbys that don't support one of the pending items, or that aren't
    /// responding.
    pub waiting_for: Vec<Address>,
    /// The hold that is in effect, if any.
    pub hold: Option<HoldStatus>,
    /// The longest upgrade hold that is configured on any connected voter or standby.
    pub setting: Option<Hold>,
    /// The resource types, code revisions and features that this request enabled.
    pub switched_on: Vec<String>,
}

/// The status of an upgrade hold that is in effect.
///
/// The hold's clock pauses while the cluster has no leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HoldStatus {
    /// The time since the hold started.
    pub age: Duration,
    /// The time until the hold ends, or `None` if it lasts until an operator finishes the upgrade.
    pub left: Option<Duration>,
    /// `true` if the hold comes from a server's settings, and `false` if an operator requested it.
    pub is_from_setting: bool,
}

impl UpgradeAction {
    /// Encodes the frame.
    #[doc(hidden)]
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::frame(UPGRADE_REQUEST, GroupId::DEFAULT, self, &[])
    }

    /// Decodes a frame, or returns `None` if it is malformed or has a different type.
    #[doc(hidden)]
    #[must_use]
    pub fn decode(frame: &Bytes) -> Option<Self> {
        codec::later_frame(UPGRADE_REQUEST, frame).map(|(action, _)| action)
    }
}

impl UpgradeStatus {
    /// Encodes the frame.
    #[doc(hidden)]
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::frame(UPGRADE_STATUS, GroupId::DEFAULT, self, &[])
    }

    /// Decodes a frame, or returns `None` if it is malformed or has a different type.
    #[doc(hidden)]
    #[must_use]
    pub fn decode(frame: &Bytes) -> Option<Self> {
        codec::later_frame(UPGRADE_STATUS, frame).map(|(status, _)| status)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::codec::{FIXED, Frame};

    #[test]
    fn golden_bytes() {
        for (action, header) in [
            (UpgradeAction::Status, &[0][..]),
            (UpgradeAction::Hold(Hold::For(Duration::from_secs(9))), &[1, 0, 9, 0]),
            (UpgradeAction::Hold(Hold::UntilFinished), &[1, 1]),
            (UpgradeAction::Finish, &[2]),
        ] {
            let frame = action.encode();
            assert_eq!((frame[0], &frame[FIXED..]), (72, header));
            assert_eq!(UpgradeAction::decode(&frame), Some(action));
            assert!(Frame::decode(&frame).is_err() && UpgradeStatus::decode(&frame).is_none());
        }
        let hold = HoldStatus { age: Duration::from_secs(3), left: None, is_from_setting: true };
        let status = UpgradeStatus {
            pending: vec!["k".into()],
            waiting_for: vec!["a".into()],
            hold: Some(hold),
            setting: None,
            switched_on: vec![],
        };
        assert_eq!(status.encode()[..], *b"I\0\0\0\0\x0d\0\0\0\x01\x01k\x01\x01a\x01\x03\0\0\x01\0\0");
        assert_eq!(UpgradeStatus::decode(&status.encode()), Some(status));
    }
}
