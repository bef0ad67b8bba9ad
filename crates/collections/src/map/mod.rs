//! A replicated key-value map.
//!
//! A [`DistributedMap`] stores data that several clients share, such as configuration or metadata. Keys and
//! values can be any serde type. Besides reading and writing entries, you can update them atomically, watch
//! them for changes and have them expire.
//!
//! # Guarantees
//!
//! - When a write returns successfully, it is on the disks of a majority of the voters, so it survives the
//!   loss of any minority.
//! - A successful write was applied exactly once, even if the client had to send it several times.
//! - One client's writes take effect in the order in which you called them.
//! - Reads are linearizable, unless you choose a weaker level with [`DistributedMap::with_consistency`].
//! - If the client can't tell whether a write took effect, it returns an error for which
//!   [`MapError::is_unknown`] is `true`.
//!
//! # Reading and writing
//!
//! Use [`DistributedMap::put`] to store a value. If the new value depends on the current one, use
//! [`DistributedMap::update`], which is atomic. For example, if two clients increment a counter with `update`
//! at the same time, both increments are counted.
//!
//! Every entry also has a [`Version`], which is the entry number of its last write. You can pass the version
//! to [`DistributedMap::replace_if`] or [`DistributedMap::remove_if`] to change the entry only if nobody has
//! written it since you read it:
//!
//! ```
//! # use atomix_collections::register;
//! # use atomix_resource::Registry;
//! # use atomix_testkit::loopback::Loopback;
//! # use atomix_collections::DistributedMap;
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let session = Loopback::new(register(Registry::new())).session();
//! # let stock: DistributedMap<String, u32> = DistributedMap::open(&session, "/stock").await?;
//! // In a real application, you would get `stock` from `atomix.map("/stock")`.
//! stock.put("apples", &5).await?;
//!
//! // Take one apple. If another client changes the count first, read it again and retry.
//! while let Some(apples) = stock.get_versioned("apples").await? {
//!     let left = apples.value.checked_sub(1).ok_or("sold out")?;
//!     if stock.replace_if("apples", apples.version, &left).await?.is_some() {
//!         break;
//!     }
//! }
//! assert_eq!(stock.get("apples").await?, Some(4));
//! # Ok(())
//! # }
//! ```
//!
//! Keys are sorted, so you can read part of a map with [`DistributedMap::range`] or
//! [`DistributedMap::starting_with`]. Both fetch the entries in pages. You can also pass a range to
//! [`DistributedMap::watch_range`] and [`DistributedMap::remove_range`].
//!
//! # Watching for changes
//!
//! [`DistributedMap::watch`] and [`DistributedMap::watch_key`] return a [`MapStream`] of changes, each of
//! which includes the key's old and new entry. The stream yields every subsequent change exactly once and in
//! log order, even if the leader fails or a connection breaks. To stop watching, drop the stream.
//!
//! By the time one of your client's own writes returns, its change and all earlier changes have arrived in
//! the stream. Operations that have no effect, such as a rejected write or clearing an empty map, don't
//! produce a change.
//!
//! A stream never skips changes silently. If it can't continue, for example because your application reads it
//! too slowly, it closes with a [`WatchEnd`] that gives the reason.
//!
//! Call [`MapStream::current_first`] to receive the existing entries first, with no gap or overlap between
//! those entries and the changes. [`MapStream::syncing`] also tells you when the existing entries are complete.
//!
//! If a local copy is all you need, [`DistributedMap::view`] maintains one for you. Reading a view doesn't
//! contact the servers.
//!
//! # Time to live
//!
//! An entry can have a time to live (TTL), after which the servers remove it. Maps, sets, multimaps and
//! values use the same methods for TTLs, and all of these methods also work on a fenced handle.
//!
//! | Call | If the key is new | If the key exists | Redis equivalent |
//! |---|---|---|---|
//! | `put` | Never expires | Removes the TTL | `SET` |
//! | `with_ttl(t).put`, `with_ttl(t).update`, `put_for(.., t)` | Expires after `t` | Expires after `t` | `SET PX` |
//! | `update`, `keeping_ttl().put` | Never expires | Keeps the expiry time | `SET KEEPTTL` |
//! | `with_ttl(t).keeping_ttl().update` | Expires after `t` | Keeps the expiry time | `INCR`, plus `PEXPIRE` for a new key |
//! | [`renew(key, t)`](DistributedMap::renew) | Creates no entry | Expires after `t` | `PEXPIRE` |
//! | [`persist(key)`](DistributedMap::persist) | Creates no entry | Removes the TTL | `PERSIST` |
//! | [`ttl(key)`](DistributedMap::ttl) | Creates no entry | Returns the remaining time | `PTTL` |
//!
//! Sets and multimaps don't have `keeping_ttl`, because a set's `add` and a multimap's `put` never modify an
//! existing entry. To use such an entry as a heartbeat, call `add_for` or `put_for` repeatedly.
//!
//! # Unknown fields
//!
//! During a rolling deployment, a stored value can have fields that only a newer release of your application
//! knows. `update`, `try_update`, `replace_value` and `copy_from` carry those fields over to the new value,
//! and so does a transaction that writes a key that it has read or checks with `require_value`. The same goes
//! for an unknown variant that your type reads as its `#[serde(other)]` variant. Other writes, such as `put`
//! and `replace_if`, store exactly the value that you pass.
//!
//! A stored field is kept if your type ignores it when it reads the stored value, and the struct or variant
//! around it is still there. A field that your type reads under an alias, or converts with `#[serde(from)]`,
//! therefore isn't kept. An item of a list or set has no identity other than its content, so it loses its
//! unknown fields if you change it. If you change items individually, you should store them in a map by their
//! IDs.
//!
//! If the client can't tell whether an unknown field still has its place, the write fails as *not done*, and
//! the error names the field. You can then replace the whole value with `put`. For example, this happens if:
//!
//! - You remove one of two list items that differ only in their unknown fields.
//! - A list item has a field that is encoded differently each time, so that the item always looks changed.
//! - You change the variant of a flattened enum, whose fields are stored among those of its parent.
//!
//! # Fencing
//!
//! A client that holds a lock can be paused for so long that it loses the lock without noticing. To stop such
//! a client from writing, use [`DistributedMap::fenced`], which returns a handle that sends the guard's
//! fencing token with each write. Once the lock has a newer holder, the servers reject those writes. Fencing
//! doesn't affect reads, or writes that carry no token.
//!
//! # When a session ends
//!
//! Entries belong to the map, so they remain when the session that wrote them ends. The session's watches are
//! removed, and their streams close with [`WatchEnd::SessionEnded`]. Any write that was still waiting for its
//! response fails with an error whose `is_unknown()` is `true`.
//!
//! # Changing key and value types
//!
//! The [`encoding`](atomix_resource::encoding) of keys and values includes the names of fields and variants,
//! so that a new release of your application can read what the previous release wrote. An entry that can't be
//! decoded causes an [`Unreadable`] error for that entry only.
//!
//! The client also checks that each value you write can be decoded again, and rejects the write if it can't.
//!
//! # Maps that were never written
//!
//! If a map has never had an entry, it is deleted when its last handle is dropped. Looking something up
//! therefore doesn't leave an empty map on the servers. A client that recovers its session creates the map
//! again, so its handles keep working.
//!
//! In the following cases, the map remains until you delete it:
//!
//! - The map has had an entry or received a fenced write.
//! - The map was created by an older version of Atomix that didn't remove empty maps.
//! - The ACL allows some client to read the map but not to create it.
//!
//! # Limits
//!
//! - Every server keeps the whole map in memory.
//! - An encoded key can be at most [`KEY_BYTES`] long.
//! - A key and its value together must fit in one command, which is limited to
//!   [`COMMAND_BYTES`](atomix_resource::limits::COMMAND_BYTES).
//! - A map can have at most [`MOST_WATCHES`] watches.
//! - A stream closes with [`WatchEnd::Lagged`] if more than 65,536 changes, or 64 MiB of changes, are waiting
//!   for your application to read them. You can change the count with [`DistributedMap::with_queue`].
//! - If too many changes are in flight from the servers to a client, the client loses its streams but keeps
//!   its session. The limit is the changes from 16,384 writes, or 32 MiB.
//!
//! The limit on changes in flight is lower until an upgrade from 0.1.1 or older is finished: 5,000
//! writes, 8 MiB in total, or 1.5 MiB for a single change.
//!
//! # Maps created by Atomix 0.1.0
//!
//! A map that was created by Atomix 0.1.0 keeps that release's format, and differs from newer maps in these
//! ways:
//!
//! - Its encoding doesn't include field or variant names, and it rejects values that this encoding can't
//!   represent.
//! - It doesn't support ranges or TTLs.
//! - A client that has too many changes in flight loses its session, not just its streams.
//!
//! Use [`DistributedMap::copy_from`] to migrate the entries to a map at a new path.

mod error;
pub(crate) mod handle;
pub(crate) mod table;
#[cfg(test)]
mod tests;

pub use atomix_resource::Version;

pub use self::error::{MapError, Unreadable, WatchEnd};
pub use self::handle::change::MapChange;
pub use self::handle::changes::MapStream;
pub use self::handle::migration::Copying;
pub use self::handle::range::{Entries, KeyRange, Prefix};
pub use self::handle::sync::{SyncItem, SyncStream};
#[doc(hidden)]
pub use self::handle::versioned::{range_versioned, write_versioned};
pub use self::handle::view::MapView;
pub use self::handle::within::MapWithin;
pub use self::handle::{DistributedMap, Versioned};
#[doc(hidden)]
pub use self::table::op::When;
pub use self::table::op::{KEY_BYTES, MOST_WATCHES, MapRefusal};
pub(crate) use self::{error::read_key, handle::table_map};
