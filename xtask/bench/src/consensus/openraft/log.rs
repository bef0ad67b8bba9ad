//! The log of an openraft member, in memory. An append is durable at once.

use std::collections::VecDeque;
use std::io::Result;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use parking_lot::RwLock;

use super::types::Types;

#[derive(Clone, Default)]
pub(super) struct Log(Arc<RwLock<Stored>>);

#[derive(Default)]
struct Stored {
    entries: VecDeque<EntryOf<Types>>,
    purged: Option<LogIdOf<Types>>,
    vote: Option<VoteOf<Types>>,
}

impl Stored {
    /// Returns the number of entries before `index`.
    fn before(&self, index: u64) -> usize {
        let first = self.entries.front().map_or(0, |entry| entry.log_id.index());
        self.entries.len().min(index.saturating_sub(first) as usize)
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64>>(&mut self, range: R) -> Result<Vec<EntryOf<Types>>> {
        let stored = self.0.read();
        let start = match range.start_bound() {
            Bound::Included(index) => stored.before(*index),
            Bound::Excluded(index) => stored.before(index + 1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => stored.before(index + 1),
            Bound::Excluded(index) => stored.before(*index),
            Bound::Unbounded => stored.entries.len(),
        };
        Ok(stored.entries.range(start..end).cloned().collect())
    }

    async fn read_vote(&mut self) -> Result<Option<VoteOf<Types>>> {
        Ok(self.0.read().vote)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn get_log_state(&mut self) -> Result<LogState<Types>> {
        let stored = self.0.read();
        let last_log_id = stored.entries.back().map(|entry| entry.log_id).or(stored.purged);
        Ok(LogState { last_log_id, last_purged_log_id: stored.purged })
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> Result<()> {
        self.0.write().vote = Some(*vote);
        Ok(())
    }

    async fn append<I: IntoIterator<Item = EntryOf<Types>>>(
        &mut self,
        entries: I,
        flushed: IOFlushed<Types>,
    ) -> Result<()> {
        self.0.write().entries.extend(entries);
        flushed.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> Result<()> {
        let mut stored = self.0.write();
        let kept = last.map_or(0, |last| stored.before(last.index() + 1));
        stored.entries.truncate(kept);
        Ok(())
    }

    async fn purge(&mut self, through: LogIdOf<Types>) -> Result<()> {
        let mut stored = self.0.write();
        let dropped = stored.before(through.index() + 1);
        stored.entries.drain(..dropped);
        stored.purged = Some(through);
        Ok(())
    }
}
