//! The table of all delegated sessions, with one timer for the earliest of their deadlines.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::client::EndReason;
use atomix_protocol::feature::Feature;
use atomix_protocol::{ClusterTime, InstanceId, SessionId};
use atomix_session::{Context as EntryContext, TimerId};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::notices::Listeners;
use super::session::Delegate;
use super::stalls::{self, Stall};
use crate::state::context::Caller;
use crate::state::delegation::Absence;
use crate::state::ordered::Ordered;
use crate::wire::delegation::Origin;

/// The delegated sessions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Delegations {
    sessions: OrdMap<SessionId, Arc<Delegate>>,
    /// The timer for the earliest deadline. Invariant: between log entries, it is set if there is any
    /// session.
    timer: Option<(TimerId, ClusterTime)>,
    /// Each session's earliest deadline. Invariant: derived from `sessions`, one to one.
    deadlines: OrdSet<(ClusterTime, SessionId)>,
    /// The sessions that count toward the session limits of their gateway and caller. Sessions that were cut
    /// off don't count. Invariant: derived from `sessions`.
    origins: OrdSet<(Origin, SessionId)>,
    /// Each session's *absent* requests, which are those that no gateway is polling for. Invariant: between
    /// log entries, this is derived from `sessions`.
    ///
    /// These remain here while their session is taken out of the table, because that is when resources look
    /// them up.
    absent: OrdMap<SessionId, BTreeMap<InstanceId, Absence>>,
    /// Invariant: the sum of [`Delegate::memory`].
    memory: u64,
    /// The session to end in the current log entry. `None` between entries.
    ending: Option<(SessionId, EndReason)>,
    pub(crate) listeners: Listeners,
    /// The time of the last log entry that the table handled. `None` if there is no session, and until the
    /// `(0.3.0 loss notices)` feature is enabled.
    pub(crate) last_seen: Option<ClusterTime>,
}

impl Delegations {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Estimates the memory of the sessions' grants and requests, in bytes.
    pub(crate) fn memory(&self) -> u64 {
        self.memory
    }

    pub(super) fn get(&self, session: SessionId) -> Option<&Delegate> {
        self.sessions.get(&session).map(|delegate| &**delegate)
    }

    pub(crate) fn last_request(&self, session: SessionId) -> Option<ClusterTime> {
        self.get(session).map(|delegate| delegate.last_request)
    }

    /// Returns whether the caller was told that `request` was granted. Always `false` if the session was cut
    /// off.
    pub(crate) fn has_promised(&self, request: Caller) -> bool {
        let session = self.get(request.session).filter(|session| !session.is_cut_off);
        session.and_then(|session| session.holdings.get(&request.instance)?.promised()).is_some()
    }

    /// Returns how many sessions the gateway in `origin` has, and how many of those belong to the caller.
    pub(super) fn count(&self, origin: Origin) -> (u64, u64) {
        let first = (Origin { caller: 0, ..origin }, SessionId(0));
        let of_gateway = self.origins.range(first..).take_while(|(other, _)| other.gateway == origin.gateway);
        of_gateway.fold((0, 0), |(all, own), (other, _)| (all + 1, own + u64::from(*other == origin)))
    }

    /// Returns `Some` if the request is *absent*, meaning that no gateway is polling for it.
    #[inline]
    pub(crate) fn absence(&self, session: SessionId, instance: InstanceId) -> Option<Absence> {
        self.absent.get(&session)?.get(&instance).copied()
    }

    /// Updates the index of absent requests for one session.
    pub(super) fn note_absences(&mut self, session: SessionId, delegate: &Delegate) {
        let absent = delegate.holdings.iter().filter_map(|(instance, it)| Some((*instance, it.absence()?)));
        let absent = BTreeMap::from_iter(absent);
        if absent.is_empty() {
            self.absent.remove(&session);
        } else {
            self.absent.insert(session, absent);
        }
    }

    /// Takes a session out of the table so that it can be changed. Use `put` to return it.
    pub(super) fn take(&mut self, session: SessionId) -> Option<Delegate> {
        let delegate = self.sessions.remove(&session)?;
        self.deadlines.remove(&(delegate.due(), session));
        self.origins.remove(&(delegate.origin, session));
        self.memory -= delegate.memory();
        Some(Arc::unwrap_or_clone(delegate))
    }

    /// Adds a session to the table. You must call [`Delegations::set_timer`] afterward.
    pub(super) fn put(&mut self, session: SessionId, delegate: Delegate) {
        self.note_absences(session, &delegate);
        self.deadlines.insert((delegate.due(), session));
        if !delegate.is_cut_off {
            self.origins.insert((delegate.origin, session));
        }
        self.memory += delegate.memory();
        self.sessions.insert(session, Arc::new(delegate));
    }

    pub(super) fn change(&mut self, session: SessionId, change: impl FnOnce(&mut Delegate)) {
        if let Some(mut delegate) = self.take(session) {
            change(&mut delegate);
            self.put(session, delegate);
        }
    }

    fn change_all(&mut self, change: impl Fn(&mut Delegate)) {
        for session in Vec::from_iter(self.sessions.keys().copied()) {
            self.change(session, &change);
        }
    }

    /// Sets the timer to the earliest deadline, or cancels it if there is none.
    pub(super) fn set_timer(&mut self, cx: &mut EntryContext<'_>) {
        let mut due = self.deadlines.get_min().map(|(due, _)| *due);
        if cx.level(Feature::LossNotices.name()) > 0 {
            self.last_seen = due.and(self.last_seen.max(Some(cx.time())));
            due = due.map(|due| stalls::next_check(cx.time(), due));
        }
        if due != self.timer.map(|(_, deadline)| deadline) {
            if let Some((timer, _)) = self.timer {
                cx.timers().cancel(timer);
            }
            self.timer = due.map(|due| (cx.timers().set(due), due));
        }
    }

    /// Postpones the nearest deadlines if the table's timer is late. You must call this before anything else
    /// in the log entry changes the table.
    pub(crate) fn excuse_stall(&mut self, now: ClusterTime) {
        let (Some(last_seen), Some((_, check))) = (self.last_seen, self.timer) else { return };
        let Some(stall) = Stall::detect(last_seen, check, now) else { return };
        self.last_seen = Some(now);
        let near = self.deadlines.iter().take_while(|(due, _)| *due < stall.horizon());
        for session in Vec::from_iter(near.map(|(_, session)| *session)) {
            self.change(session, |delegate| stall.excuse(delegate));
        }
    }

    /// Returns whether `fired` is this table's timer, and clears the timer if so.
    pub(super) fn take_timer(&mut self, fired: TimerId) -> bool {
        self.timer.take_if(|(timer, _)| *timer == fired).is_some()
    }

    /// Returns the session with the earliest deadline, if that deadline has passed.
    pub(super) fn first_due(&self, now: ClusterTime) -> Option<SessionId> {
        self.deadlines.get_min().filter(|(due, _)| *due <= now).map(|(_, session)| *session)
    }

    /// Asks the session table to end a session in the current log entry. One entry can end only one session,
    /// so this overrides any earlier call.
    pub(super) fn end(&mut self, session: SessionId, reason: EndReason) {
        self.ending = Some((session, reason));
    }

    #[inline]
    pub(crate) fn take_ended(&mut self) -> Option<(SessionId, EndReason)> {
        self.ending.take()
    }

    /// Makes an expelled session reject all requests except `Close`. The session ends once its caller can no
    /// longer rely on any of its grants (L19).
    pub(crate) fn cut_off(&mut self, cx: &mut EntryContext<'_>, session: SessionId) {
        self.change(session, |delegate| {
            delegate.is_cut_off = true;
            delegate.holdings.values().for_each(|holding| holding.wake(cx));
        });
        self.listeners.wake(cx, session);
        self.set_timer(cx);
    }

    /// Makes every delegated session reject all requests except `Close`.
    ///
    /// Called when a new cluster is restored from this state. The restored state may be missing changes that
    /// callers have already seen, so their sessions can't safely continue.
    pub(crate) fn cut_off_all(&mut self) {
        self.change_all(|delegate| delegate.is_cut_off = true);
    }

    /// Makes every session keep its grants for `by` longer, because cluster time is about to skip that far.
    pub(crate) fn postpone_promises(&mut self, cx: &mut EntryContext<'_>, by: Duration) {
        self.change_all(|delegate| delegate.postpone_promises(by));
        // The skip must not look like a stall.
        self.last_seen = self.last_seen.map(|_| cx.time().plus(by));
        self.set_timer(cx);
    }

    /// Applies `postpone` to every session, to give gateways time to find a new leader.
    pub(super) fn postpone_deadlines(
        &mut self,
        cx: &mut EntryContext<'_>,
        postpone: fn(&mut Delegate, ClusterTime),
    ) {
        let now = cx.time();
        self.change_all(|delegate| postpone(delegate, now));
        self.set_timer(cx);
    }
}

impl Serialize for Delegations {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let sessions = Vec::from_iter(self.sessions.iter().map(|(session, delegate)| (session, &**delegate)));
        (self.timer, sessions).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Delegations {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (timer, Ordered::<SessionId, Delegate>(sessions)) = Deserialize::deserialize(deserializer)?;
        let mut delegations = Delegations { timer, ..Delegations::default() };
        for (session, delegate) in sessions {
            delegations.put(session, delegate);
        }
        Ok(delegations)
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::codec;

    use super::super::session::{Asked, Holding, Lost, PollId, Promised, Stage};
    use super::*;
    use crate::wire::delegation::{Call, Name};

    /// A watched grant is stored as another variant, with its watchers before the other fields.
    fn check_watched(promised: &Stage, poll: PollId) {
        let mut watched = promised.clone();
        if let Stage::Promised(promised) = &mut watched {
            promised.watchers.push(poll);
        }
        assert_eq!(codec::to_bytes(&watched), [&[3, 1, 8, 9], &codec::to_bytes(promised)[1..]].concat());
        assert_eq!(codec::from_bytes::<Stage>(&codec::to_bytes(&watched)).unwrap(), watched);
    }

    #[test]
    fn golden_bytes_of_delegations_in_a_snapshot() {
        let call = |number| Call { number, body: bytes::Bytes::new() };
        let name = Name { kind: 5, path: "/a".into(), key: Some("k".into()) };
        let holding = |stage| Holding {
            name: name.clone(),
            terms: [3; 16],
            cancel: call(1),
            release: call(2),
            is_released_at_close: true,
            stage,
        };
        let poll = PollId(SessionId(8), 9);
        let [asked, returned] = [false, true].map(|has_returned| {
            Stage::Asked(Asked { polls: vec![(poll, ClusterTime(20))], until: ClusterTime(21), has_returned })
        });
        assert_eq!(codec::to_bytes(&returned), vec![2_u8, 1, 8, 9, 20, 21]);
        let loss = Some(Lost { is_revoked: true, noticed: ClusterTime(23), is_given_back: false });
        let until = ClusterTime(22);
        let promised = Stage::Promised(Promised {
            number: 2,
            first_number: 1,
            until,
            only_poll: Some(poll),
            bytes: 6,
            loss,
            watchers: Vec::new(),
        });
        check_watched(&promised, poll);
        let stages = [(10, asked), (11, promised.clone()), (12, promised)];
        let mut delegate = Delegate {
            secret: [1; 16],
            caller: [2; 16],
            origin: Origin { gateway: 3, caller: 4 },
            ttl_ms: 5,
            promise_ms: 6,
            last_request: ClusterTime(7),
            kept_until: ClusterTime(8),
            is_cut_off: false,
            last_number: 9,
            holdings: stages.map(|(instance, stage)| (InstanceId(instance), holding(stage))).into(),
            ended: [].into(),
            empty: [].into(),
        };
        delegate.retire(InstanceId(12), Some((1, true)));
        delegate.note_empty(&Name { key: Some("e".into()), ..name.clone() });
        let mut delegations =
            Delegations { timer: Some((TimerId(1), ClusterTime(2))), ..Delegations::default() };
        delegations.put(SessionId(3), delegate);

        let holding = [&b"\x05\x02/a\x01\x01k"[..], &[3; 16], &[1, 0, 2, 0, 1]].concat();
        let golden: [&[u8]; 13] = [
            &[1, 1, 2, 1, 3],
            &[1; 16],
            &[2; 16],
            &[3, 4, 5, 6, 7, 8, 0, 9, 2, 10],
            &holding,
            &[0, 1, 8, 9, 20, 21, 11],
            &holding,
            &[1, 2, 1, 22, 1, 8, 9, 6, 1, 1, 23, 0, 1, 2],
            &[144, 84, 107, 211, 29, 91, 50, 19],
            &[198, 249, 236, 2, 90, 243, 199, 57],
            &[1, 1, 1],
            &[1],
            &[111, 47, 242, 157, 5, 65, 116, 141],
        ];
        let bytes = codec::to_bytes(&delegations);
        assert_eq!(bytes, golden.concat());
        let read: Delegations = codec::from_bytes(&bytes).unwrap();
        assert_eq!(format!("{read:?}"), format!("{delegations:?}"));
    }
}
