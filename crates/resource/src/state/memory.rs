//! Estimates of the memory of a state, for the quota `max-state-memory`.
//!
//! An estimate follows from the content of a state, and not from its history or from the allocator. So all
//! servers have the same one, also after a restart. It assumes the least favourable usual case: half-full nodes,
//! as ascending keys leave them. `cargo xtask bench quota` compares the estimates with real servers.

/// Items in a node of an [`OrdMap`](imbl::OrdMap) or an [`OrdSet`](imbl::OrdSet).
const NODE_ITEMS: usize = 16;

/// Memory of an allocation beside its content: the allocator's header and rounding.
pub const ALLOCATION: usize = 32;
/// The same for [`Bytes`](bytes::Bytes), whose first clone allocates a counter.
pub const SHARED_BYTES: usize = 2 * ALLOCATION;
/// Memory of one holder, waiter or watcher.
pub const REQUEST: usize = 256;

/// Returns the memory that one more item takes in an ordered map or set, without its own allocations.
#[must_use]
pub const fn item<T>() -> usize {
    // Branches repeat some keys.
    size_of::<T>() * 9 / 4 + 8
}

/// Returns the memory of the first node of an ordered map or set, which has room for further items.
#[must_use]
pub const fn node<T>() -> usize {
    NODE_ITEMS * size_of::<T>() + 2 * ALLOCATION
}

/// Returns the memory of an ordered map or set with this many items, without their own allocations.
#[must_use]
pub const fn tree<T>(items: usize) -> usize {
    if items == 0 { 0 } else { node::<T>() + items * item::<T>() }
}

/// Returns the memory of [`Deadlines`](crate::parts::Deadlines) with this many keys, without their own
/// allocations.
#[must_use]
pub const fn deadlines<K>(keys: usize) -> usize {
    2 * tree::<(K, u64)>(keys)
}
