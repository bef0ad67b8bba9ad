//! Predicts whether a command would grow the state (M16).
//!
//! The leader uses these predictions to decide which commands to log when it is near a quota, or when its
//! disk is full or backlogged. They never affect how an entry is applied.

use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::envelope::{OpenResource, Operation};
use atomix_protocol::{ResourceId, Sequence, SessionId};
use atomix_session::Growth;
use bytes::Bytes;

use super::Registry;
use crate::state::context::Caller;
use crate::state::memory;
use crate::state::size::{Measure, SizeChange};
use crate::wire::fencing as wire;
use crate::wire::request::Request;
use crate::wire::transaction::Commit;

/// A command that no resource type classifies counts as freeing space if it is at most this many bytes long.
/// A longer one counts as adding data.
const RELEASE_BYTES: usize = 1 << 10;

/// How much data the effects of a transaction add and remove.
#[derive(Default)]
struct Balance {
    /// The bytes that the effects add, beyond what they overwrite.
    added: usize,
    /// The total size of the tasks that the transaction completes. This space is certain to be freed, because
    /// the transaction fails if it can't complete them.
    completed: usize,
    /// The number of bytes that the other effects remove from each resource. This isn't certain, because an
    /// earlier command may remove the same data first.
    removed: BTreeMap<ResourceId, usize>,
    /// The keys whose existing data was already counted, so that nothing is counted twice. An empty key
    /// stands for the whole resource.
    counted: BTreeSet<(ResourceId, Bytes)>,
}

impl Balance {
    fn count(&mut self, resource: ResourceId, change: SizeChange, is_completion: bool) {
        let is_cleared = self.counted.contains(&(resource, Bytes::new()));
        let is_first = change.before > 0 && !is_cleared && self.counted.insert((resource, change.key));
        let before = if is_first { change.before } else { 0 };
        self.added += change.after.saturating_sub(before);
        let removed =
            if is_completion { &mut self.completed } else { self.removed.entry(resource).or_default() };
        *removed += before.saturating_sub(change.after);
    }
}

impl Registry {
    pub(crate) fn growth_by(&self, measure: Measure, session: SessionId, command: &Bytes) -> Growth {
        let known = match Request::decode(command) {
            Request::Operation { operation, body, .. } => {
                self.growth_by_operation(measure, session, operation, body)
            }
            Request::Open { open, is_marked } => self.growth_by_opening(&open, is_marked),
            Request::Commit(open) => {
                Some(self.growth_by_transaction(measure, session, &open.configuration, 0))
            }
            Request::Keyed(open) => Some(self.growth_by_keyed(measure, session, &open.configuration)),
            Request::Delegation(command) => Some(self.growth_by_delegation(measure, &command)),
            Request::Delete(_)
            | Request::Resume(_)
            | Request::AnnounceFencing(_)
            | Request::AnnounceRemovals(_)
            | Request::Order(_)
            | Request::Query(_)
            | Request::Malformed => None,
        };
        // The commands that aren't classified above are mainly deletions, other operator commands, and
        // releases that are sent to a deleted resource.
        known.unwrap_or(if command.len() <= RELEASE_BYTES { Growth::Frees } else { Growth::Stores })
    }

    /// Predicts the growth from an open request. Returns `None` if this binary doesn't have the resource
    /// type.
    fn growth_by_opening(&self, open: &OpenResource, is_marked: bool) -> Option<Growth> {
        let kind = self.kinds.get(open.kind.as_str())?;
        let goes_unused = kind.is_removed_unused || (kind.is_removed_unwritten && is_marked);
        let exists = self.state.paths.contains_key(open.path.as_str());
        Some(if goes_unused || exists { Growth::Reads } else { Growth::Stores })
    }

    /// Predicts the growth from an operation (D10). Returns `None` if the operation's resource doesn't exist.
    pub(crate) fn growth_by_operation(
        &self,
        measure: Measure,
        session: SessionId,
        operation: Operation,
        body: Bytes,
    ) -> Option<Growth> {
        let (resource, growth, change) = self.predict(measure, session, operation, body)?;
        Some(match growth {
            Growth::Stores if change.after <= change.before => Growth::Replaces,
            Growth::Stores if self.state.resources.get(&resource)?.size.is_expiring => Growth::Expiring,
            growth => growth,
        })
    }

    /// Returns the resource that an operation applies to, the operation's growth category, and the predicted
    /// change in size.
    fn predict(
        &self,
        measure: Measure,
        session: SessionId,
        operation: Operation,
        body: Bytes,
    ) -> Option<(ResourceId, Growth, SizeChange)> {
        let resource = self.state.instance_of(session, operation.instance)?;
        let slot = self.state.resources.get(&resource)?;
        let (number, body) = wire::innermost(operation.number, body);
        let declared = (self.kinds.get(slot.kind)?.growth)(number, &body);
        let caller = Caller { session, instance: operation.instance, sequence: Sequence::ZERO };
        let known = slot.machine.size_change(measure, caller, number, &body);
        let adds_memory = measure == Measure::Memory && known.as_ref().is_some_and(|it| it.after > it.before);
        let growth = if adds_memory { Growth::Stores } else { declared };
        let is_unknown = known.is_none();
        let mut change = known.unwrap_or_default();
        if growth == Growth::Stores && is_unknown {
            change.after = match measure {
                Measure::Bytes => body.len().max(1),
                Measure::Memory => body.len() + memory::REQUEST,
            };
        } else if growth == Growth::Stores && self.state.unwritten.contains(resource) {
            // After its first write, the resource is no longer removed automatically, so that write must
            // count as growth.
            change.after += 1;
        }
        Some((resource, growth, change))
    }

    /// Predicts the net effect of an encoded [`Commit`] on the size of the state. `record` is the size of
    /// the transaction's idempotency record, or zero if it adds none.
    pub(crate) fn growth_by_transaction(
        &self,
        measure: Measure,
        session: SessionId,
        encoded: &[u8],
        record: usize,
    ) -> Growth {
        let Some(mut commit) = Commit::decode(encoded) else { return Growth::Stores };
        let actors = self.redirect_completions(session, &mut commit);
        let rank = |growth: &Growth| match growth {
            Growth::Frees => 0,
            Growth::Reads => 1,
            Growth::Passing => 2,
            _ => 3,
        };
        let (mut greatest, mut is_expiring) = (None, true);
        let mut balance = Balance { added: record, ..Balance::default() };
        for (position, effect) in commit.effects.iter().enumerate() {
            let session = actors.of(position);
            let predicted = self.predict(measure, session, effect.call.operation, effect.call.body.clone());
            let Some((resource, growth, change)) = predicted else { return Growth::Stores };
            greatest = greatest.into_iter().chain([growth]).max_by_key(rank);
            is_expiring &= self.state.resources.get(&resource).is_some_and(|slot| slot.size.is_expiring);
            balance.count(resource, change, self.completion_by(session, effect).is_some());
        }
        if greatest != Some(Growth::Stores) {
            return greatest.unwrap_or(Growth::Reads);
        }
        // Cap each removal at the resource's size, because clearing a resource overlaps with removing single
        // keys.
        let size =
            |resource| self.state.resources.get(resource).map_or(0, |slot| slot.size.of(measure) as usize);
        let removed: usize = balance.removed.iter().map(|(resource, bytes)| size(resource).min(*bytes)).sum();
        if balance.added < balance.completed && encoded.len() <= RELEASE_BYTES {
            Growth::Frees
        } else if balance.added <= balance.completed {
            Growth::Replaces
        } else if balance.added <= balance.completed + removed {
            Growth::Exchanges
        } else if is_expiring {
            Growth::Expiring
        } else {
            Growth::Stores
        }
    }
}
