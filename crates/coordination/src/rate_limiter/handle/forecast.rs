//! Predicts which calls the servers would reject, to keep a flood of them out of the log.
//!
//! The client keeps a *note* with the last known state of each bucket that rejected a call. Other clients can
//! only take permits, apart from a reset, a refund or a canceled wait, so a call that the note rejects
//! would be rejected by the servers too. A prediction never permits a call, so a wrong one can't exceed the
//! limit.
//!
//! A read sees the time of the last log entry, which can be a second old. The client therefore advances
//! cluster time with its own clock, and that is also why it can't keep rejecting on an idle cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix_resource::{ClusterTime, LocalTime};

use super::Decision;
use crate::rate_limiter::op::{Acquire, Call, Digest, Ruling, Standing};

/// How long a note may reject calls before a read must confirm it.
const FRESH: Duration = Duration::from_millis(100);
/// A note is dropped once its key has had no rejection for this long.
const CALM: Duration = Duration::from_secs(10);
/// The maximum number of notes, which take about 5 MB.
const MAX_NOTES: usize = 16_384;
/// For each number of [losses](Note::losses), the longest time for which the client leaves a new permit to
/// others. Without this delay, all clients would write at the moment when a permit becomes free.
const DELAYS_MS: [u64; 5] = [0, 0, 16, 64, 100];
/// From this number of losses on, the client reads before it writes.
const CONTESTED: usize = 2;
/// From this [streak](Forecast::streak) on, the client reads before it writes even for a key without a note.
const FLOODED: u8 = 8;
/// How many calls in a row a note may reject without the clock advancing. In a simulation, time stands still
/// until a task waits, so a retry loop would otherwise never end.
const MAX_AT_ONE_INSTANT: u16 = 1_000;

/// What to do with a call.
#[derive(Clone, Copy)]
pub(super) enum Step {
    Return(Decision),
    Read(Ticket),
    Write(Ticket),
}

/// Describes when a request was sent.
#[derive(Clone, Copy)]
pub(super) struct Ticket {
    serial: u64,
    sent: LocalTime,
    /// The value of [`Note::written`]. A session's requests run in order, so the response includes those
    /// writes.
    written: u128,
}

struct Note {
    standing: Standing,
    /// The request that returned `standing`.
    source: Ticket,
    /// The total cost of the writes that this client has sent for the key.
    written: u128,
    /// Rises with each rejected write, and falls with each permitted one.
    losses: usize,
    rejected_at: LocalTime,
    rejected_at_that_instant: u16,
}

impl Note {
    fn new(standing: Standing, source: Ticket) -> Self {
        let (written, rejected_at) = (source.written, source.sent);
        Note { standing, source, written, losses: 0, rejected_at, rejected_at_that_instant: 0 }
    }

    fn update(&mut self, standing: Standing, source: Ticket) {
        if source.serial > self.source.serial {
            (self.standing, self.source) = (standing, source);
            self.written = self.written.max(source.written);
        }
    }

    /// Returns the decision for a call at `time`, counting this client's unanswered writes as permitted.
    fn predict(&self, call: &Call, time: ClusterTime, seed: u64) -> Decision {
        let unanswered = self.written - self.source.written;
        let mut ready_at = self.standing.ready_at(call.rate, unanswered + u128::from(call.cost));
        if ready_at > self.standing.time {
            // The delay depends only on the client and the permit, so that `retry_after` stays true.
            let random = (seed.rotate_left(32) ^ ready_at.0).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 40;
            ready_at.0 = ready_at.0.saturating_add(random % (DELAYS_MS[self.losses] + 1));
        }
        let free = self.standing.remaining(call.rate, time);
        let remaining = free.saturating_sub(unanswered.try_into().unwrap_or(u64::MAX));
        let full_at = self.standing.ready_at(call.rate, unanswered + u128::from(call.rate.burst));
        Decision::rejected(remaining.min(call.cost - 1), ready_at.since(time), full_at.since(time))
    }

    fn count_rejection(&mut self, now: LocalTime) {
        let is_same_instant = std::mem::replace(&mut self.rejected_at, now) == now;
        self.rejected_at_that_instant = if is_same_instant { self.rejected_at_that_instant + 1 } else { 0 };
    }
}

#[derive(Default)]
pub(super) struct Forecast {
    notes: BTreeMap<Digest, Note>,
    /// A cluster time, and a local time at which the cluster had reached it.
    clock: Option<(ClusterTime, LocalTime)>,
    serial: u64,
    /// Rises with each rejection of a key without a note, and falls with each permit for such a key. It
    /// detects a flood that has more keys than there are notes.
    streak: u8,
    /// Makes this client's delays differ from those of other clients.
    seed: u64,
}

impl Forecast {
    pub(super) fn new(seed: u64) -> Self {
        Forecast { seed, ..Forecast::default() }
    }

    /// Returns the first step of a call.
    pub(super) fn begin(&mut self, Acquire { call, wait_ms }: &Acquire, now: LocalTime) -> Step {
        let time = self.time(now);
        let needs_read = match self.notes.get_mut(&call.bucket()) {
            None => self.streak >= FLOODED,
            Some(note) => {
                let predicted = note.predict(call, time, self.seed);
                let is_rejected = predicted.retry_after() > Duration::from_millis(*wait_ms);
                let is_fresh =
                    now < note.source.sent + FRESH && note.rejected_at_that_instant < MAX_AT_ONE_INSTANT;
                // Only the servers know whether a call with an ID is the retry of a permitted one.
                if is_rejected && is_fresh && call.id.is_none() {
                    note.count_rejection(now);
                    return Step::Return(predicted);
                }
                is_rejected || note.losses >= CONTESTED
            }
        };
        if needs_read { Step::Read(self.read(call, now)) } else { self.write(call, now) }
    }

    /// Returns whether a call that doesn't wait should read before it writes.
    pub(super) fn is_doubtful(&self, call: &Call, now: LocalTime) -> bool {
        self.notes.get(&call.bucket()).map_or(self.streak >= FLOODED, |note| {
            note.losses >= CONTESTED || !note.predict(call, self.time(now), self.seed).retry_after().is_zero()
        })
    }

    /// Returns the step that follows a read, which is never another read.
    pub(super) fn after_read(
        &mut self,
        acquire: &Acquire,
        ticket: Ticket,
        read: Ruling,
        now: LocalTime,
    ) -> Step {
        let expected = self.judge(acquire, ticket, read, now);
        let was_charged = read.is_permitted;
        if expected.is_permitted() && !was_charged {
            self.write(&acquire.call, now)
        } else {
            Step::Return(expected)
        }
    }

    /// Learns from the response to a read, and returns the decision that a write can expect.
    pub(super) fn judge(
        &mut self,
        acquire: &Acquire,
        ticket: Ticket,
        read: Ruling,
        now: LocalTime,
    ) -> Decision {
        let (Acquire { call, wait_ms }, Ruling { is_permitted, standing }) = (acquire, read);
        let time = self.observe(standing.time, now);
        if is_permitted {
            return Decision::permitted(&standing, call.rate, time);
        }
        let mut new = Note::new(standing, ticket);
        let known = self.notes.get_mut(&call.bucket());
        let is_new = known.is_none();
        let note = known.unwrap_or(&mut new);
        note.update(standing, ticket);
        let predicted = note.predict(call, time, self.seed);
        if predicted.retry_after() <= Duration::from_millis(*wait_ms) || standing.is_held_up(call.rate) {
            return Decision::permitted(&standing, call.rate, time);
        }
        (note.rejected_at, note.rejected_at_that_instant) = (now, 0);
        if is_new {
            self.add_rejected(call, new);
        }
        predicted
    }

    /// Learns from the response to a write, and returns the call's result.
    pub(super) fn after_write(
        &mut self,
        acquire: &Acquire,
        ticket: Ticket,
        ruling: Ruling,
        now: LocalTime,
    ) -> Decision {
        let (Acquire { call, wait_ms }, Ruling { is_permitted, standing }) = (acquire, ruling);
        // An estimate that is ahead of a later log entry shows that cluster time has paused.
        if self.clock.is_some_and(|(_, at)| at <= ticket.sent) && self.time(ticket.sent) > standing.time {
            self.clock = None;
        }
        let time = self.observe(standing.time, now);
        let permit = Decision::permitted(&standing, call.rate, standing.time);
        let Some(note) = self.notes.get_mut(&call.bucket()) else {
            if is_permitted {
                self.streak = self.streak.saturating_sub(2);
                return permit;
            }
            self.add_rejected(call, Note { losses: 1, ..Note::new(standing, ticket) });
            return rejection(call, &standing, time);
        };
        // The response to a call that has waited includes later writes too, which would then count twice.
        if !is_permitted || *wait_ms == 0 {
            note.update(standing, ticket);
        }
        if is_permitted {
            note.losses = note.losses.saturating_sub(1);
            if now > note.rejected_at + CALM {
                self.notes.remove(&call.bucket());
            }
            return permit;
        }
        note.losses = (note.losses + 1).min(DELAYS_MS.len() - 1);
        note.rejected_at = now;
        let (exact, predicted) = (rejection(call, &standing, time), note.predict(call, time, self.seed));
        Decision::rejected(
            exact.remaining(),
            exact.retry_after().max(predicted.retry_after()),
            exact.full_after(),
        )
    }

    /// Records that this client is resetting a key or returning permits to it. It leaves a note under the key
    /// itself, which keeps earlier responses from bringing back the old buckets.
    pub(super) fn reset(&mut self, key: Digest, now: LocalTime) {
        let standing = Standing { time: self.time(now), ..Standing::default() };
        for name in Vec::from_iter(self.notes.range(key.buckets()).map(|(name, _)| *name)) {
            self.notes.remove(&name);
        }
        let ticket = self.ticket(key, 0, now);
        self.add(key, Note::new(standing, ticket));
    }

    pub(super) fn read(&mut self, call: &Call, now: LocalTime) -> Ticket {
        self.ticket(call.bucket(), 0, now)
    }

    pub(super) fn write(&mut self, call: &Call, now: LocalTime) -> Step {
        Step::Write(self.ticket(call.bucket(), call.cost, now))
    }

    fn ticket(&mut self, name: Digest, cost: u64, sent: LocalTime) -> Ticket {
        self.serial += 1;
        let written = self.notes.get_mut(&name).map_or(0, |note| {
            note.written += u128::from(cost);
            note.written
        });
        Ticket { serial: self.serial, sent, written }
    }

    fn add_rejected(&mut self, call: &Call, note: Note) {
        self.streak = (self.streak + 1).min(2 * FLOODED);
        if self.notes.get(&call.key).is_none_or(|reset| reset.source.serial < note.source.serial) {
            self.add(call.bucket(), note);
        }
    }

    fn add(&mut self, name: Digest, note: Note) {
        if self.notes.len() >= MAX_NOTES {
            // Names are hashes, so the neighbor is a random note.
            let neighbor = self.notes.range(name..).chain(&self.notes).next().map(|(other, _)| *other);
            self.notes.remove(&neighbor.unwrap_or(name));
        }
        self.notes.insert(name, note);
    }

    /// Returns a time that the cluster has reached by `now`, unless a leader change paused its clock.
    fn time(&self, now: LocalTime) -> ClusterTime {
        self.clock.map_or(ClusterTime::ZERO, |(time, at)| {
            ClusterTime(time.0.saturating_add(now.since(at).as_millis().try_into().unwrap_or(u64::MAX)))
        })
    }

    /// Records that the cluster has reached `time`, and returns the new estimate.
    fn observe(&mut self, time: ClusterTime, now: LocalTime) -> ClusterTime {
        if self.clock.is_none() || time > self.time(now) {
            self.clock = Some((time, now));
        }
        self.time(now)
    }
}

/// Returns what a call would have got at the time of a read. It ignores the client's estimate of the time,
/// which only a write can correct.
pub(super) fn peeked(call: &Call, standing: &Standing) -> Decision {
    if standing.ready_at(call.rate, call.cost.into()) <= standing.time {
        Decision::permitted(standing, call.rate, standing.time)
    } else {
        rejection(call, standing, standing.time)
    }
}

fn rejection(call: &Call, standing: &Standing, time: ClusterTime) -> Decision {
    let retry_after =
        standing.ready_at(call.rate, call.cost.into()).since(time).max(Duration::from_millis(1));
    let remaining = standing.remaining(call.rate, time).min(call.cost - 1);
    Decision::rejected(remaining, retry_after, standing.full_after(call.rate, time))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rate_limiter::Rate;
    use crate::rate_limiter::op::Bucket;

    const NOW: LocalTime = LocalTime::ZERO;

    /// Returns a call for `cost` permits, and its rejection by a bucket that has one permit left.
    fn call(cost: u64) -> (Acquire, Ruling) {
        let call = Call { key: Digest::of("a"), rate: Rate::per_hour(3), cost, id: None };
        let bucket = Bucket::default().charged(call.rate, 2, ClusterTime::ZERO);
        let standing = Standing { bucket, ..Standing::default() };
        (Acquire { call, wait_ms: 0 }, Ruling { is_permitted: false, standing })
    }

    fn written(forecast: &mut Forecast, cost: u64) -> Option<Ticket> {
        if let Step::Write(ticket) = forecast.begin(&call(cost).0, NOW) { Some(ticket) } else { None }
    }

    #[test]
    fn concurrent_calls_do_not_all_write_for_the_last_permit() {
        let (mut forecast, (acquire, rejection)) = (Forecast::default(), call(2));
        let ticket = written(&mut forecast, 2).unwrap();
        _ = forecast.after_write(&acquire, ticket, rejection, NOW);
        assert_eq!([1, 1, 1].map(|cost| written(&mut forecast, cost).is_some()), [true, false, false]);
    }

    #[test]
    fn a_rejection_that_arrives_after_a_reset_is_forgotten() {
        let (mut forecast, (acquire, rejection)) = (Forecast::default(), call(2));
        let ticket = written(&mut forecast, 2).unwrap();
        forecast.reset(acquire.call.key, NOW);
        _ = forecast.after_write(&acquire, ticket, rejection, NOW);
        assert!(written(&mut forecast, 3).is_some());
    }
}
