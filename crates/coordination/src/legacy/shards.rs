//! Shard support for servers that run Atomix 0.1.2 or older.
//!
//! These servers don't support a member's `Terms`, so the member joins without them and sends them once the
//! cluster has been upgraded.

use std::time::Duration;

use atomix_resource::{Consistency, Handle, Sequence, Subscription};

use crate::shards::op::{JoinWith, SetTerms, Suspensions};
use crate::shards::{Shards, ShardsError};

/// How long to wait between checks for whether the servers support `Terms` yet.
const UPGRADE_PAUSE: Duration = Duration::from_secs(30);

/// Joins on a cluster that doesn't support `JoinWith`. Returns whether the process is active, along with the
/// background task that sends the member's terms later.
///
/// `process` is set to the command's sequence number before the response arrives, so that the member can
/// still leave if this future is dropped.
pub(crate) async fn join(
    handle: &Handle<Shards>,
    join: &JoinWith,
    process: &mut Option<Sequence>,
) -> Result<(bool, Option<Subscription>), ShardsError> {
    let is_active = handle.command_numbered(&join.join, |number| *process = Some(number)).await?.1?;
    let later_terms = process.map(|process| {
        let command = SetTerms { process, terms: join.terms.clone() };
        handle.session().spawn(Box::pin(set_terms_later(handle.clone(), command)))
    });
    Ok((is_active, later_terms))
}

async fn set_terms_later(handle: Handle<Shards>, command: SetTerms) {
    let session = handle.session();
    while !session.state().is_final() {
        session.sleep_until(session.now() + UPGRADE_PAUSE).await;
        // Probe with a query first, because an unsupported command would still be appended to the log.
        let is_known = handle.query(&Suspensions {}, Consistency::Linearizable).await.is_ok();
        if is_known && handle.command(&command).await.is_ok() {
            return;
        }
    }
}
