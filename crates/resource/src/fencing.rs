//! Writes that carry the fencing token of a lock, and are refused if the token is out of date.
//!
//! If the holder of a lock is paused, its session can expire, and the lock passes to another session. When
//! the old holder resumes, it may not know this yet. Its writes must then be refused.
//!
//! So the guard of a lock has a fencing token ([`Fencing`]), and fenced commands carry it. The servers ask
//! the lock about the token, and apply the command in the same log entry:
//!
//! | token | result |
//! |---|---|
//! | It is held now, or it is the latest that the lock has granted. | The command is applied. |
//! | The lock has had a later holder, even one that only read or did nothing. | [`FenceRefusal::OutOfDate`] |
//! | The lock never granted the number. | [`FenceRefusal::NotAToken`], or `OutOfDate` if it is below the latest token. The holder is not affected. |
//! | The lock was deleted, or was removed because no client had it open. | [`FenceRefusal::NoSuchLock`] |
//!
//! Reads need no token: once the next holder can read, no write of an earlier holder passes any more.
//!
//! **Guarding a resource of your own.** [`Handle::fenced`](crate::Handle::fenced) works for every kind, and
//! handles that [`#[resource]`](crate::resource) writes have it as [`FencedHandle::fenced`]. It needs servers
//! of this version.
//!
//! **Earlier versions.** Earlier servers and clients know only [`Fenced`] operations. For these, the guarded
//! resource stores the greatest token that it has seen of each lock ([`Fences`]), and refuses smaller ones.
//! [`Handle::command_fenced`](crate::Handle::command_fenced) works with servers of both versions, and
//! excludes clients of both. It asks the lock as soon as all servers can. Maps, sets, multimaps and values
//! use it. A kind lists such operations like this:
//!
//! ```
//! use atomix_resource::{Operation, operations};
//! use serde::{Deserialize, Serialize};
//!
//! /// Adds a number. Replies with the sum.
//! #[derive(Debug, Serialize, Deserialize)]
//! pub struct Add(pub u64);
//!
//! operations! {
//!     /// The operations of a counter.
//!     pub struct CounterOperations;
//!     commands { 1: Add -> u64 }
//!     queries {}
//!     fenced { 64: Add }
//! }
//! // The state also needs a field of type `atomix_resource::fencing::Fences`, and has to implement `Guarded`.
//! // `Apply<Fenced<Add>>` then follows from `Apply<Add>`.
//! ```

pub use crate::client::fencing::{FencedHandle, Fencing};
pub use crate::state::fencing::{Fenceable, Fenced, Fences, Guarded};
pub use crate::wire::fencing::{FenceRefusal, FencingToken};
