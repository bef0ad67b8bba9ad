//! Rolls a resource back after a failed transaction (M7), a refused command or a panic (M9).

use std::sync::Arc;

use atomix_protocol::ResourceId;
use atomix_session::Context as EntryContext;

use super::journal::Journal;
use super::machine::KnownOperations;
use super::state::{Slot, State};
use super::stopped::NOT_REPEATABLE;
use crate::state::resource::is_user_defined;
use crate::state::size::StateSize;

/// A resource as it was before the first change that may have to be undone.
///
/// If the resource has a journal, the savepoint is a position in that journal and needs no clone (M9).
/// Otherwise, the savepoint shares the resource's state, and the next change clones it.
pub(crate) struct Savepoint {
    resource: ResourceId,
    path: Arc<str>,
    kind: &'static str,
    known: KnownOperations,
    size: StateSize,
    journal: Journal,
    was_unwritten: bool,
}

impl State {
    /// Returns a savepoint for [`State::return_to`], or `None` if the resource doesn't exist.
    pub(crate) fn savepoint(&self, resource: ResourceId) -> Option<Savepoint> {
        let Slot { path, kind, known, machine, size } = self.resources.get(&resource)?;
        let journal = self.journals.present(resource, machine);
        let was_unwritten = self.unwritten.contains(resource);
        Some(Savepoint {
            resource,
            path: path.clone(),
            kind,
            known: *known,
            size: *size,
            journal,
            was_unwritten,
        })
    }

    /// Undoes all changes to a resource since a savepoint.
    ///
    /// A resource that was stopped in the meantime remains stopped. A resource whose journal fails to replay
    /// is stopped too (M9).
    pub(crate) fn return_to(&mut self, entry: &EntryContext<'_>, savepoint: Savepoint) {
        let Savepoint { resource, path, kind, known, size, journal, was_unwritten } = savepoint;
        match self.resources.get(&resource) {
            Some(slot) if self.journals.is_unchanged(resource, &slot.machine, &journal) => {}
            Some(_) => _ = self.roll_back(entry, resource, journal),
            // A command in the transaction finished deleting the resource, so add it back.
            None => {
                let replayed = journal.replay(resource);
                let is_restored = replayed.is_ok();
                let (Ok(machine) | Err(machine)) = replayed;
                self.deleted_kinds.remove(&resource);
                self.add_resource(resource, Slot { path, kind, known, machine, size });
                if !is_restored {
                    self.stop_after_failed_replay(entry, resource);
                }
            }
        }
        if was_unwritten {
            self.unwritten.restore(resource);
        }
    }

    /// Resets a resource to the state that `journal` describes, and prepares it for further calls. If the
    /// replay fails, stops the resource and returns the reason as an error.
    pub(super) fn roll_back(
        &mut self,
        entry: &EntryContext<'_>,
        resource: ResourceId,
        journal: Journal,
    ) -> Result<(), String> {
        let clone_time = journal.clone_time;
        if !self.restore(resource, journal) {
            return Err(self.stop_after_failed_replay(entry, resource));
        }
        let custom = self.resources.get(&resource).filter(|slot| is_user_defined(slot.kind));
        if let Some(bytes) = custom.map(|slot| self.estimated_bytes(resource, slot)) {
            let machine = &mut self.resources[&resource].machine;
            self.journals.restart(resource, machine, bytes, entry.time(), clone_time);
        }
        Ok(())
    }

    /// Resets a resource to the state that `journal` describes.
    ///
    /// Returns `false` if the replay fails. The resource then keeps its current state, because a partial
    /// replay would lose commands that clients already saw succeed.
    pub(super) fn restore(&mut self, resource: ResourceId, journal: Journal) -> bool {
        self.journals.forget(resource);
        let Ok(machine) = journal.replay(resource) else { return false };
        if let Some(slot) = self.resources.get_mut(&resource) {
            // Free the discarded state here, instead of leaving it to the thread that frees garbage. That
            // thread can be busy for seconds, during which a rush of refusals would pile up one copy each.
            slot.machine = machine;
            self.totals.update(resource, slot);
        }
        true
    }

    /// Stops a resource that couldn't be rolled back, unless it is already stopped. Returns the reason.
    fn stop_after_failed_replay(&mut self, entry: &EntryContext<'_>, resource: ResourceId) -> String {
        let index = entry.index();
        let reason = format!(
            "the resource has stopped: entry {index} was refused, and can't be undone. {NOT_REPEATABLE}"
        );
        if !self.stopped.contains_key(&resource) {
            self.stop(entry, resource, Some(index), false, reason.clone());
        }
        reason
    }

    /// Estimates the encoded size of a custom resource's state, which may have grown since it was measured.
    pub(super) fn estimated_bytes(&self, resource: ResourceId, slot: &Slot) -> u64 {
        slot.size.bytes.max(self.digester.size(resource)) + self.totals.unmeasured(resource)
    }
}
