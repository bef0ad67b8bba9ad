//! Describes what a snapshot does not contain, for the audit of states in `atomix-testkit`.

use std::any::Any;

use atomix_protocol::ResourceId;

use super::Registry;
use crate::state::resource::Resource;

impl Registry {
    /// Returns path and state of each resource of one kind.
    #[doc(hidden)]
    pub fn states_of<R: Resource>(&self) -> impl Iterator<Item = (&str, &R)> {
        self.state.resources.values().filter_map(|slot| {
            let any: &dyn Any = &*slot.machine;
            Some((&*slot.path, any.downcast_ref()?))
        })
    }

    /// Describes the indexes and counters that a server derives when it reads a snapshot.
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

    /// Returns path, entries and bytes of each resource from an id on. A kind that does not count its bytes
    /// has none: its numbers grow longer with each use.
    #[doc(hidden)]
    pub fn sizes_from(&self, first: ResourceId) -> impl Iterator<Item = (ResourceId, &str, [u64; 2])> {
        self.state.resources.range(first..).map(|(id, slot)| {
            let counted = slot.machine.counted_size().map(|size| [size.entries, size.bytes]);
            (*id, &*slot.path, counted.unwrap_or_else(|| [slot.machine.count_entries(), 0]))
        })
    }

    /// Names what a registry still keeps that only open sessions or timers need.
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
