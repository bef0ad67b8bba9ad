//! The replicated state of a value, including its TTL (L11).
//!
//! A conditional write can carry the version that the client read. The write takes effect only if that
//! version is still current, so it never overwrites another client's update (L14).

use std::time::Duration;

use atomix_resource::fencing::{Fences, Guarded};
use atomix_resource::footprint::{Keys, KeysRead, KeysWritten, Precondition};
use atomix_resource::idempotency::changed_reply;
use atomix_resource::parts::{Deadlines, Watchers};
use atomix_resource::reservations::{Reservable, Reservation, Reservations};
use atomix_resource::{
    Answer, Apply, BadConfiguration, Bytes, Caller, CommandContext, Context, Deletion, Hooks, Index, Measure,
    Participants, QueryContext, Resource, SessionId, SizeChange, Slice, StateSize, TimerId, Ttl, decode_as,
    memory,
};
use serde::{Deserialize, Serialize};

use super::op::{
    EndReservation, Get, GetToUpdate, Held, Renew, Reserve, Set, SetKeeping, Swap, TimeLeft, Unwatch,
    ValueEvent, ValueOperations, Watch, When, Written,
};

/// The replicated state of a value, including its expiry time and its watches.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Value {
    held: Option<Held>,
    /// The value's expiry time, if it has a TTL. There is never a deadline while no value is set.
    expiry: Deadlines<()>,
    watchers: Watchers<()>,
    /// The highest fencing token seen so far from each lock that guards the value.
    fences: Fences,
    #[serde(
        default,
        skip_serializing_if = "Reservations::is_empty",
        deserialize_with = "Reservations::read_last"
    )]
    reservations: Reservations,
}

impl Resource for Value {
    const KIND: &'static str = "std/value";
    const HOOKS: Hooks<Self> = Hooks {
        state_size: Some(Self::state_size),
        is_removal: Self::is_removal,
        size_change: Self::size_change,
        keys_read: Self::keys_read,
        keys_written: Self::keys_written,
        reply_for_record: Self::reply_for_record,
        has_written: Some(Self::has_written),
        ..Hooks::NONE
    };
    type Operations = ValueOperations;
    type Configuration = ();
    type Event = ValueEvent;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(Self::default())
    }

    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        match self.reservations.end_session(cx, session) {
            Slice::Done => self.watchers.end_session(session),
            Slice::More => Slice::More,
        }
    }

    fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        self.reservations.timer_fired(cx, timer);
        while self.expiry.next_due(cx, timer).is_some() {
            self.replace(cx, None);
        }
    }

    fn deletion_asked(&mut self, cx: &mut Context<'_>, _force: bool) -> Deletion {
        cx.publish(self.watchers.all(), &ValueEvent::Deleted);
        self.reservations.wake_all(cx);
        Deletion::Now
    }

    fn participants(&self, list: &mut Participants) {
        self.watchers.list_in(list);
    }
}

impl Value {
    /// Returns the encoded value and its remaining TTL for an export, or `None` if no value is set.
    #[doc(hidden)]
    #[must_use]
    pub fn exported(self, now: atomix_resource::ClusterTime) -> Option<(Bytes, Option<Duration>)> {
        Some((self.held?.value, self.expiry.remaining(&(), now)))
    }
}

/// Implementations of the hooks in `Resource::HOOKS`.
impl Value {
    fn state_size(&self) -> StateSize {
        let bytes = self.held.as_ref().map_or(0, |held| held.value.len());
        let memory =
            bytes + memory::SHARED_BYTES + memory::deadlines::<()>(self.expiry.len()) + self.fences.memory();
        StateSize::new(self.held.iter().count(), bytes).with_memory(memory).with_requests(self.watchers.len())
    }

    fn is_removal(command: u16, body: &Bytes) -> bool {
        written_by(command, body).is_some_and(|(value, _)| value.is_none())
    }

    fn size_change(&self, _: Measure, _: Caller, command: u16, body: &Bytes) -> Option<SizeChange> {
        let (value, when) = written_by(command, body)?;
        let is_done =
            decode_as::<Swap>(command, body).map_or(self.meets(when), |swap| self.has(&swap.previous));
        let after = value.map_or(0, |value| value.len());
        let before = self.held.as_ref().map_or(0, |held| held.value.len());
        // A write whose condition fails frees no space, so don't report that the value shrinks.
        let before = if is_done { before } else { before.min(after) };
        Some(SizeChange { key: Bytes::new(), before, after })
    }

    fn keys_read(_: u16, _: &Bytes, reply: Option<&[u8]>) -> Option<KeysRead> {
        Some(KeysRead::entries(Keys::ONLY).with_reply(reply))
    }

    fn keys_written(command: u16, body: &Bytes) -> KeysWritten {
        let Some((value, when)) = written_by(command, body) else { return KeysWritten::Nothing };
        let condition = match when {
            When::Always => Precondition::Always,
            When::Absent => Precondition::Absent,
            When::Version(_) => Precondition::Matching,
        };
        KeysWritten::of_key(Bytes::new(), value.is_some(), condition)
    }

    fn reply_for_record(command: u16, reply: &[u8]) -> Option<Bytes> {
        let without_value = |written: Written| Written {
            before: written.before.map(|held| Held { value: Bytes::new(), ..held }),
            ..written
        };
        changed_reply::<Set>(command, reply, without_value)
            .or_else(|| changed_reply::<SetKeeping>(command, reply, without_value))
    }

    fn has_written(&self, _command: u16) -> bool {
        self.held.is_some() || self.fences != Fences::default()
    }
}

/// Decodes a `Set`, `SetKeeping` or `Swap` command, and returns its value and condition. The condition of a
/// `Swap` stands for some particular version. Returns `None` for any other command.
fn written_by(command: u16, body: &Bytes) -> Option<(Option<Bytes>, When)> {
    let set = decode_as::<Set>(command, body).map(|set| (set.value, set.when));
    set.or_else(|| decode_as::<SetKeeping>(command, body).map(|set| (set.value, set.when)))
        .or_else(|| decode_as::<Swap>(command, body).map(|swap| (swap.value, When::Version(Index::ZERO))))
}

impl Guarded for Value {
    fn fences(&mut self) -> &mut Fences {
        &mut self.fences
    }
}

impl Reservable for Value {
    type Take = Reserve;
    type End = EndReservation;
}

impl Value {
    fn meets(&self, when: When) -> bool {
        match when {
            When::Always => true,
            When::Absent => self.held.is_none(),
            // A different version means that the value was written again after the client read it.
            When::Version(version) => self.held.as_ref().is_some_and(|held| held.version == version),
        }
    }

    fn has(&self, value: &Bytes) -> bool {
        self.held.as_ref().is_some_and(|held| held.value == value)
    }

    fn replace(&mut self, cx: &mut Context<'_>, value: Option<Bytes>) -> Option<Held> {
        let now = value.map(|value| Held { value, version: cx.index() });
        let before = std::mem::replace(&mut self.held, now);
        if before.is_some() || self.held.is_some() {
            let value = self.held.as_ref().map(|held| held.value.clone());
            self.watchers.tell(cx, [()], &ValueEvent::Value(value));
        }
        before
    }

    fn set(
        &mut self,
        cx: &mut Context<'_>,
        Set { value, when, keep_ms }: Set,
        keeps_deadline: bool,
    ) -> Written {
        let is_done = self.meets(when);
        if !is_done {
            return Written { is_done, before: self.held.clone() };
        }
        match keep_ms.filter(|_| value.is_some()) {
            _ if keeps_deadline => {}
            Some(keep) => self.expiry.set(cx, (), Duration::from_millis(keep)),
            None => {
                self.expiry.clear(cx, &());
            }
        }
        Written { is_done, before: self.replace(cx, value) }
    }
}

impl Apply<Set> for Value {
    fn apply(&mut self, cx: &mut CommandContext<'_>, set: Set) -> Written {
        self.set(cx, set, false)
    }
}

impl Apply<SetKeeping> for Value {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        SetKeeping { value, when, keep_ms }: SetKeeping,
    ) -> Written {
        let replaces = value.is_some() && self.held.is_some();
        self.set(cx, Set { value, when, keep_ms }, replaces)
    }
}

impl Apply<Swap> for Value {
    fn apply(&mut self, cx: &mut CommandContext<'_>, swap: Swap) -> bool {
        let Swap { previous, value, keep_ms, keeps_deadline } = swap;
        let keeps_deadline = keeps_deadline && value.is_some();
        self.has(&previous)
            && self.set(cx, Set { value, when: When::Always, keep_ms }, keeps_deadline).is_done
    }
}

impl Apply<Renew> for Value {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Renew { keep_ms }: Renew) -> bool {
        let exists = self.held.is_some();
        match keep_ms.filter(|_| exists) {
            Some(keep) => self.expiry.set(cx, (), Duration::from_millis(keep)),
            None => {
                self.expiry.clear(cx, &());
            }
        }
        exists
    }
}

impl Apply<TimeLeft> for Value {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: TimeLeft) -> Ttl {
        match self.expiry.remaining(&(), cx.time()) {
            Some(remaining) => Ttl::Remaining(remaining),
            None if self.held.is_some() => Ttl::Unlimited,
            None => Ttl::Absent,
        }
    }
}

impl Apply<Reserve> for Value {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Reserve { request }: Reserve) -> Reservation {
        self.reservations.take(cx, request)
    }
}

impl Apply<EndReservation> for Value {
    fn apply(&mut self, cx: &mut CommandContext<'_>, EndReservation { reservation }: EndReservation) {
        let caller = Caller { sequence: reservation, ..cx.caller() };
        self.reservations.end(cx, caller);
    }
}

impl Apply<Watch> for Value {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Watch) -> Option<Bytes> {
        self.watchers.add(cx.caller(), ());
        self.held.as_ref().map(|held| held.value.clone())
    }
}

impl Apply<Unwatch> for Value {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Unwatch { watch }: Unwatch) {
        self.watchers.remove(Caller { sequence: watch, ..cx.caller() });
    }
}

impl Answer<Get> for Value {
    fn answer(&self, _: &QueryContext, _: Get) -> Option<Held> {
        self.held.clone()
    }
}

impl Answer<GetToUpdate> for Value {
    fn answer(&self, _: &QueryContext, _: GetToUpdate) -> (Option<Held>, bool) {
        (self.held.clone(), !self.reservations.is_empty())
    }
}
