//! Snapshots from which a transaction reads on, while others write.
//!
//! A snapshot shares its memory with the current state. It costs only what later commands replace.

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
/// Maximum number of snapshots of one session, so that one client does not use them all.
const MAX_PER_SESSION: usize = 16;
/// Memory that all snapshots may keep, unless the state is larger.
const MAX_BYTES: u64 = 64 << 20;
/// About the bytes of the tree nodes that one change copies.
const COPIED_PER_CHANGE: u64 = 8 << 10;

/// The snapshots, oldest first.
#[derive(Default)]
pub(super) struct Snapshots {
    all: Vec<Snapshot>,
    /// Snapshots that have ended during a query. The next change passes them to another thread.
    ended: Vec<Snapshot>,
    /// Estimate of the bytes that changes have replaced while there were snapshots.
    replaced: u64,
    /// Size of the state before the last such change.
    state_bytes: u64,
}

/// The resources of Atomix's own kinds that a session had open.
struct Snapshot {
    session: SessionId,
    id: Id,
    time: ClusterTime,
    resources: BTreeMap<InstanceId, (ResourceId, Slot)>,
    /// The instances that the transaction has read.
    used: BTreeSet<InstanceId>,
    bytes: u64,
    /// [`Snapshots::replaced`] at its beginning.
    replaced_before: u64,
}

impl Snapshots {
    /// Keeps the current state of a session's resources. Returns `false` if there is no room.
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

    /// Returns `None` if the snapshot is lost, or can't answer one of the reads (M17).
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
            // The rights at a deleted resource can't be checked.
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
        // Without a change, each snapshot shares all its resources, and is cheap to drop.
        self.ended.retain(|snapshot| snapshot.replaced_before < self.replaced);
    }

    /// Counts a change, and drops the snapshots that exceed a limit. The youngest go first for lack of memory,
    /// so that the oldest transaction ends.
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

    /// Returns an estimate of the memory that only snapshots keep.
    fn kept_bytes(&self) -> u64 {
        let replaced = self.all.first().map_or(0, |oldest| self.replaced - oldest.replaced_before);
        replaced.min(self.all.iter().map(|snapshot| snapshot.bytes).sum())
    }
}

impl Snapshot {
    /// Returns whether no resource has changed that the transaction has read.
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
