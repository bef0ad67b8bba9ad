//! The leader's record of when it last heard from each session.
//!
//! The record isn't replicated, and lasts for only one term.

mod storm;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use atomix_protocol::{Index, LocalTime, Round, SessionId};

use self::storm::Storm;

/// Maximum number of contacts of one session that wait for different rounds. Further ones are merged into the latest,
/// which delays their confirmation.
const CONTACTS_WAITING: usize = 8;
/// Time by which a new leader postpones the timeouts, as a multiple of the time of its backlog. The backlog of a
/// crowd has gaps, in which the clients do their half of the work, or pass another server. So the timeouts stand
/// still while the leader has a backlog for half of the time.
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
    /// The contacts of each session, which only the leader keeps (S8).
    sessions: BTreeMap<SessionId, SessionContacts>,
    /// When to check each session again. Sessions whose expiry was proposed are not in it. An entry is never
    /// later than the session's deadline. It moves when it is reached, not with every contact.
    checks: BTreeSet<(LocalTime, SessionId)>,
    /// Sessions whose earliest unconfirmed keep-alive waits only for a round, by [`SessionContacts::round`].
    unconfirmed: BTreeSet<(Round, SessionId)>,
    /// Whether a session of an earlier leader has had a contact with this one.
    has_returns: bool,
    /// The time to which such returns have postponed the start of all timeouts, on the clock without stalls.
    extended_at: LocalTime,
    /// Time for which the leader has had a backlog since the last return.
    backlog: Duration,
    storm: Storm,
}

/// The leader's clock without the time in which its process stalled.
#[derive(Clone, Copy, Debug)]
struct StallFreeClock {
    last: LocalTime,
    stalled: Duration,
}

#[derive(Debug)]
struct SessionContacts {
    timeout: Duration,
    /// Time of the last contact, on the clock without stalls.
    last_contact: LocalTime,
    /// The session's entry in `checks`. `None` after its expiry was proposed.
    check: Option<LocalTime>,
    /// Unconfirmed keep-alives in ascending order.
    contacts: VecDeque<KeepAlive>,
    withheld: Option<Withholding>,
    /// Whether the session is older than the election, and has had no contact since.
    is_awaited: bool,
}

/// An unconfirmed keep-alive.
#[derive(Clone, Copy, Debug)]
struct KeepAlive {
    number: u64,
    /// The last round begun when it arrived.
    round: Round,
    /// The client must acknowledge its urgent events through this index first. Later events don't delay the
    /// confirmation, so a steady stream of them can't starve it.
    events: Index,
}

/// State of a session whose contacts don't count, because it leaves events unacknowledged or was given up.
#[derive(Clone, Copy, Debug)]
struct Withholding {
    /// Since when, on the clock without stalls.
    since: LocalTime,
    /// Whether the client has been in contact since then.
    seen: bool,
    /// The first and the last index at which it may have an unacknowledged urgent event. `None` if no
    /// acknowledgement helps.
    events: Option<(Index, Index)>,
}

impl SessionContacts {
    /// Returns when the session has been silent for its timeout. If the client is in contact but its contacts
    /// don't count, it gets a full timeout from the moment at which they stopped counting. A client that may
    /// still wait for its connection gets one from `extended_at`, unless its session is lost anyway.
    fn deadline(&self, extended_at: LocalTime, storm: &Storm) -> LocalTime {
        let silent_since = match self.withheld {
            Some(withheld) if withheld.seen => withheld.since.max(self.last_contact),
            Some(Withholding { events: None, .. }) => self.last_contact,
            _ => storm.postpone(self.last_contact.max(extended_at)),
        };
        silent_since + self.timeout
    }

    /// Returns the round in which the earliest keep-alive arrived, unless that waits for an acknowledgement.
    ///
    /// Such a keep-alive is never later than `last_contact`: either it has counted itself, or the
    /// acknowledgement that it waited for has. So the session outlasts what its confirmation promises (L2).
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
        // The leader reads the clock with every heartbeat, so any longer pause was a stall.
        self.stalled += now.since(self.last).saturating_sub(heartbeat);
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
        self.clock = Some(StallFreeClock { last: now, stalled: Duration::ZERO });
        for (session, timeout) in sessions {
            self.opened(now, session, timeout);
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
            // Openings of earlier leaders may be applied after the election, but before any contact counts.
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
            // Once an expiry has been proposed, the session may end in spite of new contacts. So none of them
            // is confirmed.
            if record.check.is_none() {
                return;
            }
            let events = match &mut record.withheld {
                None => {
                    record.last_contact = now;
                    Some(Index::ZERO)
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

    /// Notes that a session is about to get a new connection. In a reconnect storm, that postpones all timeouts.
    #[doc(hidden)]
    pub fn reconnected(&mut self, now: LocalTime, session: SessionId) {
        // The first return after an election counts as a contact.
        if self.sessions.get(&session).is_some_and(|record| !record.is_awaited)
            && let Some(now) = self.read_clock(now)
        {
            self.storm.reconnected(now);
        }
    }

    /// Records which events a session must acknowledge immediately but hasn't acknowledged yet.
    ///
    /// `first` is the index of the first such event, if any, and `applied` is the index of the last applied
    /// entry. The leader must call this method after each such event and after each acknowledgment.
    ///
    /// While an acknowledgment is outstanding, the session's contacts don't extend its lifetime, and each
    /// keep-alive is only confirmed once the client has acknowledged the events that preceded it.
    /// Acknowledging `first` does count as a contact, so a client that stays in contact gets one session
    /// timeout for each event.
    // Implements E6 of protocol/events.md.
    pub fn await_events(&mut self, now: LocalTime, session: SessionId, first: Option<Index>, applied: Index) {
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

    /// Stops counting a session's contacts, and discards its unconfirmed keep-alives.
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

    /// Resumes counting a session's contacts, and treats this call as a contact. Does nothing if the contacts
    /// are already being counted.
    #[deprecated(note = "use `await_events`, which keeps the keep-alives of a client that acknowledges")]
    pub fn count_again(&mut self, now: LocalTime, session: SessionId) {
        self.await_events(now, session, None, Index::ZERO);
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

    /// Changes the record of a session, and keeps its entry in `unconfirmed` up to date.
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
                // The deadline has moved since this check was set.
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
        // Checks are on the clock without stalls, and the caller's clock includes them.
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
