//! What only Atomix's own kinds tell the registry and their handles.

use std::io::Read;

use atomix_protocol::feature::Feature;
use atomix_protocol::{ClusterTime, Index, Sequence, SessionId};
use atomix_session::QueueGauges;
use bytes::Bytes;

use super::context::{Caller, Context};
use super::resource::Resource;
use super::size::{Measure, SizeChange, StateSize};
use crate::state::delegation::Holdable;
use crate::state::footprint::{KeysRead, KeysWritten};
use crate::wire::fencing::FenceRefusal;

/// Returns what the reply of a query depends on, from its number, its body and perhaps its reply. `None` stands
/// for the whole state.
pub(crate) type KeysReadBy = fn(u16, &Bytes, Option<&[u8]>) -> Option<KeysRead>;

/// Decides about a token. `None` leaves that to [`Resource::held_tokens`].
type JudgeToken<R> = fn(&R, Index) -> Option<Result<(), FenceRefusal>>;

/// Takes a configuration. The last argument tells which features are on.
type Reconfigure<R> = fn(&mut R, <R as Resource>::Configuration, &dyn Fn(Feature) -> bool);

/// Predicts the effect of a command on the size, from its caller, its number and its body.
type PredictChange<R> = fn(&R, Measure, Caller, u16, &Bytes) -> Option<SizeChange>;

/// Reads a state of this many bytes.
type ReadInPieces<R> = fn(&mut dyn Read, u64) -> Result<R, &'static str>;

/// The hooks of a kind. A kind sets those that it needs, and takes the rest from [`Hooks::NONE`].
#[derive(Debug)]
pub struct Hooks<R: Resource> {
    /// Returns the size of the state, at the cost of reading a few counters. Without it, servers measure the
    /// state.
    pub state_size: Option<fn(&R) -> StateSize>,
    /// Returns whether the arguments of a command make it one that only removes data.
    pub is_removal: fn(u16, &Bytes) -> bool,
    /// Returns what a command would do to the size of the current state. With `None`, a command that stores
    /// counts with its length. A command that adds memory by this answer stores, whatever its flags say. Only the
    /// leader calls this, near a quota.
    pub size_change: PredictChange<R>,
    /// Returns the request that a command completes. Its reply must be whether that request had a grant.
    pub completed_request: fn(u16, &Bytes) -> Option<Sequence>,
    /// No replicated state depends on this.
    pub keys_read: KeysReadBy,
    /// Returns what a command changes. No replicated state depends on this.
    pub keys_written: fn(u16, &Bytes) -> KeysWritten,
    /// Returns a shorter reply for the receipt of a command, if gateways need only a part of it. Replicas keep
    /// the result, so it never changes after a release.
    pub reply_for_receipt: fn(u16, &[u8]) -> Option<Bytes>,
    /// Returns whether the command with this number, which was just applied, has written to a resource that was
    /// unwritten before. Until then, servers remove the resource when it is unused, and a client that recovers
    /// creates it again. This is for kinds without a configuration that were released without
    /// [`Resource::IS_REMOVED_UNUSED`].
    pub has_written: Option<fn(&R, u16) -> bool>,
    /// Decides about the token of a [fenced](crate::fencing) command, if tokens are not indexes of entries.
    pub judge_token: JudgeToken<R>,
    /// Returns the request whose grant has a token, so that a transaction can complete it for its session.
    pub request_of_token: fn(&R, Index) -> Option<Caller>,
    /// Gets the configuration of a client that opens the resource while no session has it open. The recovery of
    /// a client does not count. This is for a kind that was released without keeping its configuration while it
    /// is unused.
    pub opened_unused: Option<Reconfigure<R>>,
    /// Learns that a client has closed its session, before [`Resource::session_ended`]. It is not called after
    /// an expiry.
    pub session_closes: Option<fn(&mut R, SessionId)>,
    /// Learns of the first entry of a leader, before the timers of that entry fire.
    pub leader_changed: Option<fn(&mut R, &mut Context<'_>)>,
    /// Takes the place of [`Resource::cluster_restored`]. It also gets the first index of the new log.
    pub restored_at: Option<fn(&mut R, Index, u64)>,
    /// Returns the numbers of a queue at a time, for metrics and `atomix doctor`. It must not panic.
    pub queue_gauges: fn(&R, ClusterTime) -> Option<QueueGauges>,
    /// Lets [delegated sessions](crate::delegation) hold the kind's grants.
    pub holdable: Option<Holdable<R>>,
    /// Learns that a waiting request has become [absent](crate::delegation), or has returned. Grants what is
    /// possible now. A holdable kind needs it if its requests wait in [`Grants`](crate::grant::Grants).
    pub presence_changed: Option<fn(&mut R, &mut Context<'_>)>,
    /// [`Hooks::IN_PIECES`] for a kind whose state can be large. It takes the place of [`Resource::restore`].
    pub read_in_pieces: Option<ReadInPieces<R>>,
}

impl<R: Resource> Hooks<R> {
    /// The hooks of a program's own kind.
    pub const NONE: Self = Hooks {
        state_size: None,
        is_removal: |_, _| false,
        size_change: |_, _, _, _, _| None,
        completed_request: |_, _| None,
        keys_read: |_, _, _| None,
        keys_written: |command, _| {
            if R::COMMANDS_OF_READERS.contains(&command) {
                KeysWritten::Nothing
            } else {
                KeysWritten::Unknown
            }
        },
        reply_for_receipt: |_, _| None,
        has_written: None,
        judge_token: |_, _| None,
        request_of_token: |_, _| None,
        opened_unused: None,
        session_closes: None,
        leader_changed: None,
        restored_at: None,
        queue_gauges: |_, _| None,
        holdable: None,
        presence_changed: None,
        read_in_pieces: None,
    };

    /// Decodes the state while it is read.
    pub const IN_PIECES: Option<ReadInPieces<R>> = Some(super::pieces::read_in_pieces::<R>);
}
