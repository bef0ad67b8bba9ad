//! Tracks how much of this server's capacity each client is using (A4).
//!
//! Accounts aren't replicated, because limits are enforced only by the server that accepts a request.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use atomix_protocol::LocalTime;
use atomix_protocol::access::Limit;

/// Limits the burst that a previously idle client may send. The burst can be as large as what the client's
/// rate limit allows over this period.
const BURST: Duration = Duration::from_secs(1);

/// A client's usage of each limited quantity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amounts {
    pub(crate) connections: u64,
    /// The total size of the client's waiting queries and unapplied entries.
    pub(crate) bytes: u64,
    /// The number of sessions that the unapplied entries will add. The next two fields count the handles and
    /// resources that those entries will add.
    pub(crate) sessions: u64,
    pub(crate) handles: u64,
    pub(crate) resources: u64,
}

impl Amounts {
    pub(crate) fn connection() -> Self {
        Amounts { connections: 1, ..Amounts::default() }
    }

    pub(crate) fn bytes(bytes: usize) -> Self {
        Amounts { bytes: bytes as u64, ..Amounts::default() }
    }

    fn combine(&mut self, other: Amounts, by: fn(u64, u64) -> u64) {
        self.connections = by(self.connections, other.connections);
        self.bytes = by(self.bytes, other.bytes);
        self.sessions = by(self.sessions, other.sessions);
        self.handles = by(self.handles, other.handles);
        self.resources = by(self.resources, other.resources);
    }
}

/// The two separately limited write rates of a client.
///
/// A client normally follows a rejected command with a *skip*, an empty command that fills the gap in its
/// sequence numbers (S4). With a single rate, the skips of a client that keeps retrying would use up all of
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rate {
    Commands,
    /// Skips, requests to open a session, and small commands that release something.
    Overhead,
}

#[derive(Debug, Default)]
struct Account {
    used: Amounts,
    /// For each `Rate`, the time when the rate limit will have caught up with the bytes written so far.
    paid_at: [LocalTime; 2],
}

/// The accounts of all clients, keyed by name or host.
#[derive(Debug, Default)]
pub(crate) struct Accounts {
    accounts: BTreeMap<Arc<str>, Account>,
    /// The number of accounts that remained after the last sweep.
    kept: usize,

    /// The number of rejections that each limit has caused.
    pub(crate) refusals: BTreeMap<Limit, u64>,
    /// The log index of the last command that was allowed at a quota because it also removes data (M16).
    pub(crate) last_exchange: atomix_protocol::Index,
    pub(crate) pending_memory: crate::admission::quotas::PendingMemory,
}

impl Accounts {
    pub(crate) fn used(&self, account: &str) -> Amounts {
        self.accounts.get(account).map(|account| account.used).unwrap_or_default()
    }

    pub(crate) fn add(&mut self, account: &Arc<str>, amounts: Amounts) {
        self.accounts.entry(account.clone()).or_default().used.combine(amounts, u64::saturating_add);
    }

    pub(crate) fn release(&mut self, account: &str, amounts: Amounts) {
        if let Some(account) = self.accounts.get_mut(account) {
            account.used.combine(amounts, u64::saturating_sub);
        }
    }

    /// Charges `bytes` to one of an account's rates. Returns `false`, without charging, if the client must
    /// wait first.
    pub(crate) fn pay(
        &mut self,
        now: LocalTime,
        account: &str,
        rate: Rate,
        bytes: u64,
        per_second: u64,
    ) -> bool {
        let Some(account) = self.accounts.get_mut(account) else { return true };
        let paid_at = &mut account.paid_at[rate as usize];
        if *paid_at >= now + BURST {
            return false;
        }
        // A command of any size is allowed if the account has credit left. Later commands then wait until its
        // cost is paid off.
        let cost = Duration::from_micros((bytes * 1_000_000).div_ceil(per_second.max(1)));
        *paid_at = now.max(*paid_at) + cost;
        true
    }

    /// Removes unused accounts whenever the total number has doubled.
    ///
    /// An account is kept until its rates are paid off, so that a client can't reset them by reconnecting.
    pub(crate) fn sweep(&mut self, now: LocalTime) {
        if self.accounts.len() > 2 * self.kept {
            self.accounts.retain(|_, account| {
                account.used != Amounts::default() || account.paid_at.iter().any(|at| *at > now)
            });
            self.kept = self.accounts.len();
        }
    }

    /// Counts a rejection and returns an error if `is_reached` is `true`.
    pub(crate) fn check(&mut self, limit: Limit, is_reached: bool) -> Result<(), Limit> {
        if is_reached {
            *self.refusals.entry(limit).or_default() += 1;
            return Err(limit);
        }
        Ok(())
    }
}
