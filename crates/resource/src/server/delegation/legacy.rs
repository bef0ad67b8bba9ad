//! Rules for entries before the level `(0.1.4 absent callers)`. They are frozen, so that logs replay as before.
//!
//! 0.1.3 is the last release without that level.

use atomix_protocol::ClusterTime;

use super::session::{Delegate, LEADER_CHANGE_GRACE, Stage};

/// As [`Delegate::postpone`], but each new leader gives the whole grace period again.
pub(super) fn postpone(delegate: &mut Delegate, now: ClusterTime) {
    let until = now.plus(LEADER_CHANGE_GRACE);
    if now < delegate.end() {
        delegate.kept_until = delegate.kept_until.max(until);
    }
    for holding in delegate.holdings.values_mut() {
        if let Stage::Asked(asked) = &mut holding.stage
            && now < asked.until
        {
            asked.until = asked.until.max(until);
        }
    }
}
