//! The `Resource` trait, which the state of every resource implements.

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

/// The replicated state of a resource, implemented as a deterministic state machine.
///
/// The [`#[resource]`](macro@crate::resource) attribute implements this trait for you. If you implement it by
/// hand, list your operations in [`Resource::Operations`], and implement [`Apply`](crate::Apply) for each
/// command and [`Answer`](crate::Answer) for each query. This trait covers everything else: creation,
/// deletion, snapshots, timers and cleanup after sessions.
///
/// # Determinism
///
/// Every server has its own copy of the state, and makes the same calls on it in the same order, on one
/// thread. The result of a call must depend only on the state and the arguments. If it depends on a system
/// clock, the operating system's random numbers, the order of a hash map or a file, the copies diverge. Use
/// [`Context::time`] and [`Context::random`] instead.
///
/// The servers compare their copies to detect divergence. If they find three or more different states, and
/// none of those states can be shared by a majority of the voters, they stop the resource.
///
/// # Errors and panics
///
/// If a command of a custom resource returns `Err`, the servers roll back its changes, events and timers,
/// unless it has the `checks_first` [flag](crate::operations).
///
/// If a command or callback of a custom resource panics, the resource stops on all servers, and nothing else
/// is affected. See [`Resource::REVISION`] for how to resume a stopped resource.
///
/// To be able to roll back a call, each server clones the state from time to time, and replays the later
/// calls on that clone. A clone therefore must not share mutable data with the original.
///
/// # Snapshots
///
/// Snapshots use `Clone` and serde. If a command arrives while a snapshot is being written, the server has to
/// clone the state first. You should therefore keep anything that can grow large in an [`imbl::OrdMap`],
/// which is cheap to clone (see [`ordered`](crate::ordered)).
///
/// Equal states must serialize to equal bytes, so you must use only containers that have a defined order.
pub trait Resource: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The name of the resource type, which appears in requests, snapshots and error messages.
    ///
    /// The name must be unique among the resource types of a cluster, and you must never change it.
    const KIND: &'static str;

    /// The version of the format in which the state is stored in snapshots.
    ///
    /// If you change the format, you must increase this version and override [`Resource::restore`] so that it
    /// can read the older formats.
    const VERSION: u16 = 1;

    /// The code revision, which lets all servers switch to new behavior at the same log entry.
    ///
    /// Increase the revision when you change what a deployed operation does, and put the change behind a
    /// check of [`Context::revision`]. Once all servers have run a revision, a server that has an older one
    /// stops.
    ///
    /// You must also increase the revision when you fix a bug that stopped the resource. An operator can
    /// resume a stopped resource only after all servers have a higher revision than they had when it stopped.
    const REVISION: u16 = 1;

    /// Whether the servers may remove the resource while no session has it open.
    ///
    /// Set this to `true` if [`Resource::is_idle`] can return `true`. A client that recovers its session then
    /// creates the resource again if it was removed.
    const IS_REMOVED_UNUSED: bool = false;

    /// The permission that a client needs to create the resource and to send it commands.
    ///
    /// Queries require only [`Right::Read`]. Permissions apply only if the cluster has [ACL
    /// rules](crate::permissions).
    const RIGHT: Right = Right::Write;

    /// The numbers of the commands that require only [`Right::Read`].
    ///
    /// These should be commands that start or stop a watch, or that release something that the caller holds.
    /// The default is the commands that have the `for_readers` [flag](crate::operations).
    const COMMANDS_OF_READERS: &'static [u16] = Self::Operations::FLAGGED.for_readers;

    /// The numbers of the commands that only remove data or release something.
    ///
    /// The cluster accepts these commands even when its state has reached the quota or its disks are full.
    /// The default is the commands that have the `frees` [flag](crate::operations).
    const COMMANDS_THAT_FREE: &'static [u16] = Self::Operations::FLAGGED.frees;

    /// The numbers of the commands that may appear several times in one [transaction](crate::transaction).
    ///
    /// A transaction can contain at most one of the other commands for each resource.
    ///
    /// All commands of a transaction have the same [index](Context::index) and the same
    /// [caller](crate::CommandContext::caller). You must not list a command that uses either of them as a
    /// unique ID.
    ///
    /// The default is the commands that have the `repeatable` [flag](crate::operations).
    const REPEATABLE_COMMANDS: &'static [u16] = Self::Operations::FLAGGED.repeatable;

    /// Whether commands may call [`confirm_delivery`](crate::CommandContext::confirm_delivery) to make a
    /// writer wait until clients have received its events.
    ///
    /// If this is `true`, a read-only client could delay writers. A session that opens the resource with only
    /// read permission therefore has its timeout limited to the `reader-session-timeout` setting.
    ///
    /// The default for custom resource types is `true`. You can set it to `false` if none of your commands
    /// waits for its events to be delivered.
    const CONFIRMS_DELIVERY: bool =
        !matches!(Self::KIND.as_bytes(), [b's', b't', b'd', b'/', ..] | b"map" | b"lock");

    /// Additional callbacks that only the built-in resource types use.
    #[doc(hidden)]
    const HOOKS: Hooks<Self> = Hooks::NONE;

    /// The resource's commands and queries, as declared with [`operations!`](crate::operations).
    type Operations: Operations<Self>;

    /// The options that a client passes when it creates the resource. They can't be changed later.
    ///
    /// Use `()` if the resource has no options.
    type Configuration: Serialize + DeserializeOwned + Default;

    /// The type of the events that the resource publishes with [`Context::publish`].
    ///
    /// Use [`NoEvent`] if the resource publishes none. Events are part of the wire format, so you must add
    /// new variants at the end of an enum, and never change a variant that you have deployed.
    type Event: Serialize + DeserializeOwned + Send + 'static;

    /// Creates the initial state of a new resource.
    ///
    /// # Errors
    /// Return [`BadConfiguration`] if the configuration is invalid. The resource is then not created.
    fn create(configuration: Self::Configuration) -> Result<Self, BadConfiguration>;

    /// Called when a session that had the resource open closes or expires, so that you can release what the
    /// session held.
    ///
    /// Each call must do a bounded amount of work. The servers keep calling this method in later log entries
    /// until it returns [`Slice::Done`].
    ///
    /// Timers can fire, and commands from other sessions can arrive, both before the first call and between
    /// calls. You must therefore check [`Context::has_ended`] before you grant anything to a session.
    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        let _ = (cx, session);
        Slice::Done
    }

    /// Called when a timer that this resource set fires.
    fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        let _ = (cx, timer);
    }

    /// Called when a new cluster is created from a backup or data directory that contains this state.
    ///
    /// Clients may have seen newer states in the old cluster. If they could remember the value of one of your
    /// counters, such as a version number, you should add `skipped` to that counter so that no value is
    /// issued twice.
    ///
    /// `skipped` is the number of entry numbers that the new cluster jumps over. It is larger than the number
    /// of entries that the old cluster can have written after this state. If you restore the same backup
    /// again later, `skipped` is larger still.
    ///
    /// This method is called once, before any server of the new cluster starts.
    ///
    /// It isn't called for a resource that is stopped in the backup, or if you put back old copies of all
    /// data directories instead of restoring.
    fn cluster_restored(&mut self, skipped: u64) {
        let _ = skipped;
    }

    /// Called when a client asks to delete the resource, and decides whether the deletion can go ahead.
    ///
    /// By default, the resource is deleted as soon as this method returns. Sessions that have it open then
    /// get [`ResourceError::Deleted`](crate::ResourceError::Deleted) from their next operation.
    ///
    /// A resource that works like a lock must not be deleted while it has a holder. Otherwise, a new resource
    /// at the same path could grant the same lock to another session. While there is a holder, such a
    /// resource must respond as follows:
    ///
    /// - If `force` is `false`, return [`Deletion::InUse`].
    /// - If `force` is `true`, revoke everything that is held, stop granting requests, and return
    ///   [`Deletion::Later`]. When the last holder is gone, call [`Context::finish_deletion`].
    fn deletion_asked(&mut self, cx: &mut Context<'_>, force: bool) -> Deletion {
        let _ = (cx, force);
        Deletion::Now
    }

    /// Returns whether the resource contains nothing that a future client would miss.
    ///
    /// The servers remove an idle resource once no session has it open. If you override this method, you must
    /// also set [`Resource::IS_REMOVED_UNUSED`].
    fn is_idle(&self) -> bool {
        false
    }

    /// Returns the fencing tokens of the current holders, or `None` if the resource has no tokens or doesn't
    /// report them.
    ///
    /// The servers accept a [fenced](crate::fencing) command as long as its token is in this list.
    /// [`serve_grants!`](crate::serve_grants) implements this method for you.
    ///
    /// All servers must return the same result, even during a rolling upgrade. You can therefore add this
    /// method to a deployed resource type only while no client uses its tokens.
    fn held_tokens(&self) -> Option<Vec<Index>> {
        None
    }

    /// Adds the sessions that hold, wait for or watch this resource to `list`, so that operators can see
    /// them.
    ///
    /// `atomix holders` and `atomix session show` display these sessions along with their clients and
    /// durations. Only the leader calls this method, and only on request, so you can safely add it to a
    /// deployed resource type.
    ///
    /// [`serve_grants!`](crate::serve_grants) implements this method for you. If you implement it yourself,
    /// you can use the `list_in` methods of [`WaitQueue`](crate::parts::WaitQueue) and
    /// [`Watchers`](crate::parts::Watchers).
    fn participants(&self, list: &mut Participants) {
        let _ = list;
    }

    /// Returns the request and fencing token of each lock or permit that an operator can
    /// [revoke](crate::revocation), or `None` if the resource doesn't support revocation.
    ///
    /// If `session` is set, you may leave out what other sessions hold. A revoked lock or permit still counts
    /// as held until its holder releases it.
    ///
    /// [`serve_grants!`](crate::serve_grants) implements both this method and [`Resource::revoke_grants`].
    /// All servers must return the same result. If you add the two methods to a deployed resource type, you
    /// must not revoke anything until every server has them.
    fn revocable_grants(&self, session: Option<SessionId>) -> Option<Vec<(Caller, Index)>> {
        let _ = session;
        None
    }

    /// Called when an operator revokes the locks or permits of `session` whose tokens are at most `through`.
    ///
    /// The resource must notify the session. It must also keep treating the locks or permits as held until
    /// the session releases them or ends.
    fn revoke_grants(&mut self, cx: &mut Context<'_>, session: SessionId, through: Index) {
        let _ = (cx, session, through);
    }

    /// Decodes the state from a snapshot that was written with the given [`Resource::VERSION`].
    ///
    /// The default implementation accepts only the current version.
    ///
    /// # Errors
    /// Fails if the version isn't supported, or if encoding the decoded state wouldn't produce exactly the
    /// same bytes. [`Encoding::SelfDescribing`](crate::Encoding::SelfDescribing) is more lenient: fields that
    /// have a default may be missing, but decoding still fails if it would drop any data.
    fn restore(version: u16, state: &Bytes) -> Result<Self, RestoreError> {
        if version != Self::VERSION {
            return Err(RestoreError(format!(
                "{} uses format version {version}, but this binary supports version {}",
                Self::KIND,
                Self::VERSION
            )));
        }
        snapshot::read_state::<Self>(state)
            .map_err(|reason| RestoreError(format!("{}: {reason}", Self::KIND)))
    }
}

/// The encoder and decoder for the resource type `R`.
pub(crate) type CodecOf<R> = Codec<<R as Resource>::Operations, R>;

/// Returns the name of a resource type as it is shown to users. The `std/` prefix is removed, because it only
/// serves to keep built-in names from colliding with custom ones.
pub(crate) fn kind_name(kind: &str) -> &str {
    kind.strip_prefix("std/").unwrap_or(kind)
}

/// A resource's response to a request to delete it, as returned by [`Resource::deletion_asked`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletion {
    /// The resource is deleted immediately.
    Now,
    /// The resource is in use, so it is not deleted.
    InUse,
    /// The resource will be deleted when it calls [`Context::finish_deletion`].
    Later,
}

/// The event type of a resource that publishes no events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoEvent {}

/// The error that [`Resource::create`] returns to reject an invalid configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the configuration is invalid")]
pub struct BadConfiguration;

/// Returns whether `kind` is a custom resource type rather than a built-in one.
///
/// A panic in a custom resource stops only that resource (M5). Built-in types don't have this protection,
/// because it costs a second copy of the state and a journal of calls.
#[inline]
pub(crate) fn is_user_defined(kind: &str) -> bool {
    // This runs several times per command. Matching on bytes avoids a call to `memcmp`.
    !matches!(kind.as_bytes(), [b's', b't', b'd', b'/', ..] | b"map" | b"lock")
}

/// Classifies a command by how it can affect the size of the state.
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
