//! Tracks the size of each resource and the total size. None of this is replicated.
//!
//! Built-in types *count* their size as they change. Other resources are *measured* after they change, by
//! encoding them on another thread, so that no request has to wait while a large state is encoded.

use std::io::{self, Write};
use std::mem;

use atomix_protocol::sizes::{ListSizes, ResourceSize, SizesPage};
use atomix_protocol::{ClusterTime, ResourceId, SessionId};
use atomix_session::{Growth, Measured, Measurement, QueuePage, Sizes};
use bytes::Bytes;
use imbl::OrdMap;

use super::Registry;
use super::machine::Machine;
use super::state::{Slot, State};
use super::stopped::guarded;
use crate::state::memory;
use crate::state::resource::kind_name;
use crate::state::size::{Measure, StateSize};
use crate::wire::path::counted_prefixes;

/// The bytes that a resource takes up in a snapshot, in addition to its path, type name and state.
const HEADER_BYTES: usize = 32;
/// The memory that a resource takes up in the registry's tables, in addition to its path.
const SLOT_MEMORY: usize = 512;
/// A page of results from a size query ends once it contains this many bytes of paths, type names and
/// numbers.
const PAGE_BYTES: u64 = 128 << 10;
/// If a state's recorded size is out of date but no larger than this, a size query measures the state again.
/// The response then reflects the latest change.
const SMALL: u64 = 64 << 10;
/// A page of results from a size query ends once the query has measured this many bytes of state.
const MEASURED_PER_PAGE: u64 = 512 << 10;
/// A state that is larger than this isn't measured again after every change. Normally, the commands that were
/// applied to it must first add up to its size divided by [`CHANGED_SHARE`].
const LARGE: u64 = 1 << 20;
const CHANGED_SHARE: u64 = 16;

/// The total size of all resources, and the resources whose sizes are out of date.
#[derive(Clone, Default)]
pub(crate) struct Totals {
    /// Invariant: the sum of [`Slot::bytes`].
    bytes: u64,
    /// Invariant: the sum of [`Slot::memory`].
    memory: u64,
    /// Invariant: the parts of `bytes` and `memory` that belong to resources whose state expires.
    expiring: (u64, u64),
    /// The changes that haven't been measured yet, and that aren't part of the running measurement.
    changed: Changes,
    /// The changes that are being measured right now.
    measuring: Changes,
}

#[derive(Clone, Default)]
struct Changes {
    /// The changed resources, each with the total length of the commands that were applied to it.
    resources: OrdMap<ResourceId, u64>,
    /// Invariant: the sum of the lengths in `resources`.
    bytes: u64,
}

impl Slot {
    /// Returns the approximate number of bytes that this resource adds to a snapshot.
    fn bytes(&self) -> u64 {
        self.header_bytes() + self.size.bytes
    }

    /// Estimates this resource's memory use, assuming that it shares no path prefix with another resource.
    fn memory(&self) -> u64 {
        let prefix = |prefix: &str| prefix.len() + memory::ALLOCATION + memory::item::<(&str, u64)>();
        let prefixes: usize = counted_prefixes(&self.path).map(prefix).sum();
        (SLOT_MEMORY + self.path.len() + prefixes) as u64 + self.size.memory
    }

    fn header_bytes(&self) -> u64 {
        (self.path.len() + self.kind.len() + HEADER_BYTES) as u64
    }
}

impl Totals {
    pub(crate) fn add(&mut self, resource: ResourceId, slot: &mut Slot) {
        self.bytes += slot.bytes();
        self.memory += slot.memory();
        if slot.size.is_expiring {
            self.add_expiring(slot);
        }
        self.update(resource, slot);
    }

    pub(crate) fn remove(&mut self, resource: ResourceId, slot: &Slot) {
        self.bytes -= slot.bytes();
        self.memory -= slot.memory();
        if slot.size.is_expiring {
            self.expiring = (self.expiring.0 - slot.bytes(), self.expiring.1 - slot.memory());
        }
        self.changed.bytes -= self.changed.resources.remove(&resource).unwrap_or(0);
    }

    /// Updates a resource's size after a call that may have changed it, or marks the resource for measuring.
    pub(crate) fn update(&mut self, resource: ResourceId, slot: &mut Slot) {
        match slot.machine.counted_size() {
            Some(size) => self.resize(slot, size),
            None if self.changed.resources.contains_key(&resource) => {}
            None => {
                self.changed.resources.insert(resource, 0);
            }
        }
    }

    /// Adds a command's length to the resource's total of unmeasured changes. Does nothing unless the
    /// resource is waiting to be measured.
    pub(crate) fn note_command(&mut self, resource: ResourceId, bytes: usize) {
        if let Some(of_resource) = self.changed.resources.get_mut(&resource) {
            *of_resource += bytes as u64;
            self.changed.bytes += bytes as u64;
        }
    }

    /// Returns the total length of the commands that a resource's recorded size doesn't reflect yet.
    pub(crate) fn unmeasured(&self, resource: ResourceId) -> u64 {
        [&self.changed, &self.measuring].iter().filter_map(|changes| changes.resources.get(&resource)).sum()
    }

    fn resize(&mut self, slot: &mut Slot, size: StateSize) {
        let before = mem::replace(&mut slot.size, size);
        self.bytes = self.bytes - before.bytes + size.bytes;
        self.memory = self.memory - before.memory + size.memory;
        if before.is_expiring {
            let (bytes, memory) = self.expiring;
            self.expiring = (bytes - before.bytes + size.bytes, memory - before.memory + size.memory);
        } else if size.is_expiring {
            self.add_expiring(slot);
        }
    }

    fn add_expiring(&mut self, slot: &Slot) {
        self.expiring = (self.expiring.0 + slot.bytes(), self.expiring.1 + slot.memory());
    }

    fn is_out_of_date(&self, resource: ResourceId) -> bool {
        self.changed.resources.contains_key(&resource) || self.measuring.resources.contains_key(&resource)
    }
}

impl State {
    /// Returns the next page of sizes for the resources at and below a path.
    pub(crate) fn list_sizes(&self, query: &ListSizes) -> SizesPage {
        let mut page = SizesPage::default();
        let mut page_bytes = 0;
        let mut measured_bytes = 0;
        for (resource, slot) in self.resources_under(&query.under, &query.after) {
            if page_bytes >= PAGE_BYTES || measured_bytes >= MEASURED_PER_PAGE {
                page.has_more = true;
                break;
            }
            let mut size = slot.size;
            if size.bytes <= SMALL && self.totals.is_out_of_date(resource) {
                size = measure(&*slot.machine, SMALL);
                measured_bytes += size.bytes;
            }
            page.resources.push(self.listed(resource, slot, size));
            page_bytes += slot.header_bytes();
        }
        page
    }

    fn listed(&self, resource: ResourceId, slot: &Slot, size: StateSize) -> ResourceSize {
        let mut listed = ResourceSize::default();
        listed.path = slot.path.to_string();
        listed.kind = kind_name(slot.kind).into();
        listed.entries = size.entries;
        listed.bytes = slot.header_bytes() + size.bytes;
        listed.is_stopped = self.stopped.contains_key(&resource);
        listed
    }
}

impl Registry {
    /// Returns all resources with their sizes, sorted by path.
    #[doc(hidden)]
    #[must_use]
    pub fn all_sizes(&self) -> Vec<ResourceSize> {
        let all = self.state.resources_under("/", "").map(|(resource, slot)| {
            let size = slot.machine.counted_size().unwrap_or_else(|| measure(&*slot.machine, u64::MAX));
            self.state.listed(resource, slot, size)
        });
        all.collect()
    }
}

/// Measures a state by encoding it. Stops once the output exceeds `max` bytes.
fn measure(machine: &dyn Machine, max: u64) -> StateSize {
    let mut counter = ByteCounter { bytes: 0, max };
    // Ignore encoding failures here. The next snapshot reports them.
    let _ = guarded(|| machine.write(&mut counter));
    StateSize::measured(guarded(|| machine.count_entries()).unwrap_or(0), counter.bytes)
}

struct ByteCounter {
    bytes: u64,
    max: u64,
}

impl Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes > self.max {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.bytes += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Sizes for Registry {
    fn state_bytes(&self) -> u64 {
        self.state.totals.bytes
    }

    fn unmeasured_bytes(&self) -> Option<u64> {
        let Totals { changed, measuring, .. } = &self.state.totals;
        let is_up_to_date = changed.resources.is_empty() && measuring.resources.is_empty();
        (!is_up_to_date).then_some(changed.bytes + measuring.bytes)
    }

    fn growth(&self, session: SessionId, command: &Bytes) -> Growth {
        self.growth_by(Measure::Bytes, session, command)
    }

    fn state_memory(&self, now: ClusterTime) -> u64 {
        self.state.totals.memory + self.state.idempotency.memory(now) + self.state.delegations.memory()
    }

    fn memory_growth(&self, session: SessionId, command: &Bytes) -> Growth {
        self.growth_by(Measure::Memory, session, command)
    }

    fn expiring(&self) -> (u64, u64) {
        self.state.totals.expiring
    }

    fn queues(&self, after: &str, now: ClusterTime) -> QueuePage {
        self.state.queues(after, now)
    }

    fn begin_measuring(&mut self, is_complete: bool) -> Measurement {
        let State { totals, resources, .. } = &mut self.state;
        totals.measuring = Changes::default();
        // The measurement shares each state with the registry, so changing a resource in the meantime forces
        // a copy. Include only the resources that are due to be measured.
        let mut copies = Vec::new();
        for (resource, bytes) in mem::take(&mut totals.changed).resources {
            let Some(slot) = resources.get(&resource) else { continue };
            let is_due = is_complete || slot.size.bytes <= LARGE || bytes >= slot.size.bytes / CHANGED_SHARE;
            let changes = if is_due { &mut totals.measuring } else { &mut totals.changed };
            changes.resources.insert(resource, bytes);
            changes.bytes += bytes;
            if is_due {
                copies.push((resource, slot.machine.clone()));
            }
        }
        Measurement::new(move || {
            let sizes = copies.into_iter().map(|(resource, machine)| {
                let StateSize { entries, bytes, .. } = measure(&*machine, u64::MAX);
                Measured::new(resource, entries, bytes)
            });
            sizes.collect()
        })
    }

    fn end_measuring(&mut self, measured: &[Measured]) {
        let State { totals, resources, digester, .. } = &mut self.state;
        let awaited = mem::take(&mut totals.measuring).resources;
        for size in measured.iter().filter(|size| awaited.contains_key(&size.resource)) {
            if let Some(slot) = resources.get_mut(&size.resource) {
                totals.resize(slot, StateSize::measured(size.entries, size.bytes));
                digester.on_measured(size.resource, size.bytes);
            }
        }
    }
}
