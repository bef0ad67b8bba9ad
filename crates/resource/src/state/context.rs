//! The contexts through which a resource interacts with the cluster while it handles a call.
//!
//! A resource must be deterministic, so a context offers no system clock and no I/O. Its time and random
//! numbers come from the log, and are the same on every server.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use atomix_protocol::feature::Feature;
use atomix_protocol::{ClusterTime, Index, InstanceId, ResourceId, Sequence, SessionId};
use atomix_session::{EVENT_ROOM, TimerId, Timers};
use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use rand::rngs::Xoshiro256PlusPlus;
use serde::{Deserialize, Serialize};

use super::garbage::Garbage;
use super::recorder::Recorder;
use crate::encoding::Encoding;
use crate::server::delegation::table::Delegations;
use crate::server::revocation::Revocations;
use crate::state::audit_log;
use crate::state::delegation::Absence;
use crate::state::fencing::TokenCheck;

/// The recipients of an event.
type Instances = Vec<(SessionId, InstanceId)>;

/// The session layer's context for one log entry, as a trait object.
///
/// Without this trait, [`Context`] would need a second lifetime parameter for [`atomix_session::Context`],
/// and every resource author would have to write it out.
pub(crate) trait AnyEntryContext: fmt::Debug {
    fn index(&self) -> Index;
    fn time(&self) -> ClusterTime;
    fn is_on(&self, feature: Feature) -> bool;
    fn timeout_of(&self, session: SessionId) -> Option<Duration>;
    fn timers(&mut self) -> &mut Timers;
    fn publish(&mut self, to: Instances, body: Bytes);
    fn publish_optional(&mut self, to: Instances, body: Bytes) -> Instances;
    fn backlog_bytes(&self, session: SessionId) -> u64;
    fn is_congested(&self, session: SessionId) -> bool;
    /// Returns the total size of the events that this log entry has published so far, in bytes. Returns zero
    /// until the [`EVENT_ROOM`] feature is enabled.
    fn entry_event_bytes(&mut self) -> u64;
    fn intervene(&mut self, intervention: atomix_session::Intervention);
    fn confirm_delivery(&mut self);
    fn random(&mut self) -> &mut Xoshiro256PlusPlus;
}

impl AnyEntryContext for atomix_session::Context<'_> {
    fn intervene(&mut self, intervention: atomix_session::Intervention) {
        atomix_session::Context::intervene(self, intervention);
    }

    fn index(&self) -> Index {
        atomix_session::Context::index(self)
    }

    fn time(&self) -> ClusterTime {
        atomix_session::Context::time(self)
    }

    fn is_on(&self, feature: Feature) -> bool {
        self.level(feature.name()) > 0
    }

    fn timeout_of(&self, session: SessionId) -> Option<Duration> {
        atomix_session::Context::timeout_of(self, session)
    }

    fn timers(&mut self) -> &mut Timers {
        atomix_session::Context::timers(self)
    }

    fn publish(&mut self, to: Instances, body: Bytes) {
        atomix_session::Context::publish(self, to, body);
    }

    fn publish_optional(&mut self, to: Instances, body: Bytes) -> Instances {
        atomix_session::Context::publish_optional(self, to, body)
    }

    fn backlog_bytes(&self, session: SessionId) -> u64 {
        self.backlog(session).bytes
    }

    fn is_congested(&self, session: SessionId) -> bool {
        self.backlog(session).bytes >= atomix_protocol::limits::ROOM_BYTES / 2 && self.level(EVENT_ROOM) > 0
    }

    fn entry_event_bytes(&mut self) -> u64 {
        if self.level(EVENT_ROOM) > 0 { self.published_bytes() } else { 0 }
    }

    fn confirm_delivery(&mut self) {
        atomix_session::Context::confirm_delivery(self);
    }

    fn random(&mut self) -> &mut Xoshiro256PlusPlus {
        atomix_session::Context::random(self)
    }
}

/// The work done so far in one call to a resource. [`Deadlines`](crate::parts::Deadlines) uses these counters
/// to decide when to stop expiring keys.
#[derive(Debug, Default)]
pub(crate) struct Work {
    /// The number of keys that expired during the call.
    pub(crate) deadlines: usize,
    /// The total size of the events that the call published, in bytes.
    pub(crate) event_bytes: usize,
}

/// The context that a resource's code receives while it handles a command or a callback.
///
/// The context provides the time, timers, events and random numbers. Unlike the system's clock and random
/// numbers, everything that it returns is the same on every server.
// When a call is replayed (M9), the fields that refer to the registry are empty. Any method that returns a
// value based on those fields must therefore pass the value through `recorder`.
#[derive(Debug)]
pub struct Context<'a> {
    pub(crate) entry: &'a mut dyn AnyEntryContext,
    /// The encoding of this resource's type.
    pub(crate) encoding: Encoding,
    /// Whether to encode responses and events that are nested too deeply for clients to decode. If this is
    /// `true`, the client reports the error. Otherwise, encoding such a value panics.
    pub(crate) allows_oversize: bool,
    /// The code revision of this resource's type that all servers agreed on.
    pub(crate) revision: u16,
    /// Records the values that this context returns, or plays them back during a replay. `None` for built-in
    /// resource types, whose calls are never replayed.
    pub(crate) recorder: Option<&'a Recorder>,
    pub(crate) work: Work,
    pub(crate) resource: ResourceId,
    /// The resource's path, for the audit log. Empty during a replay, which logs nothing.
    pub(crate) path: &'a str,
    /// The IDs of all existing resources.
    pub(crate) alive: &'a OrdSet<ResourceId>,
    /// The resource that set each pending timer.
    pub(crate) timers: &'a mut OrdMap<TimerId, ResourceId>,
    /// The sessions that have ended but aren't fully cleaned up yet.
    pub(crate) ending: &'a OrdMap<SessionId, Option<ResourceId>>,
    /// Used to check whether a session was expelled.
    pub(crate) revocations: &'a Revocations,
    /// Used to check whether a delegated session's request is *absent*, meaning that no gateway is polling
    /// for it.
    pub(crate) delegations: &'a Delegations,
    /// Set to `true` to have the registry delete the resource after this call.
    pub(crate) finished: &'a mut bool,
    /// Set to `true` when the resource issues a fencing token during this call.
    pub(crate) has_granted: &'a mut bool,
    /// The sessions that the resource passed to `enforce_revocation` during this call, each with its highest
    /// revoked token.
    pub(crate) overdue: &'a mut Vec<(SessionId, Index)>,
    /// The requests that the current transaction will complete if it commits.
    pub(crate) completions: &'a [Caller],
    pub(crate) garbage: &'a mut Garbage,
    /// The result of checking the command's fencing token with the lock that issued it. `None` if the
    /// registry didn't check the token.
    pub(crate) checked: Option<TokenCheck>,
}

impl Context<'_> {
    /// Returns the number of the log entry that is being applied.
    ///
    /// Numbers only increase, but they don't start at one and can skip ahead. They are therefore usually
    /// higher than the log indexes in a server's status.
    #[must_use]
    pub fn index(&self) -> Index {
        self.entry.index()
    }

    /// Returns this resource type's current [code revision](crate::Resource::REVISION). This is the revision
    /// that all servers had agreed on before the current log entry.
    ///
    /// The revision is at least 1, and it never decreases. When you change what a deployed operation does,
    /// put the new behavior behind a check such as `if cx.revision() >= 2`. All servers then switch at the
    /// same entry, even if they replay the log after a restart.
    #[must_use]
    pub fn revision(&self) -> u16 {
        self.revision
    }

    /// Passes a value through the recorder, so that a replay of this call sees the same value as the
    /// original.
    fn recorded(&self, present: u64) -> u64 {
        self.recorder.map_or(present, |recorder| recorder.number(present))
    }

    fn recorded_flag(&self, present: bool) -> bool {
        self.recorded(present.into()) != 0
    }

    /// Issues a fencing token for a lock or permit that this resource is granting now. The token is the index
    /// of the current log entry.
    ///
    /// From then on, the servers reject [fenced](crate::fencing) commands that carry one of this resource's
    /// older tokens, unless [`Resource::held_tokens`](crate::Resource::held_tokens) still lists that token.
    /// If you use [`Grants`](crate::grant::Grants), it calls this method for you.
    pub fn grant_token(&mut self) -> Index {
        *self.has_granted = true;
        self.index()
    }

    /// Returns the cluster time of the log entry that is being applied.
    #[must_use]
    pub fn time(&self) -> ClusterTime {
        self.entry.time()
    }

    /// Returns the ID of this resource.
    ///
    /// IDs are never reused. If you delete a resource and create it again, the new resource has a different
    /// ID.
    #[must_use]
    pub fn resource(&self) -> ResourceId {
        self.resource
    }

    /// Returns whether the resource with this ID currently exists.
    #[must_use]
    pub fn exists(&self, resource: ResourceId) -> bool {
        self.recorded_flag(self.alive.contains(&resource))
    }

    /// Publishes an event to the clients that sent the commands in `to`.
    ///
    /// The event is sent once to each [instance](Caller::instance), even if `to` contains several commands
    /// from that instance. Callers whose session has ended are skipped.
    ///
    /// Events arrive exactly once and in order. An event also arrives before the response to the command that
    /// published it. A client that subscribes with a command therefore misses none of the events that are
    /// published afterward.
    ///
    /// # Panics
    /// Panics if the event can't be serialized, which indicates a bug in the resource.
    pub fn publish<E: Serialize>(&mut self, to: impl IntoIterator<Item = Caller>, event: &E) {
        let to = instances(to);
        if !to.is_empty() {
            let event = self.encode(event);
            self.entry.publish(to, event);
        }
    }

    /// Publishes an event that slow clients are allowed to miss (E7), and returns the instances that missed
    /// it.
    ///
    /// An instance misses the event if its session's outbox has no space for it. The instance gets an empty
    /// event instead, which its handle reports as [`ResourceError::Lagged`](crate::ResourceError::Lagged).
    pub(crate) fn publish_optional<E: Serialize>(
        &mut self,
        to: impl IntoIterator<Item = Caller>,
        event: &E,
    ) -> Instances {
        const {
            assert!(
                size_of::<E>() > 0,
                "an event must not be empty, because clients would mistake it for the end of the stream"
            )
        }
        let to = instances(to);
        if to.is_empty() {
            return to;
        }
        let event = self.encode(event);
        let mut left_out = self.entry.publish_optional(to, event);
        if let Some(recorder) = self.recorder {
            left_out = recorder.instances(&left_out);
        }
        if !left_out.is_empty() {
            self.entry.publish(left_out.clone(), Bytes::new());
        }
        left_out
    }

    /// Drops `value`, which was removed from the state. `bytes` is its approximate size. A large value is
    /// freed on another thread.
    #[doc(hidden)]
    pub fn discard(&mut self, bytes: usize, value: impl Send + Sync + 'static) {
        self.garbage.add(bytes as u64, value);
    }

    /// Returns the total size of a session's unacknowledged events. Only events from earlier log entries
    /// count.
    ///
    /// The size is derived from the log, so it is the same on every server. You can use it to hold back large
    /// events while a client is behind.
    #[must_use]
    pub fn backlog_bytes(&self, session: SessionId) -> u64 {
        self.recorded(self.entry.backlog_bytes(session))
    }

    /// Returns whether a session's [backlog](Context::backlog_bytes) is so large that you should hold back
    /// large events for it.
    ///
    /// Publishing more large events to a congested session could end that session. This method always returns
    /// `false` while any server runs a version of Atomix that doesn't support the check.
    #[must_use]
    pub fn is_congested(&self, session: SessionId) -> bool {
        self.recorded_flag(self.entry.is_congested(session))
    }

    /// Returns the size of the events published so far, in bytes. [`Deadlines`](crate::parts::Deadlines) uses
    /// it to limit how many keys expire in one log entry.
    ///
    /// Once the [`EVENT_ROOM`] feature is enabled, this includes the events that other resources published in
    /// the same log entry, because a client receives all of an entry's events in one frame.
    pub(crate) fn event_bytes(&mut self) -> usize {
        let of_entry = self.entry.entry_event_bytes();
        let of_entry = usize::try_from(self.recorded(of_entry)).unwrap_or(usize::MAX);
        self.work.event_bytes.max(of_entry)
    }

    fn encode<E: Serialize>(&mut self, event: &E) -> Bytes {
        let event =
            self.encoding.encode(event, self.allows_oversize).expect("the type of an event can be encoded");
        self.work.event_bytes += event.len();
        event
    }

    /// Deletes this resource as soon as the current command or callback returns.
    ///
    /// Call this to complete a deletion for which
    /// [`Resource::deletion_asked`](crate::Resource::deletion_asked) returned
    /// [`Deletion::Later`](crate::Deletion::Later).
    pub fn finish_deletion(&mut self) {
        *self.finished = true;
    }

    /// Sets a timer that fires once the cluster time has reached `deadline`, and never earlier.
    ///
    /// When the timer fires, the servers pass the returned ID to
    /// [`Resource::timer_fired`](crate::Resource::timer_fired).
    pub fn set_timer(&mut self, deadline: ClusterTime) -> TimerId {
        let timer = self.entry.timers().set(deadline);
        self.timers.insert(timer, self.resource);
        TimerId(self.recorded(timer.0))
    }

    /// Sets a timer that fires after at least `delay` of cluster time.
    ///
    /// When the timer fires, the servers pass the returned ID to
    /// [`Resource::timer_fired`](crate::Resource::timer_fired).
    pub fn set_timer_after(&mut self, delay: Duration) -> TimerId {
        self.set_timer(self.time().plus(delay))
    }

    /// Cancels one of this resource's timers, and returns whether the timer was still pending.
    ///
    /// If the timer belongs to another resource, this method does nothing and returns `false`.
    pub fn cancel_timer(&mut self, timer: TimerId) -> bool {
        let mut was_pending = false;
        if self.timers.get(&timer) == Some(&self.resource) {
            self.timers.remove(&timer);
            was_pending = self.entry.timers().cancel(timer);
        }
        self.recorded_flag(was_pending)
    }

    /// Returns a random number generator that produces the same numbers on every server.
    ///
    /// The generator is seeded with the entry number of the current log entry.
    ///
    /// To use it, add `rand` 0.10 to your dependencies, and import `rand::RngExt`.
    pub fn random(&mut self) -> &mut Xoshiro256PlusPlus {
        let random = self.entry.random();
        if let Some(recorder) = self.recorder {
            recorder.random(random);
        }
        random
    }

    /// Returns whether a session has ended and is still being cleaned up.
    ///
    /// You must not grant anything to such a session. The result is already `true` before the first call to
    /// [`Resource::session_ended`](crate::Resource::session_ended) for that session.
    #[must_use]
    pub fn has_ended(&self, session: SessionId) -> bool {
        self.recorded_flag(self.ending.contains_key(&session))
    }

    /// Returns whether a session was [expelled](crate::revocation) and is waiting to expire.
    ///
    /// An expelled session keeps what it holds, but its client receives no further updates. You should not
    /// grant anything more to it, because the client would never find out.
    #[must_use]
    pub fn is_expelled(&self, session: SessionId) -> bool {
        self.recorded_flag(self.revocations.is_expelled(session))
    }
}

/// Methods that only the built-in resource types use. Their results aren't recorded for replaying a call.
impl Context<'_> {
    /// Returns whether a feature is enabled as of the current log entry.
    #[doc(hidden)]
    #[must_use]
    pub fn is_on(&self, feature: Feature) -> bool {
        self.entry.is_on(feature)
    }

    /// Returns the timeout of a session, or `None` if the session isn't open.
    #[doc(hidden)]
    #[must_use]
    pub fn timeout_of(&self, session: SessionId) -> Option<Duration> {
        self.entry.timeout_of(session)
    }

    /// Returns `Some` if a waiting request is *absent*, meaning that it belongs to a delegated session and no
    /// gateway is polling for it (L31). Returns `None` if the request can be granted as usual.
    pub(crate) fn absence(&self, request: Caller) -> Option<Absence> {
        let absence = self.delegations.absence(request.session, request.instance)?;
        self.is_on(Feature::AbsentCallers).then_some(absence)
    }

    /// Returns the requests that the current transaction completes, such as a worker's request for the task
    /// that it is finishing.
    ///
    /// The transaction is rolled back if any of these requests no longer holds what it was granted.
    #[doc(hidden)]
    #[must_use]
    pub fn completions(&self) -> &[Caller] {
        self.completions
    }

    /// Requires a session to release the revoked locks or permits whose fencing tokens are at most `through`.
    ///
    /// If the session doesn't release them in time, it is expelled, just as after an operator's
    /// [revocation](crate::revocation).
    #[doc(hidden)]
    pub fn enforce_revocation(&mut self, session: SessionId, through: Index) {
        self.overdue.push((session, through));
    }
}

/// Returns the distinct instances that the callers belong to.
fn instances(callers: impl IntoIterator<Item = Caller>) -> Instances {
    let mut instances: Vec<_> = callers.into_iter().map(|caller| (caller.session, caller.instance)).collect();
    instances.sort_unstable();
    instances.dedup();
    instances
}

/// Identifies a command and the client that sent it.
///
/// Store a `Caller` in your state if you want to send that client events later with [`Context::publish`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Caller {
    /// The session that sent the command.
    pub session: SessionId,
    /// The instance through which the command was sent. An instance is the servers' record that a session
    /// opened the resource.
    pub instance: InstanceId,
    /// The sequence number of the command within its session.
    pub sequence: Sequence,
}

/// The context that a resource's code receives while it applies a command.
///
/// This type dereferences to [`Context`], and additionally identifies the command's
/// [caller](CommandContext::caller).
#[derive(Debug)]
pub struct CommandContext<'a> {
    pub(crate) context: Context<'a>,
    pub(crate) caller: Caller,
}

impl CommandContext<'_> {
    /// Returns the session, instance and sequence number of the command that is being applied.
    #[must_use]
    pub fn caller(&self) -> Caller {
        self.caller
    }

    /// Returns the context that a query from the same caller would have, so that a command can reuse the
    /// code of a query.
    #[must_use]
    pub fn query_context(&self) -> QueryContext {
        let Caller { session, instance, .. } = self.caller;
        QueryContext { index: self.index(), time: self.time(), session, instance, revision: self.revision() }
    }

    /// Asks the clients that receive this command's events to acknowledge them immediately.
    ///
    /// To wait for those acknowledgments, the handle must send the command with
    /// [`Handle::command_delivered`](crate::Handle::command_delivered).
    pub fn confirm_delivery(&mut self) {
        self.context.entry.confirm_delivery();
    }

    /// Adds an audit log record to show that the current command emptied the resource. Does nothing if
    /// `removed` is zero.
    #[doc(hidden)]
    pub fn audit_emptying(&mut self, act: &'static str, removed: usize) {
        if removed > 0 {
            let record = audit_log::record(self.caller.session, act, self.context.path, audit_log::DONE);
            self.context.entry.intervene(record);
        }
    }
}

impl<'a> Deref for CommandContext<'a> {
    type Target = Context<'a>;

    fn deref(&self) -> &Self::Target {
        &self.context
    }
}

impl DerefMut for CommandContext<'_> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.context
    }
}

/// The information about the cluster that is available to a resource while it answers a query.
#[derive(Clone, Copy, Debug)]
pub struct QueryContext {
    /// The number of the last log entry that this server applied.
    pub index: Index,
    /// The cluster time of the last log entry that this server applied.
    ///
    /// The time is at most one second old, unless the disks are full or take longer than that to complete a
    /// write.
    pub time: ClusterTime,
    /// The session that sent the query.
    pub session: SessionId,
    /// The instance through which the query was sent. An instance is the servers' record that a session
    /// opened the resource.
    pub instance: InstanceId,
    /// The code revision that all servers had agreed on as of the last applied log entry.
    pub revision: u16,
}

/// Accessors that match those of [`CommandContext`].
impl QueryContext {
    /// Returns the number of the last log entry that this server applied.
    #[must_use]
    pub fn index(&self) -> Index {
        self.index
    }

    /// Returns the cluster time of the last log entry that this server applied.
    #[must_use]
    pub fn time(&self) -> ClusterTime {
        self.time
    }

    /// Returns the code revision that all servers had agreed on as of the last applied log entry. See
    /// [`Context::revision`] for how to use it.
    #[must_use]
    pub fn revision(&self) -> u16 {
        self.revision
    }
}
