//! Savepoints, which let a failed transaction undo its changes to a resource (M7).

use std::sync::Arc;

use atomix_protocol::ResourceId;
use atomix_session::Context as EntryContext;

use super::journal::Journal;
use super::machine::KnownOperations;
use super::state::{Slot, State};
use super::stopped::NOT_REPEATABLE;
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
        let is_restored = match self.resources.get(&resource) {
            Some(slot) if self.journals.is_unchanged(resource, &slot.machine, &journal) => true,
            Some(_) => self.restore(resource, journal),
            // A command in the transaction finished deleting the resource, so add it back.
            None => {
                let replayed = journal.replay(resource);
                let is_restored = replayed.is_ok();
                let (Ok(machine) | Err(machine)) = replayed;
                self.deleted_kinds.remove(&resource);
                self.add_resource(resource, Slot { path, kind, known, machine, size });
                is_restored
            }
        };
        if !is_restored && !self.stopped.contains_key(&resource) {
            let index = entry.index();
            let reason = format!(
                "the resource has stopped: entry {index} was refused, and can't be undone. {NOT_REPEATABLE}"
            );
            self.stop(entry, resource, Some(index), false, reason);
        }
        if was_unwritten {
            self.unwritten.restore(resource);
        }
    }
}
