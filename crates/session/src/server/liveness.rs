//! The leader's record of when it last heard from each session. It lasts for one term and is not replicated.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use atomix_protocol::{LocalTime, Round, SessionId};

/// Most contacts of one session that wait for different rounds. Further ones are merged into the latest,
/// which delays their confirmation.
const CONTACTS_WAITING: usize = 8;

/// Decides when the leader proposes to expire a session, and which keep-alives are confirmed. Only a
/// committed entry ends a session.
///
/// A *contact* is any frame of a session's client. A keep-alive is a contact with a number, which the leader
/// confirms.
///
/// If the leader's process stalls, clients must not pay for it. So between two calls with `now`, at most one
/// heartbeat counts as silence. The leader makes such a call, preferably [`Liveness::due`], at every step,
/// and takes a step with every heartbeat.
#[derive(Debug)]
pub struct Liveness {
    heartbeat: Duration,
    /// `None` while this server is not the leader.
    clock: Option<StallFreeClock>,
    sessions: BTreeMap<SessionId, SessionContacts>,
    /// When to check each session again. Sessions whose expiry was proposed are not in it. An entry is never
    /// later than the session's deadline. It moves when it is reached, not with every contact.
    checks: BTreeSet<(LocalTime, SessionId)>,
    /// Sessions with unconfirmed keep-alives, by the round of the earliest one.
    unconfirmed: BTreeSet<(Round, SessionId)>,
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
    /// Unconfirmed keep-alives in ascending order: the last round begun when each arrived, and its number.
    /// Empty while the session's contacts don't count.
    contacts: VecDeque<(Round, u64)>,
    withheld: Option<Withholding>,
}

/// State of a session whose contacts don't count, because it leaves events unacknowledged or was given up.
#[derive(Clone, Copy, Debug)]
struct Withholding {
    /// Since when, on the clock without stalls.
    since: LocalTime,
    /// Whether the client has been in contact since then.
    seen: bool,
}

impl SessionContacts {
    /// Returns when the session has been silent for its timeout. If the client is in contact but its contacts
    /// don't count, it gets a full timeout from the moment at which they stopped counting.
    fn deadline(&self) -> LocalTime {
        let silent_since = match self.withheld {
            Some(withheld) if withheld.seen => withheld.since.max(self.last_contact),
            _ => self.last_contact,
        };
        silent_since + self.timeout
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
    /// Creates an empty record, as on a server that is not the leader. A jump of the clock counts for at most
    /// one `heartbeat`.
    #[must_use]
    pub fn new(heartbeat: Duration) -> Self {
        Liveness {
            heartbeat,
            clock: None,
            sessions: BTreeMap::new(),
            checks: BTreeSet::new(),
            unconfirmed: BTreeSet::new(),
        }
    }

    /// Begins a term as leader. Every session gets a full timeout from now.
    pub fn elected(&mut self, now: LocalTime, sessions: &mut dyn Iterator<Item = (SessionId, Duration)>) {
        self.deposed();
        self.clock = Some(StallFreeClock { last: now, stalled: Duration::ZERO });
        for (session, timeout) in sessions {
            self.opened(now, session, timeout);
        }
    }

    /// Clears the record, because this server is no longer the leader.
    pub fn deposed(&mut self) {
        *self = Liveness::new(self.heartbeat);
    }

    /// Adds a session that an applied entry has opened. A known session stays as it is.
    pub fn opened(&mut self, now: LocalTime, session: SessionId, timeout: Duration) {
        let Some(last_contact) = self.read_clock(now) else {
            return;
        };
        if self.sessions.contains_key(&session) {
            return;
        }
        let check = last_contact + timeout;
        let contacts = VecDeque::new();
        let record = SessionContacts { timeout, last_contact, check: Some(check), contacts, withheld: None };
        self.sessions.insert(session, record);
        self.checks.insert((check, session));
    }

    /// Removes a session that an applied entry has ended.
    pub fn ended(&mut self, session: SessionId) {
        let Some(record) = self.sessions.remove(&session) else {
            return;
        };
        if let Some(check) = record.check {
            self.checks.remove(&(check, session));
        }
        if let Some((round, _)) = record.contacts.front() {
            self.unconfirmed.remove(&(*round, session));
        }
    }

    /// Notes a contact. `contact` is the number of a keep-alive. `round` is the last quorum round begun: only
    /// a later one can confirm the keep-alive.
    pub fn contact(&mut self, now: LocalTime, session: SessionId, contact: Option<u64>, round: Round) {
        let Some(now) = self.read_clock(now) else {
            return;
        };
        // Once an expiry has been proposed, the session may end in spite of new contacts. So none of them is
        // confirmed.
        let Some(record) = self.sessions.get_mut(&session).filter(|record| record.check.is_some()) else {
            return;
        };
        if let Some(withheld) = &mut record.withheld {
            withheld.seen = true;
            return;
        }
        record.last_contact = now;
        let Some(contact) = contact else {
            return;
        };
        let waiting = record.contacts.len();
        match record.contacts.back_mut() {
            // `unconfirmed` refers to the first one by its round, so that round must not change.
            Some(last) if last.0 == round || waiting >= CONTACTS_WAITING => {
                *last = (round, last.1.max(contact))
            }
            _ => record.contacts.push_back((round, contact)),
        }
        if waiting == 0 {
            self.unconfirmed.insert((round, session));
        }
    }

    /// Stops counting a session's contacts, and drops its unconfirmed keep-alives. The leader does so for a
    /// session that leaves urgent events unacknowledged or was given up. If the client stays in contact, the
    /// session expires one timeout from now at the earliest. A repeated call has no effect.
    pub fn withhold(&mut self, now: LocalTime, session: SessionId) {
        let Some(since) = self.read_clock(now) else {
            return;
        };
        let Some(record) = self.sessions.get_mut(&session).filter(|record| record.withheld.is_none()) else {
            return;
        };
        record.withheld = Some(Withholding { since, seen: false });
        if let Some((round, _)) = record.contacts.front() {
            self.unconfirmed.remove(&(*round, session));
            record.contacts.clear();
        }
    }

    /// Counts a session's contacts again, and counts this call as one. Has no effect if they count already.
    pub fn count_again(&mut self, now: LocalTime, session: SessionId) {
        let Some(now) = self.read_clock(now) else {
            return;
        };
        if let Some(record) = self.sessions.get_mut(&session)
            && record.withheld.take().is_some()
        {
            record.last_contact = now;
        }
    }

    /// Notes a completed quorum round of this term. The caller has applied its own no-op. Returns the last
    /// keep-alive that the round confirms for each session. Sessions whose expiry was proposed are left out.
    pub fn confirmed(&mut self, round: Round) -> Vec<(SessionId, u64)> {
        let mut confirmed = Vec::new();
        while let Some((first, session)) =
            self.unconfirmed.first().copied().filter(|(first, _)| *first < round)
        {
            self.unconfirmed.remove(&(first, session));
            let Some(record) = self.sessions.get_mut(&session) else {
                continue;
            };
            let mut last = 0;
            while let Some((_, contact)) = record.contacts.pop_front_if(|(begun, _)| *begun < round) {
                last = last.max(contact);
            }
            if let Some((next, _)) = record.contacts.front() {
                self.unconfirmed.insert((*next, session));
            }
            if record.check.is_some() {
                confirmed.push((session, last));
            }
        }
        confirmed
    }

    /// Returns the sessions that have been silent for their timeout, each once. The caller proposes their
    /// expiry in its own term.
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
            let deadline = record.deadline();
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

    /// Returns the time on the leader's clock without the stalls of its process. `None` while this server is
    /// not the leader.
    pub fn read_clock(&mut self, now: LocalTime) -> Option<LocalTime> {
        self.clock.as_mut().map(|clock| clock.read(now, self.heartbeat))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEARTBEAT: Duration = Duration::from_millis(50);
    const TIMEOUT: Duration = Duration::from_millis(1_000);
    const ONE: SessionId = SessionId(1);
    const TWO: SessionId = SessionId(2);

    fn at(millis: u64) -> LocalTime {
        LocalTime::from_millis(millis)
    }

    fn elected(sessions: &[SessionId]) -> Liveness {
        let mut liveness = Liveness::new(HEARTBEAT);
        liveness.elected(at(0), &mut sessions.iter().map(|session| (*session, TIMEOUT)));
        liveness
    }

    /// Takes a step with every heartbeat through `until`. Returns the sessions that became due, and when.
    fn run(liveness: &mut Liveness, from: u64, until: u64) -> Vec<(u64, SessionId)> {
        let steps = (from..=until).step_by(50);
        steps
            .flat_map(|millis| liveness.due(at(millis)).into_iter().map(move |session| (millis, session)))
            .collect()
    }

    #[test]
    fn s7_a_session_is_due_after_its_timeout_and_once() {
        let mut liveness = elected(&[ONE, TWO]);
        run(&mut liveness, 0, 400);
        liveness.contact(at(400), TWO, None, Round(1));
        assert_eq!(run(&mut liveness, 400, 3_000), [(1_000, ONE), (1_400, TWO)]);
        assert_eq!(liveness.next_deadline(), None);
    }

    #[test]
    fn s7_an_election_gives_everybody_a_full_timeout() {
        let mut liveness = elected(&[ONE]);
        run(&mut liveness, 0, 900);
        liveness.elected(at(900), &mut [(ONE, TIMEOUT)].into_iter());
        assert_eq!(run(&mut liveness, 900, 2_000), [(1_900, ONE)]);
        liveness.deposed();
        liveness.opened(at(2_000), TWO, TIMEOUT);
        assert_eq!(run(&mut liveness, 2_000, 9_000), []);
    }

    #[test]
    fn s7_a_stall_of_the_leader_counts_as_one_heartbeat() {
        let mut liveness = elected(&[ONE]);
        run(&mut liveness, 0, 500);
        assert_eq!(liveness.due(at(9_500)), []);
        assert_eq!(liveness.next_deadline(), Some(at(9_950)));
        assert_eq!(run(&mut liveness, 9_500, 12_000), [(9_950, ONE)]);
    }

    #[test]
    fn s7_a_contact_after_a_stall_comes_before_the_expiry() {
        let mut liveness = elected(&[ONE]);
        run(&mut liveness, 0, 950);
        liveness.contact(at(5_000), ONE, Some(1), Round(1));
        assert_eq!(run(&mut liveness, 5_000, 5_950), []);
        assert_eq!(run(&mut liveness, 6_000, 6_000), [(6_000, ONE)]);
    }

    #[test]
    fn s6_only_a_round_begun_afterwards_confirms() {
        let mut liveness = elected(&[ONE, TWO]);
        liveness.contact(at(10), ONE, Some(1), Round(5));
        liveness.contact(at(20), ONE, Some(2), Round(6));
        liveness.contact(at(20), TWO, Some(7), Round(6));
        liveness.contact(at(30), ONE, Some(3), Round(6));
        assert_eq!(liveness.confirmed(Round(5)), []);
        assert_eq!(liveness.confirmed(Round(6)), [(ONE, 1)]);
        assert_eq!(liveness.confirmed(Round(9)), [(ONE, 3), (TWO, 7)]);
        assert_eq!(liveness.confirmed(Round(10)), []);
    }

    #[test]
    fn s6_nothing_is_confirmed_once_an_expiry_was_proposed() {
        let mut liveness = elected(&[ONE]);
        run(&mut liveness, 0, 950);
        liveness.contact(at(950), TWO, Some(1), Round(1));
        assert_eq!(run(&mut liveness, 950, 1_000), [(1_000, ONE)]);
        liveness.contact(at(1_000), ONE, Some(1), Round(1));
        assert_eq!(liveness.confirmed(Round(2)), []);

        let mut liveness = elected(&[ONE]);
        liveness.contact(at(0), ONE, Some(1), Round(1));
        run(&mut liveness, 0, 1_000);
        assert_eq!(liveness.confirmed(Round(2)), []);
    }

    /// Sends a keep-alive from `ONE` with every heartbeat, and completes a round after each. Returns the
    /// sessions that became due, and the keep-alives confirmed.
    fn talk(liveness: &mut Liveness, from: u64, until: u64) -> (Vec<(u64, SessionId)>, Vec<u64>) {
        let (mut due, mut confirmed) = (Vec::new(), Vec::new());
        for millis in (from..=until).step_by(50) {
            liveness.contact(at(millis), ONE, Some(millis), Round(millis));
            confirmed.extend(liveness.confirmed(Round(millis + 1)).into_iter().map(|(_, contact)| contact));
            due.extend(liveness.due(at(millis)).into_iter().map(|session| (millis, session)));
        }
        (due, confirmed)
    }

    #[test]
    fn e6_withheld_contacts_are_neither_heard_nor_confirmed() {
        let mut liveness = elected(&[ONE]);
        talk(&mut liveness, 0, 600);
        liveness.contact(at(600), ONE, Some(7), Round(600));
        liveness.withhold(at(600), ONE);
        assert_eq!(liveness.confirmed(Round(700)), [], "one that waits for its round does not count either");
        assert!(liveness.unconfirmed.is_empty());
        // The session gets one full timeout from the first event on, and no second one for a later event.
        assert_eq!(talk(&mut liveness, 650, 900), (vec![], vec![]));
        liveness.withhold(at(900), ONE);
        assert_eq!(talk(&mut liveness, 950, 3_000), (vec![(1_600, ONE)], vec![]));
    }

    #[test]
    fn e6_contacts_count_again_once_it_has_acknowledged() {
        let mut liveness = elected(&[ONE]);
        liveness.withhold(at(0), ONE);
        assert_eq!(talk(&mut liveness, 0, 900), (vec![], vec![]));
        liveness.count_again(at(900), ONE);
        let (due, confirmed) = talk(&mut liveness, 950, 1_100);
        assert_eq!((due, confirmed), (vec![], vec![950, 1_000, 1_050, 1_100]));
        liveness.count_again(at(1_150), ONE);
        assert_eq!(run(&mut liveness, 1_150, 5_000), [(2_100, ONE)], "that was no contact");
    }

    #[test]
    fn e6_a_session_that_is_gone_anyway_is_due_when_it_would_have_been() {
        let mut liveness = elected(&[ONE, TWO]);
        run(&mut liveness, 0, 800);
        liveness.withhold(at(800), ONE);
        liveness.withhold(at(800), TWO);
        liveness.contact(at(850), TWO, None, Round(1));
        assert_eq!(run(&mut liveness, 850, 5_000), [(1_000, ONE), (1_800, TWO)]);
        liveness.count_again(at(5_000), TWO);
        assert_eq!(run(&mut liveness, 5_050, 9_000), [], "its expiry is in the log");
    }

    #[test]
    fn a_flood_of_contacts_is_merged_into_the_latest() {
        let mut liveness = elected(&[ONE]);
        for contact in 1..=100 {
            liveness.contact(at(0), ONE, Some(contact), Round(contact));
        }
        assert_eq!(liveness.sessions[&ONE].contacts.len(), CONTACTS_WAITING);
        assert_eq!(liveness.confirmed(Round(8)), [(ONE, 7)]);
        assert_eq!(liveness.confirmed(Round(100)), []);
        assert_eq!(liveness.confirmed(Round(101)), [(ONE, 100)]);
    }

    #[test]
    fn s8_what_ended_is_forgotten() {
        let mut liveness = elected(&[ONE, TWO]);
        liveness.contact(at(0), ONE, Some(1), Round(1));
        liveness.ended(ONE);
        liveness.ended(ONE);
        assert_eq!(liveness.confirmed(Round(2)), []);
        assert_eq!(run(&mut liveness, 0, 2_000), [(1_000, TWO)]);
        liveness.ended(TWO);
        assert!(
            liveness.sessions.is_empty() && liveness.checks.is_empty() && liveness.unconfirmed.is_empty()
        );
    }
}
