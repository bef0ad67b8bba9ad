//! The trait that authors of resources implement.

use atomix_protocol::access::Right;
use atomix_protocol::{Index, SessionId};
use atomix_session::{Growth, Participants, RestoreError, Slice, TimerId};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::context::{Caller, Context};
use super::hooks::Hooks;
use super::operation::Operations;
use super::snapshot;
use crate::encoding::Codec;

/// The replicated state of a resource: a deterministic state machine.
///
/// Every replica holds a copy of the state and makes the same calls in the same order, on one thread. The
/// result of a call may depend only on the state and the arguments. If it depends on a clock, the system's
/// random numbers, the order of a hash map or a file, the replicas diverge. Use [`Context::time`] and
/// [`Context::random`] instead. Servers compare their copies, and stop a resource of which no majority has
/// equal ones.
///
/// A panic stops the resource on all servers, and changes nothing else. For that, a server clones the state
/// from time to time, and after a panic replays the later calls on that clone. So a clone must share nothing
/// mutable with its original. See [`Resource::REVISION`].
///
/// [`Resource::Operations`] lists the operations. The state implements [`Apply`](crate::Apply) for each
/// command and [`Answer`](crate::Answer) for each query. This trait covers everything else: creation,
/// deletion, snapshots, timers, and sessions that end.
///
/// **Snapshots** use `Clone` and serde. While a snapshot is being written, the first command to the resource
/// has to clone the state. So keep everything that can grow large in an [`imbl::OrdMap`], which is cheap to
/// clone (see [`ordered`](crate::ordered)). Equal states must give equal bytes, so use only containers with a
/// defined order.
pub trait Resource: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Name of the kind, as used on the wire, in snapshots and in error messages. It must be unique among the
    /// kinds of a cluster, and must never change.
    const KIND: &'static str;

    /// Version of the state's form in snapshots. If you change the form, raise the version, and override
    /// [`Resource::restore`] to read the earlier forms.
    const VERSION: u16 = 1;

    /// Revision of the code. Raise it when a released operation does more than before, and guard the change
    /// with [`Context::revision`]. Once all servers have had a revision, a server with an earlier one stops.
    ///
    /// Also raise it when you have fixed what stopped the resource. A stopped resource goes on when all
    /// servers have a later revision than when it stopped, and an operator resumes it.
    const REVISION: u16 = 1;

    /// Whether servers remove an unused resource, because [`Resource::is_idle`] can be true. A client that
    /// recovers then creates it again.
    const IS_REMOVED_UNUSED: bool = false;

    /// The right that creates the resource and sends its commands, in a cluster with
    /// [rules](crate::permissions). Queries need [`Right::Read`].
    const RIGHT: Right = Right::Write;

    /// Numbers of the commands that need only [`Right::Read`]. They begin or end a watch, or give back what
    /// the caller holds.
    ///
    /// By default, these are the commands with the [flag](crate::operations) `for_readers`.
    const COMMANDS_OF_READERS: &'static [u16] = Self::Operations::FLAGGED.for_readers;

    /// Numbers of the commands that only remove data, or release something. A cluster takes them also when its
    /// state has reached the quota, and when its disks are full.
    ///
    /// By default, these are the commands with the [flag](crate::operations) `frees`.
    const COMMANDS_THAT_FREE: &'static [u16] = Self::Operations::FLAGGED.frees;

    /// Numbers of the commands that one [transaction](crate::transaction) may have several times. Of the
    /// other commands, it takes one at most for each resource.
    ///
    /// All commands of a transaction have the same [index](Context::index) and the same
    /// [caller](crate::CommandContext::caller). So list no command that uses one of these as an id.
    ///
    /// By default, these are the commands with the [flag](crate::operations) `repeatable`.
    const REPEATABLE_COMMANDS: &'static [u16] = Self::Operations::FLAGGED.repeatable;

    /// Whether commands may call [`confirm_delivery`](crate::CommandContext::confirm_delivery), so that a
    /// writer waits for the clients that watch. A session that has such a resource open only to read it gets
    /// the timeout of readers. Set it to `false` if no command waits for events.
    const CONFIRMS_DELIVERY: bool =
        !matches!(Self::KIND.as_bytes(), [b's', b't', b'd', b'/', ..] | b"map" | b"lock");

    /// What only Atomix's own kinds need.
    #[doc(hidden)]
    const HOOKS: Hooks<Self> = Hooks::NONE;

    /// Commands and queries, as listed by [`operations!`](crate::operations).
    type Operations: Operations<Self>;

    /// Options that are set when the resource is created, and can't be changed later. Use `()` for none.
    type Configuration: Serialize + DeserializeOwned + Default;

    /// Events that the resource publishes with [`Context::publish`]. Use [`NoEvent`] for none. Events are a
    /// wire format: add new variants at the end of an enum, and never change a released one.
    type Event: Serialize + DeserializeOwned + Send + 'static;

    /// Creates the state of a new resource.
    ///
    /// # Errors
    /// If the configuration is invalid. The resource is then not created.
    fn create(configuration: Self::Configuration) -> Result<Self, BadConfiguration>;

    /// Cleans up after an ended session that had the resource open. Each call must do a bounded amount of
    /// work. The registry calls again at a later log entry, until this method returns [`Slice::Done`].
    ///
    /// Before the first call and between two calls, timers fire and commands of other sessions arrive. So ask
    /// [`Context::has_ended`] before you grant anything to a session.
    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        let _ = (cx, session);
        Slice::Done
    }

    /// Handles a timer that this resource set and that has fired.
    fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        let _ = (cx, timer);
    }

    /// Learns that a new cluster is formed from a backup or a data directory with this state. Clients may
    /// have seen later states of the old cluster. If they remember a counter of this resource, such as a
    /// version, add `skipped` to it.
    ///
    /// `skipped` is the number of log indexes that the new cluster leaves out. It exceeds the number of
    /// entries that the old cluster can have added since. A later restore of the same backup gets a greater
    /// one. The call comes once, before any server of the new cluster runs.
    fn cluster_restored(&mut self, skipped: u64) {
        let _ = skipped;
    }

    /// Decides about a request to delete the resource. By default the resource is deleted when this method
    /// returns. Sessions that have it open then get [`ResourceError::Deleted`](crate::ResourceError::Deleted)
    /// from their next operation.
    ///
    /// If a resource grants something, such as a lock, it must not be deleted while a grant counts. Otherwise
    /// a later resource at the same path could grant the same thing to another session. Such a resource
    /// returns [`Deletion::InUse`] while a grant counts.
    ///
    /// With `force`, it revokes its grants, grants nothing more, and returns [`Deletion::Later`]. Once all
    /// grants are given back, it calls [`Context::finish_deletion`].
    fn deletion_asked(&mut self, cx: &mut Context<'_>, force: bool) -> Deletion {
        let _ = (cx, force);
        Deletion::Now
    }

    /// Returns whether the resource holds nothing that a later user would miss. Then it is removed when no
    /// session has it open any more. A kind that overrides this sets [`Resource::IS_REMOVED_UNUSED`].
    fn is_idle(&self) -> bool {
        false
    }

    /// Returns the fencing tokens of the grants that are held now. `None` if this resource grants nothing, or
    /// does not tell.
    ///
    /// A [fenced](crate::fencing) command passes while its token is among them.
    /// [`serve_grants!`](crate::serve_grants) writes this method. All servers must give the same answer. So
    /// add it to a released kind only while no client uses its tokens.
    fn held_tokens(&self) -> Option<Vec<Index>> {
        None
    }

    /// Lists the sessions that hold something of this resource, wait for it or watch it. Operators see them in
    /// `atomix holders` and `atomix session show`, with their clients and durations.
    ///
    /// Only the leader calls this, and only when a client asks. So you can add the method to a released kind.
    /// [`serve_grants!`](crate::serve_grants) writes it. [`WaitQueue`](crate::parts::WaitQueue) and
    /// [`Watchers`](crate::parts::Watchers) have a method `list_in` for it.
    fn participants(&self, list: &mut Participants) {
        let _ = list;
    }

    /// Returns the grants that an operator can [revoke](crate::revocation), each with its request and its
    /// token. With `session`, those of other sessions may be left out. `None` if the resource has no such
    /// grants.
    ///
    /// A revoked grant counts until it is given back. [`serve_grants!`](crate::serve_grants) writes this
    /// method and [`Resource::revoke_grants`]. All servers must give the same answer. So after you add them
    /// to a released kind, revoke nothing until all servers have them.
    fn revocable_grants(&self, session: Option<SessionId>) -> Option<Vec<(Caller, Index)>> {
        let _ = session;
        None
    }

    /// Tells a session that an operator has revoked its grants with tokens up to `through`. The resource must
    /// keep them until the session gives them back or ends.
    fn revoke_grants(&mut self, cx: &mut Context<'_>, session: SessionId, through: Index) {
        let _ = (cx, session, through);
    }

    /// Reads a state from a snapshot that has it in the form `version`.
    ///
    /// # Errors
    /// If the bytes are not exactly those that a state of this version gives. With
    /// [`Encoding::SelfDescribing`](crate::Encoding::SelfDescribing), fields that have a default may be
    /// missing, but nothing may get lost.
    fn restore(version: u16, state: &Bytes) -> Result<Self, RestoreError> {
        if version != Self::VERSION {
            return Err(RestoreError(format!(
                "{} has version {version}, but this binary reads version {}",
                Self::KIND,
                Self::VERSION
            )));
        }
        snapshot::read_state::<Self>(state)
            .map_err(|reason| RestoreError(format!("{}: {reason}", Self::KIND)))
    }
}

/// Encoder and decoder of a kind.
pub(crate) type CodecOf<R> = Codec<<R as Resource>::Operations, R>;

/// Returns the name of a kind as users see it. The prefix `std/` only keeps Atomix' own kinds apart from
/// those of programs, so it is removed.
pub(crate) fn kind_name(kind: &str) -> &str {
    kind.strip_prefix("std/").unwrap_or(kind)
}

/// What happens to a resource after a request to delete it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletion {
    /// The resource is deleted at once.
    Now,
    /// The resource is in use and stays unchanged.
    InUse,
    /// The resource stays until it calls [`Context::finish_deletion`].
    Later,
}

/// The event type of a resource that publishes no events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoEvent {}

/// The configuration of a new resource is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the configuration is invalid")]
pub struct BadConfiguration;

/// Returns whether a panic in the code of this kind stops only the resource. Atomix's own kinds lack this
/// protection, because it costs a second copy of the state, and a journal of calls.
#[inline]
pub(crate) fn is_user_defined(kind: &str) -> bool {
    // Each command asks several times. Patterns need no call of `memcmp`.
    !matches!(kind.as_bytes(), [b's', b't', b'd', b'/', ..] | b"map" | b"lock")
}

/// Returns how a command changes the size of the state.
pub(crate) fn growth<R: Resource>(number: u16, body: &Bytes) -> Growth {
    let closes = R::Operations::CLOSE == Some(number);
    if closes || R::COMMANDS_THAT_FREE.contains(&number) || (R::HOOKS.is_removal)(number, body) {
        Growth::Frees
    } else if R::COMMANDS_OF_READERS.contains(&number) {
        Growth::Reads
    } else if R::Operations::FLAGGED.without_data.contains(&number) {
        Growth::Passing
    } else {
        Growth::Stores
    }
}
