//! The rules of earlier releases, for their logs and for clusters that still have their servers.

use atomix::resource::{Context, Feature};

use super::op::Refusal;
use super::txn::Txn;

/// Maximum number of conditions, and of steps of a branch, up to 0.1.3.
const BLOCK_STEPS: usize = 128;

/// Refuses a transaction that is too wide for 0.1.3, until all servers accept it.
pub(super) fn check_width(cx: &Context<'_>, txn: &Txn) -> Result<(), Refusal> {
    if cx.is_on(Feature::EtcdSteps) { Ok(()) } else { txn.check_tree(BLOCK_STEPS) }
}
