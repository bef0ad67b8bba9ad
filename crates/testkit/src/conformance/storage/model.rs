//! A simple in-memory model of a storage backend, which tells the tests what a backend should contain.

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Entry, EntryId, Index, WriteBatch};
use atomix_storage::Recovered;

/// The expected contents of a storage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Model {
    /// Everything except the log entries.
    pub(super) recovered: Recovered,
    /// The ID of the entry just before the first one in `entries`.
    base: EntryId,
    entries: Vec<Entry>,
}

impl Model {
    pub(super) fn last(&self) -> EntryId {
        self.entries.last().map_or(self.base, |entry| entry.id)
    }

    /// Returns the ID of the last entry that the newest snapshot covers.
    pub(super) fn start(&self) -> EntryId {
        self.recovered.snapshot.as_ref().map_or(EntryId::ZERO, |meta| meta.last)
    }

    pub(super) fn id_at(&self, index: Index) -> Option<EntryId> {
        if index == self.base.index {
            return Some(self.base);
        }
        self.entries.iter().find(|entry| entry.id.index == index).map(|entry| entry.id)
    }

    pub(super) fn entries(&self, from: Index, through: Index) -> Vec<Entry> {
        let wanted = |entry: &&Entry| entry.id.index >= from && entry.id.index <= through;
        self.entries.iter().filter(wanted).cloned().collect()
    }

    /// Returns every state that a crash while writing `batch` may leave behind.
    ///
    /// Any prefix of a batch may become durable, so these are the current state and the state after each
    /// field and each entry. The last one contains the whole batch.
    pub(super) fn prefixes(&self, batch: &WriteBatch) -> Vec<Model> {
        let mut model = self.clone();
        let mut states = vec![self.clone()];
        model.recovered.identity = batch.identity.or(model.recovered.identity);
        states.push(model.clone());
        model.recovered.configuration = batch.configuration.clone().or(model.recovered.configuration);
        states.push(model.clone());
        model.recovered.abstention = batch.abstention.unwrap_or(model.recovered.abstention);
        states.push(model.clone());
        model.recovered.hard_state = batch.hard_state.unwrap_or(model.recovered.hard_state);
        states.push(model.clone());
        if let Some(id) = batch.truncate_after {
            model.truncate_after(id);
            states.push(model.clone());
        }
        for entry in &batch.entries {
            model.entries.push(entry.clone());
            states.push(model.clone());
        }
        states.dedup();
        states
    }

    pub(super) fn write(&mut self, batch: &WriteBatch) {
        *self = self.prefixes(batch).pop().expect("the last is there");
    }

    pub(super) fn publish(&mut self, meta: &SnapshotMeta) {
        self.recovered.snapshot = Some(meta.clone());
    }

    /// Simulates a restart, and returns the entries that recovery should produce. If the log doesn't contain
    /// the snapshot's last entry, recovery discards the log.
    pub(super) fn recover(&mut self) -> Vec<Entry> {
        let start = self.start();
        if self.id_at(start.index) != Some(start) {
            self.truncate_after(start);
        }
        self.entries(start.index.next(), Index(u64::MAX))
    }

    fn truncate_after(&mut self, id: EntryId) {
        if self.id_at(id.index) == Some(id) {
            self.entries.retain(|entry| entry.id.index <= id.index);
        } else {
            (self.base, self.entries) = (id, Vec::new());
        }
    }
}
