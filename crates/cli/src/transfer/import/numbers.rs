//! Keeps ids, fencing tokens and versions rising from the exported cluster to this one.
//!
//! Clients of all releases derive these numbers from the log's index. An export can't tell whether a folder has used
//! any, because a lock or a generator without a client is no resource. So every import makes the log as long as the
//! exported one.

use std::sync::Arc;
use std::time::Duration;

use atomix::resource::management::no_op;
use atomix::{NotDone, ResourceError, Session};

use super::input::Input;
use crate::exit::{Result, bail, note};
use crate::transfer::progress;

/// Maximum number of no-ops that one import logs. They take some minutes.
const MAX_NO_OPS: u64 = 20_000_000;
const NO_OPS_AT_ONCE: u64 = 1_000;
/// Pause after the client has exceeded its rate limit.
const PAUSE: Duration = Duration::from_millis(100);

/// Returns by how many entries the log was too short when the session began. A session's id is its first index.
fn gap(session: &Arc<dyn Session>, input: &Input) -> u64 {
    input.facts.index.saturating_sub(session.id().0)
}

/// Announces what [`raise`] will do, or refuses a gap that it can't close.
pub(super) fn check(session: &Arc<dyn Session>, input: &Input) -> Result {
    match gap(session, input) {
        0 => {}
        gap @ 1..=MAX_NO_OPS => note(&format!(
            "the import first logs up to {gap} empty entries, so that ids and fencing tokens go on above those of the exported cluster; --allow-lower-tokens leaves that out"
        )),
        gap => bail!(
            "the exported cluster's log is {gap} entries ahead, so this cluster would hand out lower ids and fencing tokens; to raise them, replace this cluster by `atomix restore` of its own backup, and import again; if no program keeps such numbers, add --allow-lower-tokens; nothing was imported"
        ),
    }
    Ok(())
}

/// Logs no-ops until the log has the index of the export.
pub(super) async fn raise(session: &Arc<dyn Session>, input: &Input) -> Result {
    let total = gap(session, input);
    let bar = progress::step("raising ids and tokens", Some(total));
    let mut left = total;
    while left > 0 {
        let sent = Vec::from_iter((0..left.min(NO_OPS_AT_ONCE)).map(|_| no_op(session, input.any_path())));
        let mut is_too_fast = false;
        for logged in sent {
            match logged.await {
                Err(ResourceError::NotDone(NotDone::TooFast)) => is_too_fast = true,
                index => left = input.facts.index.saturating_sub(index?.0),
            }
        }
        bar.set_position(total - left);
        if is_too_fast {
            tokio::time::sleep(PAUSE).await;
        }
    }
    Ok(())
}
