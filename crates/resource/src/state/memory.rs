//! Estimates how much memory a resource's state uses, for the `max-state-memory` quota.
//!
//! An estimate depends only on the content of the state, not on its history or on the allocator. Every server
//! therefore computes the same estimate, even after a restart.
//!
//! The estimates assume the worst of the common cases, in which tree nodes are half full because the keys
//! were inserted in ascending order. `cargo xtask bench quota` compares the estimates with the memory use of
//! real servers.
//!
//! The manual's page on capacity has the figures for common items. The others are roughly as follows:
//!
//! | Item | Memory |
//! |---|---|
//! | A map value above 1 KiB | 300 more bytes |
//! | A task's key, group, delay and a few headers | Up to 1 KiB more |
//! | An idempotency record | 350 bytes, plus the response |
//! | A key or revision in the etcd gateway | 384 bytes, plus the key and the value |
//! | A held lock | 1.7 KiB |
//! | A lock or task that is held over HTTP | 800 more bytes, plus 2 KiB for a session's first one |
//! | A shard | 120 bytes |
//! | A group, or a set of shards | 5 KiB |
//! | A custom resource | Its encoded size, plus up to 256 bytes for each item in its outermost collections |

/// The number of items in one node of an [`OrdMap`](imbl::OrdMap) or an [`OrdSet`](imbl::OrdSet).
const NODE_ITEMS: usize = 16;

/// The overhead of one allocation in bytes, which covers the allocator's header and rounding.
pub const ALLOCATION: usize = 32;
/// The overhead of one [`Bytes`](bytes::Bytes) value in bytes. It includes a second allocation, for the
/// reference count that the first clone creates.
pub const SHARED_BYTES: usize = 2 * ALLOCATION;
/// The estimated memory of one holder, waiter or watcher, in bytes.
pub const REQUEST: usize = 256;

/// Estimates the memory that each additional item uses in an ordered map or set, excluding the item's own
/// allocations.
#[must_use]
pub const fn item<T>() -> usize {
    // Half-full leaves double the size of each item, and branch nodes store copies of some keys.
    size_of::<T>() * 9 / 4 + 8
}

/// Estimates the memory of the first node of an ordered map or set, including its unused capacity.
#[must_use]
pub const fn node<T>() -> usize {
    NODE_ITEMS * size_of::<T>() + 2 * ALLOCATION
}

/// Estimates the memory of an ordered map or set with `items` items, excluding the items' own allocations.
#[must_use]
pub const fn tree<T>(items: usize) -> usize {
    if items == 0 { 0 } else { node::<T>() + items * item::<T>() }
}

/// Estimates the memory of a [`Deadlines`](crate::parts::Deadlines) with `keys` keys, excluding the keys' own
/// allocations.
#[must_use]
pub const fn deadlines<K>(keys: usize) -> usize {
    2 * tree::<(K, u64)>(keys)
}
