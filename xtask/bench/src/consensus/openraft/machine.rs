//! The state machine of an openraft member. Its state, and so its snapshot, is the number of writes.

use std::io::Result;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::{Stream, StreamExt};
use openraft::EntryPayload;
use openraft::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::Mutex;

use super::types::Types;
use crate::consensus::load::AppliedCounter;

pub(super) type Snapshot = SnapshotOf<Types, u64>;
type Meta = SnapshotMetaOf<Types>;
type Membership = StoredMembershipOf<Types>;

/// The state machine. A clone of it builds a snapshot.
#[derive(Clone)]
pub(crate) struct Machine {
    meta: Meta,
    writes: u64,
    /// Copy of `writes` for the final check, updated once per batch.
    applied: AppliedCounter,
    newest: Arc<Mutex<Option<Snapshot>>>,
}

impl Machine {
    pub(super) fn new(applied: AppliedCounter) -> Self {
        let meta = Meta { last_log_id: None, last_membership: Membership::default() };
        Machine { meta, writes: 0, applied, newest: Arc::default() }
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = u64;

    async fn build_snapshot(&mut self) -> Result<Snapshot> {
        let snapshot = Snapshot { meta: self.meta.clone(), snapshot: self.writes };
        let mut newest = self.newest.lock();
        if newest.as_ref().is_none_or(|newest| newest.meta.last_log_id < self.meta.last_log_id) {
            *newest = Some(snapshot.clone());
        }
        Ok(snapshot)
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = u64;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogIdOf<Types>>, Membership)> {
        Ok((self.meta.last_log_id, self.meta.last_membership.clone()))
    }

    async fn apply<S>(&mut self, mut committed: S) -> Result<()>
    where
        S: Stream<Item = Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some(next) = committed.next().await {
            let (entry, client) = next?;
            self.meta.last_log_id = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Normal(_) => self.writes += 1,
                EntryPayload::Membership(members) => {
                    self.meta.last_membership = Membership::new(self.meta.last_log_id, members);
                }
                EntryPayload::Blank => {}
            }
            if let Some(client) = client {
                client.send(());
            }
        }
        self.applied.store(self.writes, Relaxed);
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &Meta, writes: u64) -> Result<()> {
        (self.meta, self.writes) = (meta.clone(), writes);
        self.applied.store(writes, Relaxed);
        self.build_snapshot().await.map(drop)
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>> {
        Ok(self.newest.lock().clone())
    }
}
