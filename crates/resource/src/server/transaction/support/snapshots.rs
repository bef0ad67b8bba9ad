//! Read snapshots, from which a transaction can keep reading one consistent state while other clients write.
//!
//! A snapshot shares its memory with the current state, so it only costs as much as the data that later
//! commands replace.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix_protocol::{ClusterTime, InstanceId, ResourceId, SessionId};
use atomix_session::QueryContext as EntryQueryContext;

use crate::server::registry::Registry;
use crate::server::registry::state::Slot;
use crate::server::transaction::Budget;
use crate::state::context::QueryContext;
use crate::state::garbage::Garbage;
use crate::wire::transaction::support::Id;
use crate::wire::transaction::{Decision, EncodedOperation, Failure, Reading};

const MAX_AGE: Duration = Duration::from_secs(30);
const MAX_SNAPSHOTS: usize = 64;
/// The maximum number of snapshots per session, so that one client can't use all of them.
const MAX_PER_SESSION: usize = 16;
/// The memory that all snapshots together may retain. If the state is larger, its size is the limit instead.
const MAX_BYTES: u64 = 64 << 20;
/// The approximate size of the tree nodes that have to be copied for one change while a snapshot shares them,
/// in bytes.
const COPIED_PER_CHANGE: u64 = 8 << 10;

/// A server's read snapshots.
#[derive(Default)]
pub(super) struct Snapshots {
    /// The active snapshots, oldest first.
    all: Vec<Snapshot>,
    /// Snapshots that are no longer in use, but may be expensive to drop. They are passed to another thread
    /// the next time the state changes.
    ended: Vec<Snapshot>,
    /// An estimate of the total number of bytes that were overwritten or removed while snapshots existed.
    replaced: u64,
    /// The size of the state just before the most recent change.
    state_bytes: u64,
}

/// A copy of the resources that a session had open. It includes only built-in types that support
/// transactions.
struct Snapshot {
    session: SessionId,
    id: Id,
    time: ClusterTime,
    resources: BTreeMap<InstanceId, (ResourceId, Slot)>,
    /// The instances that the transaction has read.
    used: BTreeSet<InstanceId>,
    bytes: u64,
    /// The value of [`Snapshots::replaced`] when this snapshot was taken.
    replaced_before: u64,
}

impl Snapshots {
    /// Takes a snapshot of a session's resources. Returns `false` if there are too many snapshots already.
    pub(super) fn take(
        &mut self,
        registry: &Registry,
        cx: &EntryQueryContext<'_>,
        id: Id,
        reading: &Reading,
    ) -> bool {
        self.end_if(|snapshot| cx.time.since(snapshot.time) >= MAX_AGE);
        let of_session = self.all.iter().filter(|snapshot| snapshot.session == cx.session).count();
        if self.all.len() >= MAX_SNAPSHOTS || of_session >= MAX_PER_SESSION {
            return false;
        }
        let opened = registry.state.opened.range((cx.session, ResourceId(0), InstanceId(0))..);
        let opened = opened.take_while(|(session, ..)| *session == cx.session);
        let resources = BTreeMap::from_iter(opened.filter_map(|(_, resource, instance)| {
            let slot = registry.state.resources.get(resource)?;
            registry.kinds.get(slot.kind)?.is_for_snapshots().then(|| (*instance, (*resource, slot.clone())))
        }));
        self.all.push(Snapshot {
            session: cx.session,
            id,
            time: cx.time,
            bytes: resources.values().map(|(_, slot)| slot.size.bytes).sum(),
            resources,
            used: reading.queries().map(|query| query.operation.instance).collect(),
            replaced_before: self.replaced,
        });
        true
    }

    /// Runs reads against a snapshot. Returns `None` if the snapshot is gone or can't serve one of the reads
    /// (M17).
    pub(super) fn read(
        &mut self,
        registry: &Registry,
        cx: &EntryQueryContext<'_>,
        id: Id,
        reads: &[EncodedOperation],
        must_be_current: bool,
    ) -> Option<Decision> {
        let snapshot =
            self.all.iter_mut().find(|snapshot| (snapshot.session, snapshot.id) == (cx.session, id))?;
        let mut results = Budget::of_results();
        let mut replies = Vec::new();
        for (position, EncodedOperation { operation, body }) in reads.iter().enumerate() {
            let (resource, slot) = snapshot.resources.get(&operation.instance)?;
            // Don't serve a resource that was deleted since, because permissions for it can no longer be
            // checked.
            registry.state.resources.get(resource)?;
            let is_allowed = registry.kinds.get(slot.kind)?.is_for_transactions(operation.number);
            if !is_allowed || operation.number > cx.level(slot.kind) {
                return None;
            }
            snapshot.used.insert(operation.instance);
            let then = QueryContext {
                index: id.index,
                time: snapshot.time,
                session: cx.session,
                instance: operation.instance,
                // A snapshot holds only built-in types, which have no revisions.
                revision: 1,
            };
            match results.spend(slot.machine.query(&then, operation.number, body).into_bytes()) {
                Ok(reply) => replies.push(Some(reply)),
                Err(cause) => return Some(Err(Failure { position, cause })),
            }
        }
        (!must_be_current || snapshot.is_current(registry)).then_some(Ok(replies))
    }

    pub(super) fn end(&mut self, session: SessionId, id: Id) {
        self.end_if(|snapshot| (snapshot.session, snapshot.id) == (session, id));
    }

    fn end_if(&mut self, is_meant: impl Fn(&Snapshot) -> bool) {
        self.ended.extend(self.all.extract_if(.., |snapshot| is_meant(snapshot)));
        // If nothing changed since a snapshot was taken, it still shares all its resources and is cheap to
        // drop now.
        self.ended.retain(|snapshot| snapshot.replaced_before < self.replaced);
    }

    /// Accounts for a change, and drops the snapshots that exceed a limit. When memory is short, the newest
    /// snapshots are dropped first, so that the oldest transaction can finish.
    pub(super) fn follow_change(
        &mut self,
        now: ClusterTime,
        state_bytes: u64,
        command_bytes: u64,
        garbage: &mut Garbage,
    ) {
        let freed = std::mem::replace(&mut self.state_bytes, state_bytes).saturating_sub(state_bytes);
        if self.all.is_empty() && self.ended.is_empty() {
            return;
        }
        self.replaced += COPIED_PER_CHANGE + command_bytes + freed;
        self.end_if(|snapshot| now.since(snapshot.time) >= MAX_AGE);
        while self.all.len() > 1 && self.kept_bytes() > MAX_BYTES.max(state_bytes) {
            self.ended.extend(self.all.pop());
        }
        for snapshot in self.ended.drain(..) {
            garbage.add(snapshot.bytes.min(self.replaced - snapshot.replaced_before), snapshot);
        }
    }

    /// Estimates the memory that is retained only by snapshots.
    fn kept_bytes(&self) -> u64 {
        let replaced = self.all.first().map_or(0, |oldest| self.replaced - oldest.replaced_before);
        replaced.min(self.all.iter().map(|snapshot| snapshot.bytes).sum())
    }
}

impl Snapshot {
    /// Returns whether every resource that the transaction has read is unchanged since the snapshot was
    /// taken.
    fn is_current(&self, registry: &Registry) -> bool {
        self.used.iter().all(|instance| {
            self.resources.get(instance).is_some_and(|(resource, then)| {
                registry.state.resources.get(resource).is_some_and(|now| now.machine.is_same(&then.machine))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::Index;

    use super::*;

    #[test]
    fn m17_the_youngest_snapshots_end_when_changes_make_them_keep_too_much() {
        let snapshot = |number| Snapshot {
            session: SessionId(1),
            id: Id { index: Index(1), number },
            time: ClusterTime(0),
            resources: BTreeMap::new(),
            used: BTreeSet::new(),
            bytes: MAX_BYTES / 2,
            replaced_before: 0,
        };
        let mut snapshots = Snapshots { all: Vec::from_iter((1..=4).map(snapshot)), ..Snapshots::default() };
        let mut left_after = |command_bytes| {
            snapshots.follow_change(ClusterTime(0), MAX_BYTES / 2, command_bytes, &mut Garbage::default());
            Vec::from_iter(snapshots.all.iter().map(|snapshot| snapshot.id.number))
        };
        assert_eq!(left_after(MAX_BYTES / 2), [1, 2, 3, 4]);
        assert_eq!(left_after(MAX_BYTES), [1, 2]);
    }
}
