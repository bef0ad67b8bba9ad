//! Keep-alives and their confirmation, which determine how long the session is certain to be valid (L2).

use std::collections::VecDeque;
use std::time::Duration;

use atomix_protocol::LocalTime;

/// Maximum number of keep-alives whose time of sending is remembered. The oldest ones are dropped first, because they
/// promise the least.
const CONTACTS_REMEMBERED: usize = 64;

/// The keep-alives of one session, over all its links.
#[derive(Debug, Default)]
pub(super) struct Contacts {
    /// Bound on clock drift (ρ).
    clock_drift: f64,
    /// Number of the last keep-alive sent. It ascends over all links of the session.
    last: u64,
    /// The time before the sending of each keep-alive that is not confirmed yet.
    sent: VecDeque<(u64, LocalTime)>,
    /// Number of the last keep-alive confirmed.
    confirmed: u64,
    /// When the next one is due.
    next_at: Option<LocalTime>,
    /// Until when the client counts as busy, because it has sent one late.
    busy_until: LocalTime,
    /// Until when the session is certain to be valid. It moves back only by time that the clock has missed,
    /// when the leader has lowered the timeout, or when `counts` becomes `false`.
    valid_until: LocalTime,
    /// Until this time, a validity that has passed is not renewed, because the servers may have been restored
    /// from a backup.
    settled_at: LocalTime,
    /// Whether the last confirmation came too early for that.
    is_unsettled: bool,
    /// Whether confirmations extend the validity.
    counts: bool,
}

impl Contacts {
    pub(super) fn new(clock_drift: f64) -> Self {
        Contacts { clock_drift, counts: true, ..Contacts::default() }
    }

    /// Notes that a keep-alive is sent now, and returns its number. The next one is due after a third of the
    /// timeout. A busy client waits half as long, because it will also be late to send that one, and to read
    /// its confirmation.
    pub(super) fn begin(&mut self, now: LocalTime, timeout: Duration) -> u64 {
        self.last += 1;
        if self.sent.len() == CONTACTS_REMEMBERED {
            self.sent.pop_front();
        }
        self.sent.push_back((self.last, now));
        let is_late = self.next_at.is_some_and(|due| now.since(due) > timeout / 20);
        if is_late {
            self.busy_until = now + timeout;
        }
        let interval = if now < self.busy_until { timeout / 6 } else { timeout / 3 };
        self.next_at = Some(now + interval);
        self.last
    }

    /// Stops keep-alives while there is no link.
    pub(super) fn pause(&mut self) {
        self.next_at = None;
    }

    /// Ends the validity for good. Later confirmations do not renew it.
    pub(super) fn revoke(&mut self) {
        self.counts = false;
        self.valid_until = LocalTime::ZERO;
    }

    /// Corrects for time that the clock has missed: earlier moments lie further back than the clock showed.
    pub(super) fn add_missed_time(&mut self, missed: Duration) {
        let missed = u64::try_from(missed.as_micros()).unwrap_or(u64::MAX);
        for (_, sent) in &mut self.sent {
            sent.0 = sent.0.saturating_sub(missed);
        }
        self.valid_until.0 = self.valid_until.0.saturating_sub(missed);
    }

    /// Notes that the servers may have been restored from a backup. Until `settled_at`, another client may
    /// rely on what the lost history granted to it. A session whose validity has passed must wait that long (S13).
    pub(super) fn unsettled_until(&mut self, settled_at: LocalTime) {
        self.settled_at = self.settled_at.max(settled_at);
    }

    pub(super) fn settled_at(&self) -> LocalTime {
        self.settled_at
    }

    pub(super) fn is_unsettled(&self) -> bool {
        self.is_unsettled
    }

    pub(super) fn next_at(&self) -> Option<LocalTime> {
        self.next_at
    }

    /// Returns when an unconfirmed keep-alive was sent.
    pub(super) fn sent_at(&self, contact: u64) -> Option<LocalTime> {
        self.sent.iter().find(|(number, _)| *number == contact).map(|(_, sent)| *sent)
    }

    pub(super) fn awaits_confirmation(&self) -> bool {
        self.confirmed < self.last
    }

    /// Notes that all keep-alives through `contact` are confirmed. Returns whether any of them was
    /// unconfirmed.
    pub(super) fn confirm(&mut self, contact: u64, timeout: Duration) -> bool {
        if contact <= self.confirmed || contact > self.last {
            return false;
        }
        self.confirmed = contact;
        while let Some((_, sent)) = self.sent.pop_front_if(|(number, _)| *number <= contact) {
            // The leader's clock may run fast, and this one slow.
            let drift_factor = (1.0 - self.clock_drift) / (1.0 + self.clock_drift);
            let valid = timeout.mul_f64(drift_factor.clamp(0.0, 1.0));
            let continues_validity = sent < self.valid_until;
            let is_settled = self.settled_at <= sent;
            self.is_unsettled = !continues_validity && !is_settled;
            if self.counts && (continues_validity || is_settled) {
                // The leader may have counted the contact right after it was sent, however late it confirms.
                self.valid_until = sent + valid;
            }
        }
        true
    }

    pub(super) fn valid_until(&self) -> LocalTime {
        self.valid_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(2_100);

    #[test]
    fn l2_counts_from_before_the_sending_of_the_confirmed_contact() {
        let at = LocalTime::from_millis;
        let mut contacts = Contacts::new(0.05);
        let first = contacts.begin(at(100), TIMEOUT);
        let second = contacts.begin(at(800), TIMEOUT);
        assert_eq!(contacts.next_at(), Some(at(1_500)));
        assert_eq!(contacts.valid_until(), LocalTime::ZERO);
        assert!(contacts.confirm(first, TIMEOUT) && contacts.awaits_confirmation());
        assert_eq!(contacts.valid_until(), at(100 + 1_900));
        assert!(!contacts.confirm(first, TIMEOUT));
        assert!(!contacts.confirm(second + 1, TIMEOUT));
        assert!(contacts.confirm(second, TIMEOUT) && !contacts.awaits_confirmation());
        assert_eq!(contacts.valid_until(), at(800 + 1_900));
    }

    #[test]
    fn a_late_keep_alive_halves_the_interval_for_one_timeout() {
        let at = LocalTime::from_millis;
        let mut contacts = Contacts::new(0.0);
        contacts.begin(at(0), TIMEOUT);
        for now in (1_000..=3_100).step_by(350) {
            contacts.begin(at(now), TIMEOUT);
            assert_eq!(contacts.next_at(), Some(at(now + if now < 3_100 { 350 } else { 700 })));
        }
    }

    #[test]
    fn a5_the_validity_follows_a_lowered_timeout() {
        let at = LocalTime::from_millis;
        let mut contacts = Contacts::new(0.0);
        let first = contacts.begin(at(0), Duration::from_hours(24));
        contacts.confirm(first, Duration::from_hours(24));
        let second = contacts.begin(at(500), TIMEOUT);
        contacts.confirm(second, TIMEOUT);
        assert_eq!(contacts.valid_until(), at(500) + TIMEOUT);
    }

    #[test]
    fn l2_time_that_the_clock_missed_counts() {
        let at = LocalTime::from_millis;
        let mut contacts = Contacts::new(0.05);
        let first = contacts.begin(at(5_000), TIMEOUT);
        contacts.confirm(first, TIMEOUT);
        let second = contacts.begin(at(5_700), TIMEOUT);
        contacts.add_missed_time(Duration::from_millis(1_000));
        assert_eq!(contacts.valid_until(), at(4_000 + 1_900));
        contacts.confirm(second, TIMEOUT);
        assert_eq!(contacts.valid_until(), at(4_700 + 1_900), "it was sent before the pause");
        contacts.add_missed_time(Duration::MAX);
        assert_eq!(contacts.valid_until(), LocalTime::ZERO);
    }

    #[test]
    fn s13_a_promise_that_has_passed_is_renewed_only_when_the_history_is_settled() {
        let at = LocalTime::from_millis;
        let confirmed = |contacts: &mut Contacts, now| {
            let contact = contacts.begin(at(now), TIMEOUT);
            contacts.confirm(contact, TIMEOUT);
            contacts.valid_until()
        };
        let (mut steady, mut silent) = (Contacts::new(0.0), Contacts::new(0.0));
        assert_eq!((confirmed(&mut steady, 0), confirmed(&mut silent, 0)), (at(2_100), at(2_100)));
        confirmed(&mut steady, 2_000);
        steady.unsettled_until(at(5_000));
        silent.unsettled_until(at(5_000));
        assert_eq!(confirmed(&mut steady, 3_000), at(5_100));
        assert_eq!(confirmed(&mut silent, 3_000), at(2_100));
        assert_eq!((steady.is_unsettled(), silent.is_unsettled()), (false, true));
        assert_eq!(confirmed(&mut silent, 5_000), at(7_100));
        assert!(!silent.is_unsettled());
    }

    #[test]
    fn contacts_without_answers_are_bounded_and_promise_nothing_too_late() {
        let mut contacts = Contacts::new(0.0);
        for millis in 0..1_000 {
            contacts.begin(LocalTime::from_millis(millis), TIMEOUT);
        }
        assert_eq!(contacts.sent.len(), CONTACTS_REMEMBERED);
        assert!(contacts.confirm(10, TIMEOUT));
        assert_eq!(contacts.valid_until(), LocalTime::ZERO);
        assert!(contacts.confirm(1_000, TIMEOUT));
        assert_eq!(contacts.valid_until(), LocalTime::from_millis(999) + TIMEOUT);
    }
}
