//! A replicated map.
//!
//! Keys and values can have any serde type. Every entry has a [`Version`]: the index of its last write in the
//! log. With it, a client can replace or remove an entry only if no other write has come in between
//! ([`DistributedMap::replace_if`], [`DistributedMap::remove_if`]).
//!
//! **Changing types.** The bytes of keys and values hold the names of fields and variants. So the next
//! release of a program can read what the last one wrote ([`encoding`](atomix_resource::encoding)). If a
//! program can't read an entry, it gets an error for that entry only ([`Unreadable`]). A write is refused if
//! its value could not be read back.
//!
//! **Maps of the first release** keep the encoding of that release, which holds no names. They refuse values
//! that this encoding can't hold, and have no ranges and no time to live. [`DistributedMap::copy_from`] moves
//! their entries into a map at a new path.
//!
//! **Guarantees.** A write that has returned is on the disks of a majority, and survives the loss of any
//! minority. It was applied once, even if the client sent it several times. Writes of one client take effect
//! in the order of the calls. Reads are linearizable, unless a handle asks for a weaker consistency
//! ([`DistributedMap::with_consistency`]). If it is unknown whether a write was done, the error says so
//! ([`MapError::is_unknown`]).
//!
//! **Watching.** [`DistributedMap::watch`] and [`DistributedMap::watch_key`] return a [`MapStream`] of
//! changes. Each change has the old and the new entry of its key. The stream returns every later change
//! exactly once, in the order of the log, even if leaders fail or connections break. When a write of the same
//! client returns, its change and all earlier ones have already arrived. Operations that change nothing cause
//! no change, for example a refused write, or clearing an empty map.
//!
//! A stream can begin with the current entries ([`MapStream::current_first`]). Entries and changes then fit
//! together without a gap or an overlap. If a stream can't continue, it returns the reason ([`WatchEnd`]). It
//! never skips changes: if a program takes them too slowly, the stream ends as lagged. To stop watching, drop
//! the stream.
//!
//! **Writes.** [`DistributedMap::put`] sets a key. [`DistributedMap::update`] computes the new value from the
//! previous one, so two clients that increment a counter lose no increment.
//!
//! **Ranges.** Keys are in order, so [`DistributedMap::range`] and [`DistributedMap::starting_with`] read
//! some of them, in pages. [`DistributedMap::watch_range`] and [`DistributedMap::remove_range`] take the same
//! ranges.
//!
//! **A local copy.** [`DistributedMap::view`] keeps a copy of the map in the client. Reads of the copy need
//! no server.
//!
//! **Fencing.** [`DistributedMap::fenced`] returns a map whose writes carry the fencing token of a lock's
//! guard. Once the lock has a later holder, the servers refuse them, so a paused earlier holder can't write
//! any more. While a server has an earlier version, they are refused only after the later holder has written
//! to this map. Reads, and writes without a token, are not affected.
//!
//! **When a session ends**, its entries stay: they belong to the map, not to the client that wrote them. If a
//! command of the session was not answered, its caller gets an error whose `is_unknown()` is true. The
//! watches of the session are removed, and their streams end with [`WatchEnd::SessionEnded`].
//!
//! **A map that never had an entry** is deleted when its last handle is dropped, so looking things up leaves
//! nothing on the servers. A client that recovers creates it again, and its handles go on. A map stays until
//! it is deleted once it has had an entry or a fenced write. It also stays if a client of an earlier version
//! has opened it, or if the rules have a client that may read it but not create it.
//!
//! **Limits.** An encoded key has at most [`KEY_BYTES`]. A key and its value
//! together must fit into a command of [`COMMAND_BYTES`](atomix_resource::limits::COMMAND_BYTES). A map has
//! at most [`MOST_WATCHES`] watches. A stream ends as lagged if more than 65,536 changes or
//! 64 MiB of them wait for the program. [`DistributedMap::with_queue`] sets another number. A client loses
//! its streams, but not its session, if 16,384 writes or 32 MiB of changes are on their way to it. While a
//! server has an earlier version, that is 5,000 writes or 8 MiB, or one change of 1.5 MiB. With a map of the
//! first release, it loses its session. Every server keeps the whole map in memory.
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
//! // `stock` comes from `atomix.map("/stock")`.
//! stock.put("apples", &5).await?;
//!
//! // Take one apple, even if other clients take some at the same time.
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
//! A program can keep a local copy of a map up to date:
//!
//! ```
//! # use atomix_collections::register;
//! # use atomix_resource::Registry;
//! # use atomix_testkit::loopback::Loopback;
//! # use std::collections::BTreeMap;
//! # use atomix_collections::{DistributedMap, MapChange};
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let session = Loopback::new(register(Registry::new())).session();
//! # let stock: DistributedMap<String, u32> = DistributedMap::open(&session, "/stock").await?;
//! # stock.put("apples", &4).await?;
//! let mut copy = BTreeMap::new();
//! let mut changes = stock.watch().await?.current_first();
//! # stock.put("pears", &2).await?;
//! # stock.remove("apples").await?;
//! loop {
//!     match changes.next().await? {
//!         MapChange::Current { key, entry } | MapChange::Added { key, entry } => copy.insert(key, entry.value),
//!         MapChange::Updated { key, new, .. } => copy.insert(key, new.value),
//!         MapChange::Removed { key, .. } => copy.remove(&key),
//!         MapChange::Cleared { .. } => {
//!             copy.clear();
//!             None
//!         }
//!     };
//! #   if copy.contains_key("pears") && !copy.contains_key("apples") { break }
//! }
//! # assert_eq!(copy, BTreeMap::from([("pears".to_owned(), 2)]));
//! # Ok(())
//! # }
//! ```
//!
//! # Time to live
//!
//! An entry can have a deadline, at which the servers remove it. Maps, sets, multimaps and values have the
//! same methods for that. All of them work through a fenced handle too.
//!
//! | call | deadline of a new entry | deadline of an existing entry | in Redis |
//! |---|---|---|---|
//! | `put`, `update` | none | ends | `SET` |
//! | `with_ttl(t).put`, `put_for(.., t)` | in `t` | in `t` | `SET PX` |
//! | `keeping_ttl().put` | none | stays | `SET KEEPTTL` |
//! | `with_ttl(t).keeping_ttl().update` | in `t` | stays | `INCR`, and `PEXPIRE` if the key is new |
//! | [`renew(key, t)`](DistributedMap::renew) | creates no entry | in `t` | `PEXPIRE` |
//! | [`persist(key)`](DistributedMap::persist) | creates no entry | ends | `PERSIST` |
//! | [`ttl(key)`](DistributedMap::ttl) | creates no entry | is returned | `PTTL` |
//!
//! A set's `add` and a multimap's `put` never change an existing entry, so they need no `keeping_ttl`. For a
//! heartbeat, use `add_for` and `put_for`.

mod error;
pub(crate) mod handle;
pub(crate) mod table;
#[cfg(test)]
mod tests;

pub use atomix_resource::Version;

pub use self::error::{MapError, Unreadable, WatchEnd};
pub use self::handle::changes::{MapChange, MapStream};
pub use self::handle::migration::Copying;
pub use self::handle::range::{Entries, KeyRange, Prefix};
#[doc(hidden)]
pub use self::handle::versioned::{range_versioned, write_versioned};
pub use self::handle::view::MapView;
pub use self::handle::within::MapWithin;
pub use self::handle::{DistributedMap, Versioned};
pub(crate) use self::handle::{read::read_key, table_map};
#[doc(hidden)]
pub use self::table::op::When;
pub use self::table::op::{KEY_BYTES, MOST_WATCHES, MapRefusal};

#[doc(hidden)]
#[deprecated(note = "use `legacy::map::MapState`")]
pub type MapState = crate::legacy::map::MapState;

#[doc(hidden)]
#[deprecated(note = "use `legacy::map::op`")]
pub mod op {
    pub use crate::legacy::map::op::*;
}
