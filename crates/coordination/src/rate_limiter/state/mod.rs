//! The replicated state of a rate limiter (L34).
//!
//! A call is charged in the log entry that permits it, even if it had to wait. A waiting call that is
//! canceled therefore costs nothing. One timer serves all lines and removes all idle buckets.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod ledger;
mod lines;

use std::ops::RangeInclusive;

use atomix_resource::grant::{GrantEvent, Granting, Refusal, Verdict};
use atomix_resource::limits::LOCK_WAITERS;
use atomix_resource::{
    Answer, Apply, BadConfiguration, Bytes, Caller, ClusterTime, CommandContext, Context, Deletion, Feature,
    Hooks, Measure, Operation, Participants, QueryContext, Resource, SessionId, SizeChange, Slice, StateSize,
    TimerId, memory,
};
use serde::{Deserialize, Serialize};

use self::ledger::{BUCKET_SIZE, ID_SIZE, Ledger};
use self::lines::Lines;
use super::op::{
    Acquire, Call, Digest, Inspect, Inspection, Leave, Peek, PeekCall, RateLimiterOperations, Reset, Ruling,
    Settle, Standing, Take,
};

/// The maximum number of waiting calls that one log entry serves or removes.
const CALLS_PER_ENTRY: usize = 64;
/// The maximum number of buckets and call IDs that one log entry checks for expiry.
const EXPIRIES_PER_ENTRY: usize = 256;
/// From this number of waiting calls on, the remaining places are kept for keys that have fewer than
/// [`SHORT_LINE`] calls, so that a flood for one key doesn't lock out the others.
const CROWDED: usize = LOCK_WAITERS / 5 * 4;
const SHORT_LINE: usize = 16;
/// A waiting call is in up to four trees, so it counts as this many ordinary requests.
const REQUESTS_PER_CALL: usize = 3;

/// Which calls share a bucket.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Buckets {
    /// All calls for a key use its shared bucket. This applies until `Feature::RateLimits` is enabled.
    PerKey,
    PerPeriod,
}

impl Buckets {
    fn of(cx: &Context<'_>) -> Self {
        if cx.is_on(Feature::RateLimits) { Buckets::PerPeriod } else { Buckets::PerKey }
    }

    /// Returns the name of a call's bucket and line.
    fn name(self, call: &Call) -> Digest {
        if self == Buckets::PerPeriod { call.bucket() } else { call.key }
    }

    /// Returns the names of all of a key's buckets and lines.
    fn names(self, key: Digest) -> RangeInclusive<Digest> {
        if self == Buckets::PerPeriod { key.buckets() } else { key..=key }
    }
}

/// The server-side state of a rate limiter: the buckets of each active key, and the waiting calls.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RateLimiter {
    ledger: Ledger,
    lines: Lines,
    /// The pending timer and its time. Invariant: that time is the earliest turn or expiry.
    timer: Option<(TimerId, ClusterTime)>,
}

impl Resource for RateLimiter {
    const KIND: &'static str = "std/rate-limiter";
    const IS_REMOVED_UNUSED: bool = true;
    const HOOKS: Hooks<Self> = Hooks {
        state_size: Some(Self::state_size),
        size_change: Self::size_change,
        read_in_pieces: Hooks::IN_PIECES,
        ..Hooks::NONE
    };
    type Operations = RateLimiterOperations;
    type Configuration = ();
    type Event = GrantEvent<Ruling>;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(RateLimiter::default())
    }

    fn timer_fired(&mut self, cx: &mut Context<'_>, _: TimerId) {
        self.timer = None;
        for _ in 0..CALLS_PER_ENTRY {
            let Some((_, name)) = self.lines.next_turn().filter(|(turn, _)| *turn <= cx.time()) else {
                break;
            };
            self.serve_first(cx, name);
            self.plan(cx, name);
        }
        self.ledger.sweep(cx.time(), EXPIRIES_PER_ENTRY);
        self.set_timer(cx);
    }

    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        for _ in 0..CALLS_PER_ENTRY {
            let Some(caller) = self.lines.any_of(session) else { return Slice::Done };
            self.leave(cx, caller);
        }
        Slice::More
    }

    fn deletion_asked(&mut self, cx: &mut Context<'_>, _: bool) -> Deletion {
        for (_, caller, _) in self.lines.iter() {
            decide(cx, caller, Verdict::Refused(Refusal::Deleted));
        }
        Deletion::Now
    }

    fn is_idle(&self) -> bool {
        self.timer.is_none()
    }

    fn participants(&self, list: &mut Participants) {
        for (index, caller, Call { cost, .. }) in self.lines.iter() {
            let permits = if cost == 1 { "1 permit".into() } else { format!("{cost} permits") };
            list.waiter(caller.session).detail(permits).since_entry(index);
        }
    }
}

fn decide(cx: &mut Context<'_>, caller: Caller, verdict: Verdict<Ruling>) {
    cx.publish([caller], &GrantEvent::Decided { request: caller.sequence, verdict });
}

/// Returns a time from which a call that is first in line can be served.
fn turn_of(ledger: &Ledger, buckets: Buckets, call: Call) -> ClusterTime {
    let bucket = ledger.bucket(buckets, &call).filter(|_| !ledger.was_charged(call.id));
    bucket.unwrap_or_default().ready_at(call.rate, call.cost.into())
}

impl RateLimiter {
    fn standing(&self, buckets: Buckets, call: &Call, time: ClusterTime) -> Standing {
        let bucket = self.ledger.bucket(buckets, call).unwrap_or_default();
        Standing { time, bucket, queued: self.lines.cost(buckets.name(call)) }
    }

    /// Serves the first call of a line if its turn has come, and returns whether the line got shorter.
    fn serve_first(&mut self, cx: &mut Context<'_>, name: Digest) -> bool {
        let Some((caller, call)) = self.lines.first(name) else { return false };
        let buckets = Buckets::of(cx);
        if cx.has_ended(caller.session) {
            self.lines.leave(caller);
        } else if turn_of(&self.ledger, buckets, call) <= cx.time() {
            self.lines.leave(caller);
            if !self.ledger.was_charged(call.id) {
                self.ledger.charge(buckets, call, cx.time());
            }
            let ruling = Ruling { is_permitted: true, standing: self.standing(buckets, &call, cx.time()) };
            decide(cx, caller, Verdict::Granted(ruling));
        } else {
            return false;
        }
        true
    }

    /// Passes a new call's rate on to the slower calls ahead of it, which would otherwise keep their rate in
    /// force for the whole line. A lower rate isn't passed on, because the last call of an application's old
    /// release would then slow down the calls of its new one.
    fn hurry_line(&mut self, cx: &mut Context<'_>, call: &Call) {
        if self.lines.split(call.key) {
            self.plan_all(cx, call.key);
        }
        if self.lines.hurry(call.bucket(), call.rate) {
            for _ in 0..CALLS_PER_ENTRY {
                if !self.serve_first(cx, call.bucket()) {
                    break;
                }
            }
            self.plan(cx, call.bucket());
        }
    }

    fn has_place_for(&self, buckets: Buckets, key: Digest) -> bool {
        let is_short = || self.lines.calls_in(buckets.names(key)).take(SHORT_LINE).count() < SHORT_LINE;
        self.lines.len() < CROWDED || (self.lines.len() < LOCK_WAITERS && is_short())
    }

    fn leave(&mut self, cx: &mut Context<'_>, caller: Caller) -> bool {
        let Some(name) = self.lines.leave(caller) else { return false };
        self.plan(cx, name);
        self.set_timer(cx);
        true
    }

    fn plan(&mut self, cx: &Context<'_>, name: Digest) {
        self.lines.plan(name, |call| turn_of(&self.ledger, Buckets::of(cx), call));
    }

    fn plan_all(&mut self, cx: &Context<'_>, key: Digest) {
        for name in self.lines.among(Buckets::of(cx).names(key)) {
            self.plan(cx, name);
        }
    }

    /// Moves the timer to the earliest turn or expiry. If that is overdue, the next log entry continues the
    /// work.
    fn set_timer(&mut self, cx: &mut Context<'_>) {
        let turn = self.lines.next_turn().map(|(turn, _)| turn);
        let earliest = turn.into_iter().chain(self.ledger.next_due()).min();
        if self.timer.map(|(_, time)| time) == earliest {
            return;
        }
        if let Some((timer, _)) = self.timer {
            cx.cancel_timer(timer);
        }
        self.timer = earliest.map(|time| (cx.set_timer(time), time));
    }

    fn state_size(&self) -> StateSize {
        self.ledger.size().with_requests(REQUESTS_PER_CALL * self.lines.len()).expiring()
    }

    /// Reports no growth for a known bucket, so that its calls are still decided when the quota and its
    /// reserve are full.
    fn size_change(&self, measure: Measure, _: Caller, command: u16, body: &Bytes) -> Option<SizeChange> {
        let (call, wait_ms, is_charge) = match command {
            Acquire::NUMBER => {
                postcard::from_bytes(body).map(|Acquire { call, wait_ms }| (call, wait_ms, true))
            }
            Take::NUMBER => postcard::from_bytes(body).map(|Take { call }| (call, 0, true)),
            Settle::NUMBER => {
                postcard::from_bytes(body).map(|Settle { call, actual }| (call, 0, actual > call.cost))
            }
            _ => return None,
        }
        .ok()?;
        let is_new = is_charge && self.ledger.bucket(Buckets::PerPeriod, &call).is_none();
        let parts = [
            (is_new, BUCKET_SIZE),
            (call.id.is_some_and(|id| self.ledger.is_additional(id)), ID_SIZE),
            // The number of waiting calls has its own limit.
            (is_new && wait_ms > 0, (0, REQUESTS_PER_CALL * memory::REQUEST)),
        ];
        let added =
            parts.into_iter().filter(|(is_added, _)| *is_added).map(|(_, (bytes, memory))| match measure {
                Measure::Bytes => bytes,
                Measure::Memory => memory,
            });
        Some(SizeChange::adding(added.sum()))
    }
}

impl Apply<Acquire> for RateLimiter {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Acquire { call, wait_ms }: Acquire) -> Verdict<Ruling> {
        if call.rate.check(call.cost).is_err() {
            return Verdict::Refused(Refusal::TooMany);
        }
        let buckets = Buckets::of(cx);
        if buckets == Buckets::PerPeriod {
            self.hurry_line(cx, &call);
        }
        let standing = self.standing(buckets, &call, cx.time());
        let needed_ms = standing.ready_at(call.rate, call.cost.into()).0.saturating_sub(cx.time().0);
        let verdict = if self.ledger.was_charged(call.id) {
            Verdict::Granted(Ruling { is_permitted: true, standing })
        } else if needed_ms == 0 {
            let bucket = self.ledger.charge(buckets, call, cx.time());
            Verdict::Granted(Ruling { is_permitted: true, standing: Standing { bucket, ..standing } })
        } else if needed_ms > wait_ms {
            Verdict::Granted(Ruling { is_permitted: false, standing })
        } else if !self.has_place_for(buckets, call.key) {
            Verdict::Refused(Refusal::QueueFull)
        } else {
            self.lines.join(buckets.name(&call), cx.index(), cx.caller(), call);
            self.plan(cx, buckets.name(&call));
            Verdict::Waiting
        };
        self.set_timer(cx);
        verdict
    }
}

impl Apply<Take> for RateLimiter {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Take { call }: Take) -> Result<Standing, Standing> {
        match Apply::<Acquire>::apply(self, cx, Acquire { call, wait_ms: 0 }) {
            Verdict::Granted(Ruling { is_permitted: true, standing }) => Ok(standing),
            _ => Err(self.standing(Buckets::of(cx), &call, cx.time())),
        }
    }
}

impl Apply<Settle> for RateLimiter {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Settle { call, actual }: Settle) {
        if call.rate.check(1).is_ok() && !self.ledger.was_charged(call.id) {
            self.ledger.settle(Buckets::of(cx), call, actual, cx.time());
            self.plan_all(cx, call.key);
            self.set_timer(cx);
        }
    }
}

impl Apply<Leave> for RateLimiter {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Leave { request }: Leave) -> bool {
        let caller = Caller { sequence: request, ..cx.caller() };
        self.leave(cx, caller)
    }
}

impl Apply<Reset> for RateLimiter {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Reset { key }: Reset) {
        self.ledger.reset(Buckets::of(cx), key);
        self.plan_all(cx, key);
        self.set_timer(cx);
    }
}

impl Answer<Peek> for RateLimiter {
    fn answer(&self, cx: &QueryContext, Peek { key, id }: Peek) -> Ruling {
        let bucket = self.ledger.latest_bucket(key).unwrap_or_default();
        let queued = self.lines.among(key.buckets()).into_iter().map(|name| self.lines.cost(name)).sum();
        let standing = Standing { time: cx.time(), bucket, queued };
        Ruling { is_permitted: self.ledger.was_charged(id), standing }
    }
}

impl Answer<PeekCall> for RateLimiter {
    fn answer(&self, cx: &QueryContext, PeekCall { call }: PeekCall) -> Ruling {
        let mut standing = self.standing(Buckets::PerPeriod, &call, cx.time());
        // The calls that joined before the upgrade stay in the shared bucket's line until the next write.
        standing.queued += self.lines.cost(call.key);
        Ruling { is_permitted: self.ledger.was_charged(call.id), standing }
    }
}

impl Answer<Inspect> for RateLimiter {
    fn answer(&self, _: &QueryContext, _: Inspect) -> Inspection {
        Inspection { keys: self.ledger.keys() as u64, waiting: self.lines.len() as u64 }
    }
}

impl Granting for RateLimiter {
    type Grant = Ruling;
    type Leave = Leave;

    fn told(event: GrantEvent<Ruling>) -> Option<GrantEvent<Ruling>> {
        Some(event)
    }
}
