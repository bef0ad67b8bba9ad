//! The framework for writing custom Atomix resources, which are replicated state machines that run on the
//! servers.
//!
//! The easiest way to write a resource is the [`#[resource]`](macro@resource) attribute. See [`prelude`] for
//! an example.
//!
//! On a server, a [`Registry`] hosts the resources and passes each encoded command to the resource that it is
//! meant for. On a client, a [`Handle`] sends operations to one resource through any implementation of
//! [`Session`].
//!
//! This crate doesn't implement sessions, servers or consensus. It does no I/O and needs no async runtime.
//! The resources themselves come from crates such as `atomix-collections`, or from your application.
//!
//! # Writing a resource without the attribute
//!
//! A resource consists of a replicated state, the operations on that state, and a handle through which
//! clients call the operations. Each operation is a type with an associated response type. The state
//! implements [`Apply`] for each command and [`Answer`] for each query.
//!
//! Here is a complete counter:
//!
//! ```
//! use atomix_resource::{
//!     Answer, Apply, BadConfiguration, CommandContext, Consistency, Handle, NoEvent, QueryContext, Registry,
//!     Resource, ResourceError, Sharing,
//! };
//! use serde::{Deserialize, Serialize};
//!
//! /// Adds a number and returns the new count.
//! #[derive(Serialize, Deserialize)]
//! pub struct Add(u64);
//! /// Returns the count.
//! #[derive(Serialize, Deserialize)]
//! pub struct Count;
//!
//! atomix_resource::operations! {
//!     /// The operations of a counter.
//!     pub struct CounterOperations;
//!     commands { 1: Add -> u64 }
//!     queries { 32: Count -> u64 }
//! }
//!
//! #[derive(Clone, Serialize, Deserialize)]
//! pub struct Counter(u64);
//!
//! impl Resource for Counter {
//!     const KIND: &'static str = "example/counter";
//!     type Operations = CounterOperations;
//!     type Configuration = ();
//!     type Event = NoEvent;
//!
//!     fn create((): ()) -> Result<Self, BadConfiguration> {
//!         Ok(Counter(0))
//!     }
//! }
//!
//! impl Apply<Add> for Counter {
//!     fn apply(&mut self, _: &mut CommandContext<'_>, Add(amount): Add) -> u64 {
//!         self.0 = self.0.saturating_add(amount);
//!         self.0
//!     }
//! }
//!
//! impl Answer<Count> for Counter {
//!     fn answer(&self, _: &QueryContext, Count: Count) -> u64 {
//!         self.0
//!     }
//! }
//!
//! // A test can run the resource without a cluster.
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), ResourceError> {
//! let session = atomix_testkit::loopback::Loopback::new(Registry::new().with::<Counter>()).session();
//! let counter = Handle::<Counter>::open(&session, "/visits", &(), Sharing::Shared).await?;
//! let (first, _) = (counter.command(&Add(2)), counter.command(&Add(3)).await?);
//! assert_eq!(first.await?.1, 2);
//! assert_eq!(counter.query(&Count, Consistency::Linearizable).await?.1, 5);
//! # Ok(())
//! # }
//! ```
//!
//! The [`#[resource]`](macro@resource) attribute generates the operation types, the trait implementations and
//! a typed handle for you.
//!
//! ## Designing the operations
//!
//! - If the resource can reject a command, make the response type a `Result`. The servers roll back a command
//!   that returns `Err`.
//! - A command that cancels a request can arrive after the request was already granted. It should therefore
//!   identify the request by its [`Sequence`] number, and handle both cases.
//! - The default encoding is [`Encoding::Postcard`], which stores neither field names nor types. You can't
//!   change a type after you deploy it, and you must not use serde's `skip_serializing_if`, which would make
//!   the bytes decode to the wrong values. [`operations!`] can select [`Encoding::SelfDescribing`] instead,
//!   which is the encoding that the attribute uses.
//! - If you change the state in a way that its encoding can't handle, increase [`Resource::VERSION`] and read
//!   the older formats in [`Resource::restore`].
//! - If your operations have a `close` section, dropping the last clone of a handle closes its instance. The
//!   servers remove a resource that no session has open if [`Resource::is_idle`] returns `true`.
//!
//! ## Locks and permits
//!
//! If your resource hands out something that clients hold, build it on the [`grant`] module, which provides
//! the queue of waiters, the fencing tokens and the client's [`Hold`](grant::Hold). Add [`serve_grants!`] so
//! that operators can see the holders and [revoke](revocation) what they hold. The macro also keeps the
//! resource from being deleted while it has a holder. If you don't use the macro, you must do that yourself,
//! as described in [`Resource::deletion_asked`].
//!
//! ## Writing the handle
//!
//! Wrap a [`Handle`] in your own type, and implement [`ResourceHandle`] so that applications can open the
//! resource with `atomix.get`. To behave like the built-in handles, yours should follow these rules:
//!
//! - Submit each command when the method is called, so that commands take effect in the order of the calls.
//!   This means that you must call [`Handle::command`] outside the method's `async` block. The exception
//!   is a call that obtains something, such as a lock, which should start when it is first polled.
//! - If a call waits on the servers, its future should own a value whose `Drop` implementation cancels the
//!   request with [`Handle::command_detached`]. Skip the cancellation only after the resource has responded.
//!   If the call failed with an unknown effect, the request may still be queued.
//! - To match an event to the call that it belongs to, use the sequence number from
//!   [`Handle::command_numbered`].
//! - Don't use the session in a callback that you pass to [`Handle::events`], because the session holds its
//!   lock while the callback runs.
//! - Don't spawn tasks, and get the time from the session instead of the system clock. Tests can then control
//!   both scheduling and time.
//!
//! If a writer needs to wait until other clients have received its events, call
//! [`CommandContext::confirm_delivery`] in the command, and send it with [`Handle::command_delivered`]. To
//! follow a single value, use [`ValueWatch`]. To keep a local copy of a state that consists of key-value
//! pairs, implement [`Content`] for the state and use a [`View`].
//!
//! ## Testing
//!
//! Compare the encoding of each operation, response, event and snapshot with bytes that you saved, so that
//! you notice if a format changes. Also drop each of your handle's futures after every possible number of
//! polls, and check that the canceled call leaves nothing behind.
//!
//! # Finding the right item
//!
//! | To | On the servers, use | On the clients, use |
//! |---|---|---|
//! | Define and call operations | [`Resource`], [`operations!`], [`Apply`], [`Answer`], [`Context`] | [`Handle`], [`Call`], [`ResourceError`] |
//! | Host or open a resource | [`Registry`] | [`open`], [`open_configured`], [`ResourceHandle`] |
//! | Notify clients of changes | [`parts::Watchers`], [`Content`] | [`ValueWatch`], [`View`], [`stream`] |
//! | Hand out locks, permits or tasks | [`grant::Grants`] | [`grant::Requests`], [`grant::Hold`] |
//! | Show holders and waiters to operators | [`Resource::participants`], [`Participants`] | |
//! | Make entries expire | [`parts::Deadlines`] | [`Ttl`] |
//! | Reject writes from a lock's previous holder | [`fencing`] | [`Handle::fenced`] |
//! | Take part in transactions | [`Resource::REPEATABLE_COMMANDS`] | [`transaction`], [`Handle::within`] |
//! | Store an application's values | [`Opaque`], [`ordered`] | [`encoding`] |
//! | Manage resources and permissions | | [`management`], [`permissions`], [`revocation`] |

// The `client` module runs on clients, and `server` runs on servers. Neither may import the other, which
// `cargo xtask layers` checks. Both use `state`, `wire` and `encoding`. A feature such as `fencing` has a
// module of that name in each directory that implements part of it. The other files in this directory only
// document a feature and re-export its public items.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

// `#[resource]` generates code that refers to this crate by name, and this crate's own tests use the macro.
extern crate self as atomix_resource;

mod client;
#[doc(hidden)]
pub mod delegation;
pub mod encoding;
mod error;
pub mod fencing;
pub mod grant;
#[doc(hidden)]
pub mod idempotency;
mod legacy;
pub mod permissions;
pub mod prelude;
#[doc(hidden)]
pub mod reservations;
pub mod revocation;
mod server;
mod state;
pub mod transaction;
mod wire;

#[cfg(test)]
mod tests;

pub use atomix_macros::resource;
#[doc(hidden)]
pub use atomix_protocol::ClusterId;
pub use atomix_protocol::access::Right;
pub use atomix_protocol::client::Consistency;
pub use atomix_protocol::envelope::{OperationStatus, Sharing};
#[doc(hidden)]
pub use atomix_protocol::feature::Feature;
pub use atomix_protocol::{
    ClusterTime, Effect, HasEffect, Index, InstanceId, LocalTime, ParseError, ResourceId, Sequence,
    SessionId, limits,
};
#[doc(hidden)]
pub use atomix_protocol::{effect_methods, parse, text};
#[doc(hidden)]
pub use atomix_session::{FAILING, HeldBack, JournalGauges, QueueGauges, ReaderGauges};
pub use atomix_session::{
    NotDone, Participants, Participation, Renewal, Renewing, RestoreError, Session, SessionEnd, SessionState,
    Slice, StateMachine, Subscription, TimerId,
};
pub use bytes::Bytes;
pub use imbl::{OrdMap, OrdSet, Vector};

pub use crate::client::call::Call;
pub use crate::client::configuration::{open_checked, open_configured};
#[doc(hidden)]
pub use crate::client::generated;
pub use crate::client::handle::{Handle, ResourceHandle, open};
pub use crate::client::joinable::Joinable;
#[doc(hidden)]
pub use crate::client::meters::is_metered;
pub use crate::client::opening::Opening;
pub use crate::client::per_session::{PerSession, keep_trying};
#[doc(hidden)]
pub use crate::client::retry::Backoff;
pub use crate::client::stream::{Resubscribing, StreamItem};
#[doc(hidden)]
pub use crate::client::transaction::rewrites::Rewrites;
pub use crate::client::value_watch::{ValueWatch, WatchEvent};
pub use crate::client::view::{Content, Fact, View, ViewChange, ViewChanges};
pub use crate::client::{management, stream};
pub use crate::encoding::Encoding;
pub use crate::encoding::opaque::Opaque;
pub use crate::error::ResourceError;
pub use crate::error::call::CallError;
#[doc(hidden)]
pub use crate::error::call::effect_of_call_error;
pub use crate::error::reason::Reason;
#[doc(hidden)]
pub use crate::error::shortage;
#[doc(hidden)]
pub use crate::error::shortage::is_shortage;
#[doc(hidden)]
pub use crate::legacy::CurrentOrLegacy;
pub use crate::server::registry::Registry;
pub use crate::server::registry::local::SharedState;
#[doc(hidden)]
pub use crate::server::registry::releases::RELEASES;
#[doc(hidden)]
pub use crate::server::registry::snapshot::{StoredResource, stored_resources, stored_resources_with_ids};
pub use crate::state::context::{Caller, CommandContext, Context, QueryContext};
#[doc(hidden)]
pub use crate::state::footprint;
#[doc(hidden)]
pub use crate::state::hooks::Hooks;
#[doc(hidden)]
pub use crate::state::memory;
pub use crate::state::operation::{Answer, Apply, Operation, Operations, Reply};
pub use crate::state::resource::{BadConfiguration, Deletion, NoEvent, Resource};
#[doc(hidden)]
pub use crate::state::size::{Measure, SizeChange, StateSize, decode_as};
#[doc(hidden)]
pub use crate::state::stored::{Stored, StoredList};
pub use crate::state::{operation, ordered, parts};
pub use crate::transaction::{Transaction, TransactionError};
pub use crate::wire::path::is_valid_path;
#[doc(hidden)]
pub use crate::wire::path::{full_path, is_below};
pub use crate::wire::ttl::{Lifetime, Ttl};
pub use crate::wire::version::{Version, Versioned};
