//! Describes the registry's internal state, including what snapshots omit, for `atomix-testkit`'s state
//! audit.

use std::any::Any;

use atomix_protocol::ResourceId;

use super::Registry;
use crate::state::resource::Resource;

impl Registry {
    /// Returns the path and state of every resource of type `R`.
    #[doc(hidden)]
    pub fn states_of<R: Resource>(&self) -> impl Iterator<Item = (&str, &R)> {
        self.state.resources.values().filter_map(|slot| {
            let any: &dyn Any = &*slot.machine;
            Some((&*slot.path, any.downcast_ref()?))
        })
    }

    /// Returns a description of the indexes and counters that a server rebuilds when it loads a snapshot.
    #[doc(hidden)]
    #[must_use]
    pub fn describe_indexes(&self) -> String {
        let state = &self.state;
        let sizes = state.resources.values().map(|slot| (&slot.path, slot.machine.counted_size()));
        format!(
            "paths {:?}, alive {:?}, opened {:?}, shared {:?}, users {:?}, handles {:?}, below {:?}, \
             permissions {:?}, timers {:?}, sizes {:?}",
            state.paths,
            state.alive,
            state.opened,
            state.shared,
            state.users,
            state.handles,
            state.below,
            state.permissions,
            state.timers,
            Vec::from_iter(sizes),
        )
    }

    /// Returns the ID, path, entry count and byte count of every resource whose ID is `first` or higher.
    ///
    /// The byte count is zero for resource types that don't track their own size, because the encoded numbers
    /// in their state grow longer with use.
    #[doc(hidden)]
    pub fn sizes_from(&self, first: ResourceId) -> impl Iterator<Item = (ResourceId, &str, [u64; 2])> {
        self.state.resources.range(first..).map(|(id, slot)| {
            let counted = slot.machine.counted_size().map(|size| [size.entries, size.bytes]);
            (*id, &*slot.path, counted.unwrap_or_else(|| [slot.machine.count_entries(), 0]))
        })
    }

    /// Lists the temporary records that the registry still has. None should remain once all sessions have
    /// ended and no timers are pending.
    #[doc(hidden)]
    #[must_use]
    pub fn describe_leftovers(&self) -> Vec<String> {
        let state = &self.state;
        let tables = [
            ("instances", state.instances.len()),
            ("openings", state.openings.len()),
            ("timers", state.timers.len()),
            ("sessions that are being cleaned up", state.ending.len()),
            ("delegated sessions", state.delegations.len()),
            ("deleted resources", state.deleted_kinds.len()),
        ];
        let used = tables.into_iter().filter(|(_, count)| *count > 0);
        used.map(|(name, count)| format!("{count} {name}")).collect()
    }
}
