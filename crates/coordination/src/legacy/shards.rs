//! Shards at servers up to 0.1.2. A member joins without its terms, and sends them after the upgrade.

use std::time::Duration;

use atomix_resource::{Consistency, Handle, Sequence, Subscription};

use crate::shards::op::{JoinWith, SetTerms, Suspensions};
use crate::shards::{Shards, ShardsError};

/// Pause between two checks whether the servers know terms by now.
const UPGRADE_PAUSE: Duration = Duration::from_secs(30);

/// Replaces `JoinWith`. Returns whether the process is active, and the task that sends the terms later.
///
/// `process` gets the number of the command before the reply, so that a dropped member can still leave.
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
        // A query comes first, because a command that the servers lack would still enter their log.
        let is_known = handle.query(&Suspensions {}, Consistency::Linearizable).await.is_ok();
        if is_known && handle.command(&command).await.is_ok() {
            return;
        }
    }
}
