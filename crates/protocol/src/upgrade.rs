//! Requests with which an operator holds or finishes an upgrade.
//!
//! An upgrade *finishes* when the leader enables the features, operations and code revisions that all members
//! now support. Until then, you can roll any server back to the previous version. A *hold* prevents the
//! upgrade from finishing automatically.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::Address;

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
