//! The rules for log entries that precede the `(0.1.4 absent callers)` feature. They must never change, so
//! that old logs replay the same way.
//!
//! 0.1.3 is the last release without that feature.

use atomix_protocol::ClusterTime;

use super::session::{Delegate, LEADER_CHANGE_GRACE, Stage};

/// Like [`Delegate::postpone`], except that every new leader restarts the full grace period.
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
