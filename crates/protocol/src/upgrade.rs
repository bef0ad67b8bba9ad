//! How operators hold and finish an upgrade.
//!
//! An upgrade *finishes* when the leader switches on the features, operations and revisions that all members
//! have by now. Until then any server can return to the previous release. A *hold* keeps the upgrade open.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::ids::{Address, GroupId};
use crate::kinds::{UPGRADE_REQUEST, UPGRADE_STATUS};

/// How long an upgrade stays open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Hold {
    /// For this time. Then the upgrade finishes by itself.
    For(Duration),
    /// Until an operator finishes it.
    UntilFinished,
}

/// A request to the leader. It needs the right `manage` at `/`, and no session. Each is safe to retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum UpgradeAction {
    /// Changes nothing.
    Status,
    /// Holds the present or the next upgrade, from now on. It replaces an earlier hold.
    Hold(Hold),
    /// Switches on what all members have, and ends the hold. While the leader
    /// [waits for](UpgradeStatus::waiting_for) a member, the hold stays.
    Finish,
}

/// The state of an upgrade, after the leader has carried an [`UpgradeAction`] out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UpgradeStatus {
    /// The kinds, revisions and features that some member has, and that are not switched on yet.
    pub pending: Vec<String>,
    /// The voters and learners that lack one of these, or that do not answer.
    pub waiting_for: Vec<Address>,
    /// The hold that is in effect.
    pub hold: Option<HoldStatus>,
    /// The longest hold that the setting of a connected voter or learner asks for.
    pub setting: Option<Hold>,
    /// What this request has switched on.
    pub switched_on: Vec<String>,
}

/// A hold that is in effect. Its times do not count while the cluster has no leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HoldStatus {
    /// Time since it began.
    pub age: Duration,
    /// Time until it ends. `None` if only an operator ends it.
    pub left: Option<Duration>,
    /// Whether the setting of a server has caused it. Otherwise an operator has asked for it.
    pub is_from_setting: bool,
}

impl UpgradeAction {
    /// Encodes the frame. Only servers from feature level [`UPGRADES`](crate::handshake::UPGRADES) on
    /// understand it.
    #[doc(hidden)]
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::frame(UPGRADE_REQUEST, GroupId::DEFAULT, self, &[])
    }

    /// Decodes a frame. `None` if it is another one.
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

    /// Decodes a frame. `None` if it is another one.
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
