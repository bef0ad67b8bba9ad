//! Tracks keep-alives and their confirmations, which determine how long the session is guaranteed to remain
//! valid (L2).
//!
//! Each keep-alive is identified by a *contact* number, which the leader repeats in its confirmation.

use std::collections::VecDeque;
use std::time::Duration;

use atomix_protocol::LocalTime;

/// The maximum number of unconfirmed keep-alives whose send times are remembered. The oldest are forgotten
/// first, because confirming them would extend the validity the least.
const CONTACTS_REMEMBERED: usize = 64;

/// The keep-alives of one session, across all of its connections.
#[derive(Debug, Default)]
pub(super) struct Contacts {
    /// The assumed bound on clock drift (ρ).
    clock_drift: f64,
    /// The ID of the most recently sent keep-alive. IDs keep increasing across connections.
    last: u64,
    /// The ID of each unconfirmed keep-alive, and the time just before it was sent.
    sent: VecDeque<(u64, LocalTime)>,
    /// The ID of the most recently confirmed keep-alive.
    confirmed: u64,
    /// When the next keep-alive is due.
    next_at: Option<LocalTime>,
    /// The client sends keep-alives twice as often until this time. It is set when the client sends a
    /// keep-alive late, which suggests that the client is overloaded.
    busy_until: LocalTime,
    /// The time until which the session is guaranteed to be valid. It only moves backward if the clock missed
    /// some time, the leader lowered the timeout, or `revoke` was called.
    valid_until: LocalTime,
    /// The end of the waiting period after the servers may have been restored from a backup (S13). A
    /// keep-alive sent before this time can extend `valid_until`, but only if `valid_until` hadn't passed
    /// yet.
    settled_at: LocalTime,
    /// Whether the most recent confirmation failed to extend `valid_until` because its keep-alive was sent
    /// before `settled_at`.
    is_unsettled: bool,
    /// Whether confirmed keep-alives extend `valid_until`. Cleared by `revoke`.
    counts: bool,
}

impl Contacts {
    pub(super) fn new(clock_drift: f64) -> Self {
        Contacts { clock_drift, counts: true, ..Contacts::default() }
    }

    /// Records that a keep-alive is about to be sent, and returns its number.
    ///
    /// The next keep-alive is due after a third of the session timeout. An overloaded client halves that
    /// interval, because it will probably be late again, both in sending the keep-alive and in reading its
    /// confirmation.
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

    /// Stops scheduling keep-alives until the next call to `begin`. Used while no connection is bound.
    pub(super) fn pause(&mut self) {
        self.next_at = None;
    }

    /// Permanently stops treating the session as valid, even if more keep-alives are confirmed later.
    pub(super) fn revoke(&mut self) {
        self.counts = false;
        self.valid_until = LocalTime::ZERO;
    }

    /// Compensates for time that the clock didn't count, by moving `valid_until` and the keep-alives' send
    /// times back by that amount.
    pub(super) fn add_missed_time(&mut self, missed: Duration) {
        let missed = u64::try_from(missed.as_micros()).unwrap_or(u64::MAX);
        for (_, sent) in &mut self.sent {
            sent.0 = sent.0.saturating_sub(missed);
        }
        self.valid_until.0 = self.valid_until.0.saturating_sub(missed);
    }

    /// Records that the servers may have been restored from a backup (S13).
    ///
    /// Until `settled_at`, another client may still rely on a lock that the restored cluster doesn't know
    /// about. A session whose validity has run out must therefore wait until then before it becomes valid
    /// again.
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

    /// Returns when the given keep-alive was sent, if it is still unconfirmed.
    pub(super) fn sent_at(&self, contact: u64) -> Option<LocalTime> {
        self.sent.iter().find(|(number, _)| *number == contact).map(|(_, sent)| *sent)
    }

    pub(super) fn awaits_confirmation(&self) -> bool {
        self.confirmed < self.last
    }

    /// Records that all keep-alives up to and including `contact` are confirmed, and updates the validity.
    /// Returns `false` if `contact` was already confirmed or was never sent.
    pub(super) fn confirm(&mut self, contact: u64, timeout: Duration) -> bool {
        if contact <= self.confirmed || contact > self.last {
            return false;
        }
        self.confirmed = contact;
        while let Some((_, sent)) = self.sent.pop_front_if(|(number, _)| *number <= contact) {
            // Assume the worst case, in which the leader's clock runs fast and ours runs slow.
            let drift_factor = (1.0 - self.clock_drift) / (1.0 + self.clock_drift);
            let valid = timeout.mul_f64(drift_factor.clamp(0.0, 1.0));
            let continues_validity = sent < self.valid_until;
            let is_settled = self.settled_at <= sent;
            self.is_unsettled = !continues_validity && !is_settled;
            if self.counts && (continues_validity || is_settled) {
                // Count from the time when the keep-alive was sent. The leader may have restarted the
                // session's timeout right after that, no matter how late the confirmation arrives.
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
