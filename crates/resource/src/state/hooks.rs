//! Extra callbacks that only built-in resource types provide to the registry and to handles.

use std::io::Read;
use std::time::Duration;

use atomix_protocol::feature::Feature;
use atomix_protocol::{ClusterTime, Index, Sequence, SessionId};
use atomix_session::{JournalGauges, QueueGauges};
use bytes::Bytes;

use super::context::{Caller, Context};
use super::resource::Resource;
use super::size::{Measure, SizeChange, StateSize};
use crate::state::delegation::Holdable;
use crate::state::footprint::{KeysRead, KeysWritten};
use crate::wire::fencing::FenceRefusal;
use crate::wire::grant::Wait;

/// Returns the keys that a query's response depends on, given the query's number, its body and its response
/// if known. `None` stands for the whole state.
pub(crate) type KeysReadBy = fn(u16, &Bytes, Option<&[u8]>) -> Option<KeysRead>;

/// Accepts or rejects a fencing token. `None` leaves the decision to [`Resource::held_tokens`].
type JudgeToken<R> = fn(&R, Index) -> Option<Result<(), FenceRefusal>>;

/// Applies a new configuration to the state. The last argument reports whether a feature is enabled.
type Reconfigure<R> = fn(&mut R, <R as Resource>::Configuration, &dyn Fn(Feature) -> bool);

/// Revokes the grant of one request, and returns how much longer than usual its holder may need to release
/// it.
type RevokeOne<R> = fn(&mut R, &mut Context<'_>, Caller) -> Duration;

/// Predicts how a command would change the state's size, given the command's caller, number and body.
type PredictChange<R> = fn(&R, Measure, Caller, u16, &Bytes) -> Option<SizeChange>;

/// Decodes a state from a stream, given the state's length in bytes.
type ReadInPieces<R> = fn(&mut dyn Read, u64) -> Result<R, &'static str>;

/// Optional callbacks through which a built-in resource type supports additional features of the registry and
/// of handles.
///
/// A resource type sets the hooks that it needs, and takes the rest from [`Hooks::NONE`].
#[derive(Debug)]
pub struct Hooks<R: Resource> {
    /// Called right after [`Resource::create`], with the number of the entry that creates the resource.
    pub created: Option<fn(&mut R, Index)>,
    /// Returns the size of the state cheaply, from counters that the state maintains. Without this hook, the
    /// servers measure the state by encoding it.
    pub state_size: Option<fn(&R) -> StateSize>,
    /// Returns whether a command only removes data. Use this hook when the answer depends on the command's
    /// arguments.
    pub is_removal: fn(u16, &Bytes) -> bool,
    /// Predicts how a command would change the size of the current state. Only the leader calls this hook,
    /// and only when the state is close to a quota or the disk is full or backlogged.
    ///
    /// If the hook returns `None`, a command that stores data is assumed to add its own length. If the hook
    /// predicts that a command adds memory, the command counts as storing data regardless of its flags.
    pub size_change: PredictChange<R>,
    /// Identifies the commands that complete an earlier request, as when a worker finishes a task that it
    /// took. Returns the sequence number of that request, or `None` for other commands.
    ///
    /// The response to such a command must say whether the request still held what it was granted.
    pub completed_request: fn(u16, &Bytes) -> Option<Sequence>,
    /// Returns the keys that a query's response depends on, so that a client can predict conflicts. `None`
    /// stands for the whole state. No replicated state depends on the result.
    pub keys_read: KeysReadBy,
    /// Returns the keys that a command changes, so that a client can predict conflicts. No replicated state
    /// depends on the result.
    pub keys_written: fn(u16, &Bytes) -> KeysWritten,
    /// Shortens a command's response before it is stored in an idempotency record. Use this hook when
    /// gateways need only part of the response.
    ///
    /// The result is replicated, so you must never change it after a release.
    pub reply_for_record: fn(u16, &[u8]) -> Option<Bytes>,
    /// Returns whether the command that was just applied was the first write to the resource. The hook
    /// receives the command's operation number.
    ///
    /// Until that first write, the servers remove the resource when it is unused, and a client that recovers
    /// its session creates it again. This hook is for resource types that have no configuration and were
    /// released without [`Resource::IS_REMOVED_UNUSED`].
    pub has_written: Option<fn(&R, u16) -> bool>,
    /// Accepts or rejects the token of a [fenced](crate::fencing) command, for resource types whose tokens
    /// aren't log indexes. `None` leaves the decision to [`Resource::held_tokens`].
    pub judge_token: JudgeToken<R>,
    /// Finds the request that holds the task with the given token. A gateway's transaction needs this hook to
    /// complete a task on behalf of the delegated session that took it.
    pub request_of_token: fn(&R, Index) -> Option<Caller>,
    /// Lets an operator revoke a grant without affecting the earlier grants of the same session. The registry
    /// notifies the holder. A resource type that sets this hook must also set `is_revoked`.
    pub revoke_one: Option<RevokeOne<R>>,
    /// Returns whether the grant of a request was revoked.
    pub is_revoked: Option<fn(&R, Caller) -> bool>,
    /// Called when a client opens the resource while no other session has it open. The hook receives that
    /// client's configuration. It isn't called when a client reopens the resource during session recovery.
    ///
    /// This hook is for resource types that used to be removed while unused, and whose applications therefore
    /// expect the next client to choose the configuration.
    pub opened_unused: Option<Reconfigure<R>>,
    /// Called before [`Resource::session_ended`] when a client closes its session. It isn't called when a
    /// session expires.
    pub session_closes: Option<fn(&mut R, SessionId)>,
    /// Called for the first log entry of a new leader, before any timers fire in that entry.
    pub leader_changed: Option<fn(&mut R, &mut Context<'_>)>,
    /// Called instead of [`Resource::cluster_restored`], with the first index of the new log as an additional
    /// argument.
    pub restored_at: Option<fn(&mut R, Index, u64)>,
    /// Called before a restore advances cluster time by the given amount (T4). The resource must postpone the
    /// deadlines that a client may have extended since the backup.
    pub before_time_skip: Option<fn(&mut R, &mut Context<'_>, Duration)>,
    /// Returns how long a command waits, if it requests a grant that its client has to release. The leader
    /// rejects a request that would time out during the waiting period after a restore (S13).
    pub wait_of: fn(u16, &Bytes) -> Option<Wait>,
    /// Returns a queue's statistics at the given time, for metrics and `atomix doctor`. This hook must not
    /// panic.
    pub queue_gauges: fn(&R, ClusterTime) -> Option<QueueGauges>,
    /// Returns a journal's statistics at the given time, for metrics. This hook must not panic.
    pub journal_gauges: fn(&R, ClusterTime) -> Option<JournalGauges>,
    /// Makes every leader accept commands of up to [`COMMAND_BYTES_MAX`](crate::limits::COMMAND_BYTES_MAX),
    /// whatever its own limit is. Use this if another system's API determines the size of the commands.
    pub has_large_commands: bool,
    /// Allows [delegated sessions](crate::delegation) to hold this resource type's locks or permits.
    pub holdable: Option<Holdable<R>>,
    /// Returns what a delegated session may claim because of one of its grants, such as the shards of a
    /// member. The resource must publish an event to that session when it has something new to offer.
    ///
    /// Delegated sessions can only use a type with this hook once [`Feature::HttpShards`] is enabled.
    pub offers: Option<fn(&R, Caller) -> Bytes>,
    /// Called when a gateway stops polling for a waiting request, which makes it [absent](crate::delegation),
    /// or starts again. The resource should then grant any requests that can proceed.
    ///
    /// A resource type that sets `holdable` needs this hook if its requests wait in
    /// [`Grants`](crate::grant::Grants).
    pub presence_changed: Option<fn(&mut R, &mut Context<'_>)>,
    /// Returns whether a session takes part in a resource whose clients act without sending commands, as on a
    /// message bus. The session may continue only while its client has [`Resource::RIGHT`].
    ///
    /// The state of such a resource tells a client how to take part, so read permission allows only the
    /// commands that [free](Resource::COMMANDS_THAT_FREE) something.
    pub takes_part: Option<fn(&R, SessionId) -> bool>,
    /// Decodes the state from a stream, in place of [`Resource::restore`]. Set this to [`Hooks::IN_PIECES`]
    /// if the state can be large.
    pub read_in_pieces: Option<ReadInPieces<R>>,
}

impl<R: Resource> Hooks<R> {
    /// The default hooks, which custom resource types use.
    pub const NONE: Self = Hooks {
        created: None,
        state_size: None,
        is_removal: |_, _| false,
        size_change: |_, _, _, _, _| None,
        has_large_commands: false,
        completed_request: |_, _| None,
        keys_read: |_, _, _| None,
        keys_written: |command, _| {
            if R::COMMANDS_OF_READERS.contains(&command) {
                KeysWritten::Nothing
            } else {
                KeysWritten::Unknown
            }
        },
        reply_for_record: |_, _| None,
        has_written: None,
        judge_token: |_, _| None,
        request_of_token: |_, _| None,
        revoke_one: None,
        is_revoked: None,
        opened_unused: None,
        session_closes: None,
        leader_changed: None,
        restored_at: None,
        before_time_skip: None,
        wait_of: |_, _| None,
        queue_gauges: |_, _| None,
        journal_gauges: |_, _| None,
        holdable: None,
        offers: None,
        presence_changed: None,
        takes_part: None,
        read_in_pieces: None,
    };

    /// A value for `read_in_pieces` that decodes the state while it is being read.
    pub const IN_PIECES: Option<ReadInPieces<R>> = Some(super::pieces::read_in_pieces::<R>);
}
