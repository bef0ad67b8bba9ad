//! Enforces the limits of older releases, so that their logs replay identically.

use atomix::resource::{Context, Feature};

use super::op::Refusal;
use super::txn::Txn;

/// The maximum number of conditions in a block, and of steps in a branch, in 0.1.3 and older.
const BLOCK_STEPS: usize = 128;

/// Rejects a transaction that is too wide for 0.1.3, unless the cluster has enabled the `EtcdSteps` feature.
pub(super) fn check_width(cx: &Context<'_>, txn: &Txn) -> Result<(), Refusal> {
    if cx.is_on(Feature::EtcdSteps) { Ok(()) } else { txn.check_tree(BLOCK_STEPS) }
}
