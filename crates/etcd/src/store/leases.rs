//! Implements etcd leases. They aren't Atomix sessions, because a lease must survive the gateway that granted
//! it.
//!
//! Leases get extra time after two events that can keep their holders from renewing them. After a leader
//! change, they get a limited grace period, which the code also calls a *reprieve*. After an import, their
//! TTLs start only when the import finishes.

use std::time::Duration;

use atomix::resource::{Apply, CommandContext, Context, Feature, OrdSet};
use bytes::Bytes;

use super::keys::Position;
use super::op::{Grant, Inspect, KeepAlive, LeaseReport, Refusal, Revoke};
use super::state::{Due, Store};
use super::txn::{NO_LEASE, weight};

/// The minimum and maximum TTL in seconds. A shorter TTL is raised to the minimum, and a request for a longer
/// one is rejected.
const MIN_TTL: i64 = 2;
const MAX_TTL: i64 = 9_000_000_000;
/// The maximum grace period that a lease gets after a leader change. It is longer than a client's usual
/// request timeout.
///
/// etcd resets each lease to its full TTL instead, but then frequent elections could keep a dead client's
/// lease alive forever.
const LEADER_CHANGE_GRACE: Duration = Duration::from_secs(15);
/// A lease's grace period after a leader change is its TTL plus this margin, capped at `LEADER_CHANGE_GRACE`.
///
/// etcd takes longer to elect a leader and then extends leases by an election timeout, and the timeouts of
/// its clients rely on that extra time.
const MARGIN: Duration = Duration::from_secs(2);
/// An odd multiplier that scatters entry numbers across the whole ID space, so that generated lease IDs
/// rarely collide with IDs that clients choose.
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lease {
    /// The TTL that was granted.
    pub(super) seconds: i64,
    /// The keys that are currently attached to this lease. The set is rebuilt from the entries when a
    /// snapshot is loaded.
    pub(crate) keys: OrdSet<Bytes>,
    /// The total weight of `keys`.
    pub(super) weight: usize,
}

impl Lease {
    pub(super) fn new(seconds: i64) -> Self {
        Lease { seconds, keys: OrdSet::new(), weight: 0 }
    }

    fn lifetime(&self) -> Duration {
        Duration::from_secs(self.seconds.unsigned_abs())
    }

    /// Returns this lease's grace period after a leader change.
    ///
    /// With the `AbsentCallers` feature, this is also the most that all leader changes together can extend
    /// the lease between two renewals.
    fn grace(&self) -> Duration {
        (self.lifetime() + MARGIN).min(LEADER_CHANGE_GRACE)
    }
}

impl Store {
    pub(super) fn add_lease(&mut self, cx: &mut Context<'_>, id: i64, seconds: i64) {
        let lease = Lease::new(seconds.clamp(MIN_TTL, MAX_TTL));
        self.due.set(cx, Due::Lease(id), lease.lifetime());
        self.leases.insert(id, lease);
    }

    /// Detaches a key from the lease `from` and attaches it to the lease `to`. Either can be [`NO_LEASE`].
    pub(super) fn move_key(&mut self, key: Bytes, from: i64, to: i64) {
        if from == to {
            return;
        }
        if let Some(lease) = self.leases.get_mut(&from) {
            lease.weight -= weight(key.len());
            lease.keys.remove(&key);
        }
        if let Some(lease) = self.leases.get_mut(&to) {
            lease.weight += weight(key.len());
            lease.keys.insert(key);
        }
    }

    /// Starts the grace period for all leases, because their holders may still be waiting for the previous
    /// leader.
    pub(super) fn leader_changed(&mut self, cx: &mut Context<'_>) {
        if !self.leases.is_empty() {
            self.due.set(cx, Due::Reprieve, LEADER_CHANGE_GRACE);
        }
    }

    /// Expires a lease whose deadline was reached (K4), or postpones the deadline if a recent import or
    /// leader change entitles the lease to more time. Returns the total `weight` of the deleted keys.
    pub(super) fn expire(&mut self, cx: &mut Context<'_>, id: i64) -> usize {
        let Some(lease) = self.leases.get(&id) else { return 0 };
        let left = self.min_remaining(cx, id, lease);
        if left.is_zero() {
            return self.end_lease(cx, id);
        }
        let is_first_reprieve = self.left_after_import(cx, lease).is_zero()
            && self.due.remaining(&Due::ReprieveLimit(id), cx.time()).is_none();
        if is_first_reprieve && cx.is_on(Feature::AbsentCallers) {
            self.due.set(cx, Due::ReprieveLimit(id), lease.grace());
        }
        self.due.set(cx, Due::Lease(id), left);
        0
    }

    /// Returns how much longer the lease must be kept, regardless of its own deadline. A lease gets this
    /// extra time after an import or a leader change, when its holder may have been unable to renew it.
    fn min_remaining(&self, cx: &Context<'_>, id: i64, lease: &Lease) -> Duration {
        let since_change = LEADER_CHANGE_GRACE
            .saturating_sub(self.due.remaining(&Due::Reprieve, cx.time()).unwrap_or_default());
        let limit = self.due.remaining(&Due::ReprieveLimit(id), cx.time()).unwrap_or(Duration::MAX);
        let reprieve = lease.grace().saturating_sub(since_change).min(limit);
        self.left_after_import(cx, lease).max(reprieve)
    }

    /// Returns how much of the lease's TTL remains when counted from the end of the import. While an import
    /// is running, that is the full TTL.
    fn left_after_import(&self, cx: &Context<'_>, lease: &Lease) -> Duration {
        let opened = if self.import.is_some() { cx.time() } else { self.opened };
        let since_import = Duration::from_millis(cx.time().0.saturating_sub(opened.0));
        lease.lifetime().saturating_sub(since_import)
    }

    /// Removes a lease and deletes all of its keys in one revision. Returns the total `weight` of those keys,
    /// which measures the work done.
    fn end_lease(&mut self, cx: &mut Context<'_>, id: i64) -> usize {
        let Some(lease) = self.leases.remove(&id) else { return 0 };
        self.due.clear(cx, &Due::ReprieveLimit(id));
        self.delete(lease.keys.iter().cloned(), &mut Position::after(self.revision));
        lease.weight
    }

    fn report(&self, cx: &Context<'_>, id: i64) -> LeaseReport {
        let seconds = self.leases.get(&id).map(|lease| {
            let left = self.due.remaining(&Due::Lease(id), cx.time()).unwrap_or_default();
            (lease.seconds, left.max(self.min_remaining(cx, id, lease)).as_secs().cast_signed())
        });
        LeaseReport { revision: self.revision, id, seconds }
    }
}

impl Apply<Grant> for Store {
    fn apply(&mut self, cx: &mut CommandContext<'_>, grant: Grant) -> Result<LeaseReport, Refusal> {
        let Grant { mut id, seconds, quota } = grant;
        self.check_open()?;
        self.check_quota(quota)?;
        if seconds > MAX_TTL {
            return Err(Refusal::LeaseTooLong);
        }
        if self.leases.contains_key(&id) {
            return Err(Refusal::LeaseExists);
        }
        let mut choice = cx.index().0.wrapping_mul(SPREAD);
        while id == NO_LEASE || self.leases.contains_key(&id) {
            id = choice.cast_signed() & i64::MAX;
            choice = choice.wrapping_add(1);
        }
        self.add_lease(cx, id, seconds);
        Ok(self.report(cx, id))
    }
}

impl Apply<Revoke> for Store {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Revoke { id }: Revoke) -> Result<i64, Refusal> {
        self.check_open()?;
        if !self.due.clear(cx, &Due::Lease(id)) {
            return Err(Refusal::LeaseNotFound);
        }
        self.end_lease(cx, id);
        Ok(self.revision)
    }
}

impl Apply<KeepAlive> for Store {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        KeepAlive { id }: KeepAlive,
    ) -> Result<LeaseReport, Refusal> {
        self.check_open()?;
        if let Some(lease) = self.leases.get(&id) {
            self.due.set(cx, Due::Lease(id), lease.lifetime());
            self.due.clear(cx, &Due::ReprieveLimit(id));
        }
        Ok(self.report(cx, id))
    }
}

impl Apply<Inspect> for Store {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        Inspect { id }: Inspect,
    ) -> Result<LeaseReport, Refusal> {
        self.check_open()?;
        Ok(self.report(cx, id))
    }
}
