//! The leader's record of when it last heard from each session.
//!
//! The record isn't replicated, and lasts for only one term.

mod storm;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use atomix_protocol::{EntryNumber, LocalTime, Round, SessionId};

use self::storm::Storm;

/// The maximum number of unconfirmed keep-alives to track for each session. Any more are merged into the
/// latest one, which delays its confirmation.
const CONTACTS_WAITING: usize = 8;
/// While clients are reconnecting, session timeouts are postponed by this multiple of the time during which
/// the leader had a backlog.
///
/// When many clients reconnect, the leader's backlog has gaps while the clients do their half of the
/// handshake or try other servers. With a factor of 2, the timeouts are fully paused if the leader has a
/// backlog half of the time.
const BACKLOG_WEIGHT: u32 = 2;

/// Decides when the leader should propose that a session expires, and which keep-alives it can confirm.
///
/// A session only ends once the log entry that ends it is committed.
///
/// Any frame from a session's client counts as a *contact*. A keep-alive is a numbered contact that the
/// leader confirms.
///
/// Sessions shouldn't expire just because the leader's process stalled. The time between two calls that take
/// `now` therefore counts as at most one heartbeat interval. For this to work, the leader must take a step at
/// every heartbeat, and must make such a call in every step, preferably to [`Liveness::due`].
///
/// After an election, all clients connect at the same time, and thousands of TLS handshakes can take longer
/// than a session timeout. A leader that [has a backlog](Liveness::backlogged) therefore postpones the
/// timeouts while sessions are reconnecting. Without a backlog, reconnecting sessions don't postpone
/// anything.
#[derive(Debug)]
pub struct Liveness {
    heartbeat: Duration,
    /// `None` while this server is not the leader.
    clock: Option<StallFreeClock>,
    /// The contact record of each open session. Only the leader has this information (S8).
    sessions: BTreeMap<SessionId, SessionContacts>,
    /// The time of each session's next expiry check. Sessions whose expiry was already proposed aren't
    /// included.
    ///
    /// A check is never later than the session's deadline. Contacts don't update this set. Instead, a check
    /// is rescheduled if it comes due and the deadline has moved.
    checks: BTreeSet<(LocalTime, SessionId)>,
    /// The sessions whose oldest unconfirmed keep-alive will be confirmed as soon as a quorum responds to a
    /// later heartbeat round. Sorted by [`SessionContacts::round`].
    unconfirmed: BTreeSet<(Round, SessionId)>,
    /// Whether any session has contacted this leader yet.
    has_returns: bool,
    /// The earliest start of the timeout for a session whose client may still be trying to reconnect, on the
    /// clock that excludes stalls. It is initially the time of the election, and moves forward as sessions
    /// reconnect while the leader has a backlog.
    extended_at: LocalTime,
    /// How long the leader has had a backlog of client connections or frames. Reset each time that a session
    /// from before the election first contacts this leader.
    backlog: Duration,
    storm: Storm,
}

/// The leader's clock, excluding the time during which its process was stalled.
#[derive(Clone, Copy, Debug)]
struct StallFreeClock {
    last: LocalTime,
    stalled: Duration,
    /// Whether all time currently counts as a stall.
    is_paused: bool,
}

#[derive(Debug)]
struct SessionContacts {
    timeout: Duration,
    /// The time when the client last extended the session's lifetime, on the clock that excludes stalls.
    last_contact: LocalTime,
    /// The time of the session's entry in `checks`, or `None` once its expiry has been proposed.
    check: Option<LocalTime>,
    /// The unconfirmed keep-alives, oldest first.
    contacts: VecDeque<KeepAlive>,
    withheld: Option<Withholding>,
    /// Whether the leader is still waiting for this session to reconnect after the election. This is
    /// initially set for all sessions that are opened before the leader hears from its first client.
    is_awaited: bool,
}

/// An unconfirmed keep-alive.
#[derive(Clone, Copy, Debug)]
struct KeepAlive {
    number: u64,
    /// The latest heartbeat round that had started when the keep-alive arrived. Only a quorum's response to a
    /// later round can confirm the keep-alive.
    round: Round,
    /// This keep-alive isn't confirmed until the client acknowledges its urgent events (those that require an
    /// immediate acknowledgment) up to this entry number. Later events don't count, so a steady stream of
    /// events can't delay the confirmation forever.
    events: EntryNumber,
}

/// The state of a session that its client's messages no longer keep alive.
///
/// This is the case if the session was abandoned, or if it hasn't acknowledged an *urgent* event, which is
/// one that requires an immediate acknowledgment (E6).
#[derive(Clone, Copy, Debug)]
struct Withholding {
    /// The time when the client's messages stopped keeping the session alive, on the clock that excludes
    /// stalls.
    since: LocalTime,
    /// Whether the leader has heard from the client after the time in `since`.
    seen: bool,
    /// The range of entry numbers in which the session may have unacknowledged urgent events. `None` if the
    /// session was abandoned, in which case it expires even if the client acknowledges them.
    events: Option<(EntryNumber, EntryNumber)>,
}

impl SessionContacts {
    /// Returns the time at which the session should expire.
    ///
    /// If the client is still in contact but its contacts don't count, it gets a full timeout from when they
    /// stopped counting. Otherwise, the client may be waiting to reconnect, so `extended_at` and `storm` can
    /// postpone the start of its timeout. They never postpone it for an abandoned session.
    fn deadline(&self, extended_at: LocalTime, storm: &Storm) -> LocalTime {
        let silent_since = match self.withheld {
            Some(withheld) if withheld.seen => withheld.since.max(self.last_contact),
            Some(Withholding { events: None, .. }) => self.last_contact,
            _ => storm.postpone(self.last_contact.max(extended_at)),
        };
        silent_since + self.timeout
    }

    /// Returns the round in which the oldest unconfirmed keep-alive arrived, or `None` if there is no such
    /// keep-alive or it is still waiting for an acknowledgment.
    ///
    /// A keep-alive that is ready to be confirmed is never later than `last_contact`, because either the
    /// keep-alive itself or the acknowledgment that it waited for counted as a contact. The session therefore
    /// lives at least as long as the confirmation promises (L2).
    fn round(&self) -> Option<Round> {
        let first_owed = self.withheld.and_then(|withheld| withheld.events).map(|(first, _)| first);
        let first = self.contacts.front()?;
        first_owed.is_none_or(|owed| first.events < owed).then_some(first.round)
    }

    fn add(&mut self, new: KeepAlive) {
        let is_full = self.contacts.len() >= CONTACTS_WAITING;
        match self.contacts.back_mut() {
            Some(last) if is_full || (last.round, last.events) == (new.round, new.events) => {
                *last = KeepAlive { number: last.number.max(new.number), ..new };
            }
            _ => self.contacts.push_back(new),
        }
    }
}

impl StallFreeClock {
    fn read(&mut self, now: LocalTime, heartbeat: Duration) -> LocalTime {
        // The leader reads the clock at every heartbeat, so any longer gap means that the process stalled.
        let counted = if self.is_paused { Duration::ZERO } else { heartbeat };
        self.stalled += now.since(self.last).saturating_sub(counted);
        self.last = self.last.max(now);
        LocalTime::ZERO + self.last.since(LocalTime::ZERO).saturating_sub(self.stalled)
    }
}

impl Liveness {
    /// Creates an empty record, which is the state of a server that isn't the leader.
    ///
    /// A jump of the clock counts as at most one `heartbeat`.
    #[must_use]
    pub fn new(heartbeat: Duration) -> Self {
        Liveness {
            heartbeat,
            clock: None,
            sessions: BTreeMap::new(),
            checks: BTreeSet::new(),
            unconfirmed: BTreeSet::new(),
            has_returns: false,
            extended_at: LocalTime::ZERO,
            backlog: Duration::ZERO,
            storm: Storm::default(),
        }
    }

    /// Starts a term as the leader. Every session gets a full timeout, starting from `now`.
    pub fn elected(&mut self, now: LocalTime, sessions: &mut dyn Iterator<Item = (SessionId, Duration)>) {
        self.deposed();
        self.extended_at = now;
        self.clock = Some(StallFreeClock { last: now, stalled: Duration::ZERO, is_paused: false });
        for (session, timeout) in sessions {
            self.opened(now, session, timeout);
        }
    }

    /// Pauses or resumes all session timeouts. The leader must pause them while it can't accept contacts.
    #[doc(hidden)]
    pub fn set_paused(&mut self, now: LocalTime, is_paused: bool) {
        if let Some(clock) = &mut self.clock {
            clock.read(now, self.heartbeat);
            clock.is_paused = is_paused;
        }
    }

    /// Clears the record. Call this when the server stops being the leader.
    pub fn deposed(&mut self) {
        *self = Liveness::new(self.heartbeat);
    }

    /// Adds a session that was opened by an applied log entry. Does nothing if the session is already known.
    pub fn opened(&mut self, now: LocalTime, session: SessionId, timeout: Duration) {
        let Some(last_contact) = self.read_clock(now) else {
            return;
        };
        if self.sessions.contains_key(&session) {
            return;
        }
        let check = last_contact + timeout;
        let record = SessionContacts {
            timeout,
            last_contact,
            check: Some(check),
            contacts: VecDeque::new(),
            withheld: None,
            // A session that the previous leader logged may be applied after the election, but always before
            // this leader hears from its first client. Until that first contact, assume that every new
            // session was opened before the election.
            is_awaited: !self.has_returns,
        };
        self.sessions.insert(session, record);
        self.checks.insert((check, session));
    }

    /// Removes a session that was ended by an applied log entry.
    pub fn ended(&mut self, session: SessionId) {
        let Some(record) = self.sessions.remove(&session) else {
            return;
        };
        if let Some(check) = record.check {
            self.checks.remove(&(check, session));
        }
        if let Some(round) = record.round() {
            self.unconfirmed.remove(&(round, session));
        }
    }

    /// Records that the leader heard from a session's client.
    ///
    /// If the frame was a keep-alive, `contact` is its number. `round` is the most recent quorum round that
    /// the leader started. Only a later round can confirm the keep-alive.
    // Implements S6 of protocol/sessions.md.
    pub fn contact(&mut self, now: LocalTime, session: SessionId, contact: Option<u64>, round: Round) {
        let Some(now) = self.read_clock(now) else {
            return;
        };
        let mut has_returned = false;
        self.update(session, |record| {
            has_returned = std::mem::take(&mut record.is_awaited);
            // Once its expiry has been proposed, the session may end despite new contacts, so they must not
            // be confirmed.
            if record.check.is_none() {
                return;
            }
            let events = match &mut record.withheld {
                None => {
                    record.last_contact = now;
                    Some(EntryNumber::ZERO)
                }
                Some(withheld) => {
                    withheld.seen = true;
                    withheld.events.map(|(_, last)| last)
                }
            };
            if let (Some(number), Some(events)) = (contact, events) {
                record.add(KeepAlive { number, round, events });
            }
        });
        if has_returned {
            self.has_returns = true;
            let postponement = std::mem::take(&mut self.backlog).saturating_mul(BACKLOG_WEIGHT);
            self.extended_at = self.extended_at + postponement.min(now.since(self.extended_at));
        }
    }

    /// Records that client connections or frames were kept waiting by this leader for an additional `time`.
    ///
    /// When the next session reconnects after the election, the start of all timeouts moves forward by twice
    /// that time, but never past the present. Each session can trigger this only once, so even a permanent
    /// overload can't keep a dead session alive.
    pub fn backlogged(&mut self, time: Duration) {
        self.backlog = self.backlog.saturating_add(time);
        self.storm.backlogged(time);
    }

    /// Records that a session is about to get a new connection. During a reconnect storm, this postpones all
    /// session timeouts.
    #[doc(hidden)]
    pub fn reconnected(&mut self, now: LocalTime, session: SessionId) {
        // Skip a session's first reconnect after an election, because `contact` accounts for that one.
        if self.sessions.get(&session).is_some_and(|record| !record.is_awaited)
            && let Some(now) = self.read_clock(now)
        {
            self.storm.reconnected(now);
        }
    }

    /// Records which events a session must acknowledge immediately but hasn't acknowledged yet.
    ///
    /// `first` is the entry number of the first such event, if any, and `applied` is the number of the last
    /// applied entry. The leader must call this method after each such event and after each acknowledgment.
    ///
    /// While an acknowledgment is outstanding, the session's contacts don't extend its lifetime, and each
    /// keep-alive is only confirmed once the client has acknowledged the events that preceded it.
    /// Acknowledging `first` does count as a contact, so a client that stays in contact gets one session
    /// timeout for each event.
    // Implements E6 of protocol/events.md.
    pub fn await_events(
        &mut self,
        now: LocalTime,
        session: SessionId,
        first: Option<EntryNumber>,
        applied: EntryNumber,
    ) {
        let Some(now) = self.read_clock(now) else {
            return;
        };
        self.update(session, |record| {
            let events = first.map(|first| (first, applied));
            if let Some(withheld) = &mut record.withheld {
                if first.is_some() && withheld.events.map(|(first, _)| first) == first {
                    withheld.events = events;
                    return;
                }
                record.last_contact = now;
            }
            record.withheld = first.map(|_| Withholding { since: now, seen: false, events });
        });
    }

    /// Stops extending a session's lifetime when its client contacts the leader, and discards the session's
    /// unconfirmed keep-alives.
    ///
    /// The leader calls this method when it abandons a session. If the client stays in contact, the session
    /// expires no sooner than one timeout after its contacts stopped counting. Calling this method again has
    /// no effect.
    pub fn withhold(&mut self, now: LocalTime, session: SessionId) {
        let Some(since) = self.read_clock(now) else {
            return;
        };
        self.update(session, |record| {
            record.withheld.get_or_insert(Withholding { since, seen: false, events: None }).events = None;
            record.contacts.clear();
        });
    }

    /// Records that a quorum round of the current term completed, and returns the last keep-alive that the
    /// round confirms for each session.
    ///
    /// Sessions whose expiry has already been proposed are omitted. Before calling this method, the leader
    /// must have applied the no-op entry of its own term.
    pub fn confirmed(&mut self, round: Round) -> Vec<(SessionId, u64)> {
        let mut confirmed = Vec::new();
        while let Some(&(_, session)) = self.unconfirmed.first().filter(|(first, _)| *first < round) {
            self.update(session, |record| {
                let mut last = 0;
                while record.round().is_some_and(|begun| begun < round)
                    && let Some(keep_alive) = record.contacts.pop_front()
                {
                    last = last.max(keep_alive.number);
                }
                if record.check.is_some() {
                    confirmed.push((session, last));
                }
            });
        }
        confirmed
    }

    /// Applies `change` to a session's record, and updates the session's entry in `unconfirmed` to match.
    fn update(&mut self, session: SessionId, change: impl FnOnce(&mut SessionContacts)) {
        let Some(record) = self.sessions.get_mut(&session) else {
            return;
        };
        let before = record.round();
        change(record);
        let after = record.round();
        if before != after {
            if let Some(round) = before {
                self.unconfirmed.remove(&(round, session));
            }
            self.unconfirmed.extend(after.map(|round| (round, session)));
        }
    }

    /// Returns the sessions that the leader hasn't heard from within their timeouts. Each session is returned
    /// only once.
    ///
    /// The caller must propose the expiry of these sessions in its current term.
    // Implements S7 of protocol/sessions.md.
    pub fn due(&mut self, now: LocalTime) -> Vec<SessionId> {
        let Some(now) = self.read_clock(now) else {
            return Vec::new();
        };
        let mut due = Vec::new();
        while let Some((check, session)) = self.checks.first().copied().filter(|(check, _)| *check <= now) {
            self.checks.remove(&(check, session));
            let Some(record) = self.sessions.get_mut(&session) else {
                continue;
            };
            let deadline = record.deadline(self.extended_at, &self.storm);
            if deadline > now {
                // The deadline moved after this check was scheduled, so check again later.
                record.check = Some(deadline);
                self.checks.insert((deadline, session));
            } else {
                record.check = None;
                due.push(session);
            }
        }
        due
    }

    /// Returns the earliest time at which [`Liveness::due`] may return a session.
    #[must_use]
    pub fn next_deadline(&self) -> Option<LocalTime> {
        let (check, _) = self.checks.first()?;
        // Convert from the stall-free clock to the caller's clock, which includes stalls.
        Some(*check + self.clock?.stalled)
    }

    /// Returns the time on the leader's clock, excluding any periods in which its process stalled. Returns
    /// `None` if this server isn't the leader.
    pub fn read_clock(&mut self, now: LocalTime) -> Option<LocalTime> {
        self.clock.as_mut().map(|clock| clock.read(now, self.heartbeat))
    }
}

#[cfg(test)]
mod tests;
