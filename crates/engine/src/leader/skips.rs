//! Makes the [numbers](atomix_protocol::skip) of log entries skip ahead, so that a cluster doesn't repeat
//! another cluster's IDs and fencing tokens (L33).
//!
//! A new cluster skips to a number that comes from its leader's clock, and an import asks for a skip past the
//! exported cluster's numbers.

use atomix_protocol::client::ClientRequest;
use atomix_protocol::codec::Frame;
use atomix_protocol::feature::{Feature, is_feature, is_record};
use atomix_protocol::skip::{self, Skip};
use atomix_protocol::{EntryNumber, LinkId};
use atomix_raft::Refused;
use atomix_session::KindLevel;

use super::Leader;
use crate::admission::sessions::millis;
use crate::node::Node;
use crate::node::lending::HasState;
use crate::reports::audit;

/// Returns the number that a new cluster must skip past while it enables the levels in `raised`. Returns
/// `None` if the cluster isn't new, if one of its members can't skip, or if this server doesn't know the
/// date.
///
/// A cluster is new until it enables a resource type, because it can't issue IDs or tokens before then. If a
/// leader fails before that, its successor therefore logs the skip.
pub(super) fn first_number(node: &Node, state: HasState, raised: &[KindLevel]) -> Option<EntryNumber> {
    let is_new = node.table.get(state).levels().iter().all(|(name, _)| is_feature(name) || is_record(name));
    let can_skip = is_enabled(node, state, Feature::Skips)
        || raised.iter().any(|level| level.kind == Feature::Skips.name());
    let (number, read_at) = node.options.clock_number.filter(|_| is_new && can_skip)?;
    Some(number.plus(millis(node.now.since(read_at))).min(skip::HIGHEST))
}

fn is_enabled(node: &Node, state: HasState, feature: Feature) -> bool {
    node.table.get(state).levels().of(feature.name()) > 0
}

impl Leader {
    /// Handles an operator's request to give all later entries numbers above `past`.
    pub(crate) fn on_skip_request(
        &mut self,
        node: &mut Node,
        state: HasState,
        link: LinkId,
        past: EntryNumber,
    ) {
        let is_possible = is_enabled(node, state, skip::feature_for(past)) && past <= skip::FARTHEST;
        if is_possible && past > node.table.get(state).applied_number() {
            if self.skip_past(node, state, past).is_err() {
                // The redirect makes the client retry.
                return node.respond(link, node.not_leader());
            }
            audit::report(node, link, "skip", format!("past the number {past}"), "begun".into());
        }
        node.send(
            link,
            &Frame::Request(ClientRequest::Skip(if is_possible { past } else { EntryNumber::ZERO })),
        );
    }

    /// Proposes an entry after which all numbers are above `past`, unless they will be anyway.
    pub(super) fn skip_past(
        &mut self,
        node: &mut Node,
        state: HasState,
        past: EntryNumber,
    ) -> Result<(), Refused> {
        let after = node.raft.as_ref().ok_or(Refused::NotLeader { leader: None })?.last().index.next();
        if past > node.table.get(state).number_of(after) {
            let skip = Skip { after, ahead: past.0 - after.0 };
            self.housekeeping.last_skip = node.propose_level(skip.name(), 1)?;
        }
        Ok(())
    }

    /// Returns whether this leader has proposed a skip that isn't applied yet.
    pub(super) fn is_skipping(&self, node: &Node, state: HasState) -> bool {
        self.housekeeping.last_skip > node.table.get(state).applied().0
    }
}
