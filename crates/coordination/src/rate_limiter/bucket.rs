//! The arithmetic of a token bucket, which the servers use to decide and clients use to predict.
//!
//! This is the generic cell rate algorithm (GCRA), except that a bucket stores the used permits in addition
//! to the time at which it is full. That lets a call with another rate count them correctly.
//!
//! Amounts are measured in *units*. A permit is `period_ms` units, and `limit` units refill each millisecond,
//! so nothing is rounded as long as the rate stays the same.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::time::Duration;

use atomix_resource::ClusterTime;
use serde::{Deserialize, Serialize};

use super::rate::Rate;

/// The permits that a key has used. The default value is a full bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bucket {
    /// The time of the last permitted or settled call.
    pub(super) charged_at: ClusterTime,
    /// The units that were missing after that call.
    used: u128,
    /// The period of that call's rate, which defines the size of a unit.
    period_ms: u64,
    /// The time at which the bucket is full according to that call's rate.
    pub(super) full_at: ClusterTime,
}

fn units(rate: Rate, permits: impl Into<u128>) -> u128 {
    permits.into().saturating_mul(rate.period_ms.into())
}

/// Returns the first millisecond at which `units` have refilled, counting from `start`.
fn refilled(rate: Rate, start: ClusterTime, units: u128) -> ClusterTime {
    let milliseconds = units.div_ceil(rate.limit.max(1).into());
    ClusterTime(start.0.saturating_add(milliseconds.try_into().unwrap_or(u64::MAX)))
}

impl Bucket {
    /// Returns how many of `rate`'s units are missing at `time`.
    fn used_at(&self, rate: Rate, time: ClusterTime) -> u128 {
        if time >= self.full_at {
            return 0;
        }
        let used = if rate.period_ms == self.period_ms {
            self.used
        } else {
            units(rate, self.used).div_ceil(self.period_ms.max(1).into())
        };
        used.saturating_sub(u128::from(time.0.saturating_sub(self.charged_at.0)) * u128::from(rate.limit))
    }

    /// Returns a time from which the bucket has `cost` permits. The cost must be at most the burst.
    pub(super) fn ready_at(&self, rate: Rate, cost: u128) -> ClusterTime {
        let needed = self.used_at(rate, self.charged_at).saturating_add(units(rate, cost));
        refilled(rate, self.charged_at, needed.saturating_sub(units(rate, rate.burst))).min(self.full_at)
    }

    /// Returns the bucket after a call has taken `cost` permits.
    pub(super) fn charged(&self, rate: Rate, cost: u64, now: ClusterTime) -> Bucket {
        self.settled(rate, 0, cost, now)
    }

    /// Returns the bucket after a charge of `estimated` permits was corrected to `actual`. More than the burst
    /// can be missing afterward, but a bucket never gets fuller than full.
    pub(super) fn settled(&self, rate: Rate, estimated: u64, actual: u64, now: ClusterTime) -> Bucket {
        let used = self.used_at(rate, now).saturating_add(units(rate, actual));
        let used = used.saturating_sub(units(rate, estimated));
        Bucket { charged_at: now, used, period_ms: rate.period_ms, full_at: refilled(rate, now, used) }
    }
}

/// The state of a bucket and its line at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// The moment that this value describes.
    pub time: ClusterTime,
    /// The bucket.
    pub bucket: Bucket,
    /// The total cost of the calls that are waiting in line.
    pub queued: u128,
}

impl Standing {
    /// Returns a time from which a new call gets `cost` permits. If calls are waiting, this is an estimate
    /// that assumes that they have the same rate and are served punctually.
    pub(super) fn ready_at(&self, rate: Rate, cost: u128) -> ClusterTime {
        if self.queued == 0 && cost <= rate.burst.into() {
            return self.bucket.ready_at(rate, cost);
        }
        let wanted = units(rate, self.queued.saturating_add(cost));
        let needed = self.bucket.used_at(rate, self.time).saturating_add(wanted);
        // The result is always in the future, so that no call overtakes the line.
        refilled(rate, self.time, needed.saturating_sub(units(rate, rate.burst)).max(1))
    }

    /// Returns whether calls are still waiting although `rate` would have served some of them. A call with
    /// that rate must then reach the servers, which pass its rate on to the waiting calls.
    pub(super) fn is_held_up(&self, rate: Rate) -> bool {
        self.queued > 0 && self.bucket.ready_at(rate, self.queued.min(rate.burst.into())) < self.time
    }

    /// Returns the state that a call with `rate` would find, if that rate serves the whole line immediately.
    pub(super) fn hurried_by(self, rate: Rate) -> Self {
        match u64::try_from(self.queued) {
            Ok(cost) if cost <= rate.burst && self.is_held_up(rate) => {
                Standing { bucket: self.bucket.charged(rate, cost, self.time), queued: 0, ..self }
            }
            _ => self,
        }
    }

    /// Returns how long after `time` the line is served and the bucket is full.
    pub(super) fn full_after(&self, rate: Rate, time: ClusterTime) -> Duration {
        self.ready_at(rate, rate.burst.into()).since(time)
    }

    /// Returns how many permits a new call could take at `time`.
    pub(super) fn remaining(&self, rate: Rate, time: ClusterTime) -> u64 {
        let used = self.bucket.used_at(rate, time).div_ceil(rate.period_ms.max(1).into());
        if self.queued > 0 { 0 } else { rate.burst.saturating_sub(used.try_into().unwrap_or(u64::MAX)) }
    }
}
