//! The replicated queues in which clients reserve contended keys.

use std::time::Duration;

use atomix_protocol::{Index, InstanceId, Sequence, SessionId};
use atomix_session::{Slice, TimerId};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Deserializer, Serialize};

use crate::state::context::{Caller, CommandContext, Context};
use crate::state::parts::Deadlines;
use crate::wire::reservations::{KeyHash, Reservation, ReservationRequest};

/// The maximum number of reservations at one resource. The limit ensures that their events fit in a single
/// session's outbox.
const MAX_REQUESTS: usize = 4_096;
/// The maximum time for which a reservation stays active, in milliseconds.
pub(crate) const MAX_HOLD_MS: u32 = 16_000;
/// The maximum number of an ended session's reservations to remove in one log entry.
const PER_SLICE: usize = 128;
/// The lowest possible `Caller`, for use as the start of a range.
const FIRST: Caller = Caller { session: SessionId(0), instance: InstanceId(0), sequence: Sequence::ZERO };

/// The part of a resource's replicated state in which clients queue to update a contended key. A place in a
/// key's queue is called a *reservation*.
///
/// For each key, the oldest request is the active reservation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "SnapshotForm", into = "SnapshotForm")]
pub struct Reservations {
    /// All reservations, each with the entry number of the command that requested it.
    requests: OrdMap<Caller, (Index, ReservationRequest)>,
    /// The reservations ordered by key and then by arrival. Invariant: derived from `requests`.
    queues: OrdSet<(KeyHash, Index, Caller)>,
    /// The time when each key's active reservation expires. Invariant: contains exactly the keys that are in
    /// `queues`.
    ends: Deadlines<KeyHash>,
}

/// The serialized form of [`Reservations`], which omits the derived `queues`.
#[derive(Serialize, Deserialize)]
struct SnapshotForm {
    #[serde(with = "crate::state::ordered")]
    requests: OrdMap<Caller, (Index, ReservationRequest)>,
    ends: Deadlines<KeyHash>,
}

impl From<SnapshotForm> for Reservations {
    fn from(SnapshotForm { requests, ends }: SnapshotForm) -> Self {
        let queues = requests.iter().map(|(caller, (index, request))| (request.key, *index, *caller));
        Reservations { queues: queues.collect(), requests, ends }
    }
}

impl From<Reservations> for SnapshotForm {
    fn from(Reservations { requests, ends, .. }: Reservations) -> Self {
        SnapshotForm { requests, ends }
    }
}

impl Reservations {
    /// Returns `true` if there are no reservations. Snapshots then omit this field, which keeps their format
    /// the same as in older versions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Deserializes the reservations as the last field of a state, and returns an empty value if the snapshot
    /// omits the field.
    ///
    /// A corrupt snapshot is still rejected, because a restored state must encode to the same bytes again.
    ///
    /// # Errors
    /// This function never fails. It returns a `Result` because serde requires one.
    pub fn read_last<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Reservations::deserialize(deserializer).unwrap_or_default())
    }

    /// Returns whether any caller has a reservation for `key`.
    #[must_use]
    pub fn is_taken(&self, key: KeyHash) -> bool {
        self.holder(key).is_some()
    }

    /// Adds the current command to the queue for a key. Returns whether its reservation is active
    /// immediately, has to wait, or was rejected because the resource has too many reservations.
    pub fn take(&mut self, cx: &mut CommandContext<'_>, request: ReservationRequest) -> Reservation {
        if self.requests.len() >= MAX_REQUESTS {
            return Reservation::Refused;
        }
        let is_taken = self.is_taken(request.key);
        self.requests.insert(cx.caller(), (cx.index(), request));
        self.queues.insert((request.key, cx.index(), cx.caller()));
        if is_taken {
            return Reservation::Later;
        }
        self.begin(cx, request);
        Reservation::Now
    }

    /// Removes the caller from the queue for a contended key, if it is in one. If the caller was first, wakes
    /// the next waiter.
    pub fn end(&mut self, cx: &mut Context<'_>, caller: Caller) {
        let Some((index, ReservationRequest { key, .. })) = self.requests.remove(&caller) else { return };
        let had_reservation = self.holder(key) == Some(caller);
        self.queues.remove(&(key, index, caller));
        if !had_reservation {
            return;
        }
        match self.holder(key).and_then(|next| Some((next, self.requests.get(&next)?.1))) {
            Some((next, request)) => {
                self.begin(cx, request);
                wake(cx, next, key);
            }
            None => {
                self.ends.clear(cx, &key);
            }
        }
    }

    /// Removes the active reservations that have timed out. Does nothing if `timer` doesn't belong to these
    /// queues.
    pub fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        while let Some(key) = self.ends.next_due(cx, timer) {
            if let Some(holder) = self.holder(key) {
                self.end(cx, holder);
            }
        }
    }

    /// Removes the reservations of a session that has ended.
    ///
    /// Call this method from [`Resource::session_ended`](crate::Resource::session_ended), and return its
    /// result. Each call removes a limited number of reservations, and the servers call `session_ended` again
    /// in later log entries until the result is [`Slice::Done`].
    pub fn end_session(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        let callers = self.requests.range(Caller { session, ..FIRST }..).map(|(caller, _)| *caller);
        let ended: Vec<_> =
            callers.take_while(|caller| caller.session == session).take(PER_SLICE + 1).collect();
        for caller in ended.iter().take(PER_SLICE) {
            self.end(cx, *caller);
        }
        if ended.len() <= PER_SLICE { Slice::Done } else { Slice::More }
    }

    /// Wakes all callers that have a reservation. Call this before the resource is deleted, so that their
    /// next read reports the deletion.
    pub fn wake_all(&self, cx: &mut Context<'_>) {
        for (key, _, caller) in &self.queues {
            wake(cx, *caller, *key);
        }
    }

    fn holder(&self, key: KeyHash) -> Option<Caller> {
        let (found, _, caller) = self.queues.range((key, Index::ZERO, FIRST)..).next()?;
        (*found == key).then_some(*caller)
    }

    fn begin(&mut self, cx: &mut Context<'_>, request: ReservationRequest) {
        self.ends.set(cx, request.key, Duration::from_millis(request.hold_ms.min(MAX_HOLD_MS).into()));
    }
}

fn wake(cx: &mut Context<'_>, caller: Caller, key: KeyHash) {
    cx.publish([Caller { instance: key.address(caller.instance), ..caller }], &caller.sequence);
}
