//! Returns a resource to the state that it had earlier in the same log entry.

use atomix_protocol::ResourceId;

use super::state::{Slot, State};

/// A resource before the first change that may be undone.
pub(crate) struct Mark {
    resource: ResourceId,
    slot: Slot,
    was_unwritten: bool,
}

impl State {
    /// Returns a mark for [`State::return_to`]. `None` if there is no such resource.
    pub(crate) fn mark(&mut self, resource: ResourceId) -> Option<Mark> {
        let slot = self.resources.get(&resource)?.clone();
        Some(Mark { resource, slot, was_unwritten: self.unwritten.contains(resource) })
    }

    /// Undoes the changes of a resource since a mark. A resource that has stopped meanwhile stays stopped.
    pub(crate) fn return_to(&mut self, Mark { resource, slot: before, was_unwritten }: Mark) {
        match self.resources.get_mut(&resource) {
            Some(slot) => {
                slot.machine = before.machine;
                self.totals.update(resource, slot);
            }
            // A command has finished the deletion of the resource.
            None => {
                self.deleted_kinds.remove(&resource);
                self.add_resource(resource, before);
            }
        }
        if was_unwritten {
            self.unwritten.restore(resource);
        }
    }
}
