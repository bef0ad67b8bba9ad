//! Leases. They are no sessions, because a lease must outlive the gateway that granted it.

use std::time::Duration;

use atomix::resource::{Apply, CommandContext, Context, Feature, OrdSet};
use bytes::Bytes;

use super::keys::Position;
use super::op::{Grant, Inspect, KeepAlive, LeaseReport, Refusal, Revoke};
use super::state::{Due, Store};
use super::txn::{NO_LEASE, weight};

/// Minimum and maximum lifetime in seconds. A shorter one is raised.
const MIN_TTL: i64 = 2;
const MAX_TTL: i64 = 9_000_000_000;
/// Time after a change of leader in which no lease ends, unless its lifetime is shorter. It is longer than the usual
/// timeout of a call. The whole lifetime, as in etcd, would let frequent elections keep a dead holder's lease for ever.
const LEADER_CHANGE_GRACE: Duration = Duration::from_secs(15);
/// What a shorter lease gets beyond its lifetime. etcd elects later and adds an election timeout, and the timeouts of
/// its clients rely on that.
const MARGIN: Duration = Duration::from_secs(2);
/// An odd number that spreads log indexes over all ids. So chosen ids rarely meet those that clients choose.
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(super) seconds: i64,
    /// Invariant: derived from the current keys.
    pub(crate) keys: OrdSet<Bytes>,
    /// The sum of their weights.
    pub(super) weight: usize,
}

impl Lease {
    pub(super) fn new(seconds: i64) -> Self {
        Lease { seconds, keys: OrdSet::new(), weight: 0 }
    }

    fn lifetime(&self) -> Duration {
        Duration::from_secs(self.seconds.unsigned_abs())
    }

    /// Returns the time that a new leader gives it. All leaders together add no more to its lifetime.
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

    /// Moves a key from one lease to another. Either may be [`NO_LEASE`].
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

    /// Lets no lease end soon, because its holder may still wait for the previous leader.
    pub(super) fn leader_changed(&mut self, cx: &mut Context<'_>) {
        if !self.leases.is_empty() {
            self.due.set(cx, Due::Reprieve, LEADER_CHANGE_GRACE);
        }
    }

    /// Handles the deadline of a lease. Returns the weight of the deleted keys (K4).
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

    /// Returns the time that a lease has left because its holder could not renew it: during the import, or at a
    /// leader that hung.
    fn min_remaining(&self, cx: &Context<'_>, id: i64, lease: &Lease) -> Duration {
        let since_change = LEADER_CHANGE_GRACE
            .saturating_sub(self.due.remaining(&Due::Reprieve, cx.time()).unwrap_or_default());
        let limit = self.due.remaining(&Due::ReprieveLimit(id), cx.time()).unwrap_or(Duration::MAX);
        let reprieve = lease.grace().saturating_sub(since_change).min(limit);
        self.left_after_import(cx, lease).max(reprieve)
    }

    fn left_after_import(&self, cx: &Context<'_>, lease: &Lease) -> Duration {
        let opened = if self.import.is_some() { cx.time() } else { self.opened };
        let since_import = Duration::from_millis(cx.time().0.saturating_sub(opened.0));
        lease.lifetime().saturating_sub(since_import)
    }

    /// Deletes a lease, and its keys in one revision. Returns their weight.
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
