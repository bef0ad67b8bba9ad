//! What each client uses of this server. The state is not replicated: only the server that accepts a request
//! decides about limits (A4).

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use atomix_protocol::LocalTime;
use atomix_protocol::access::Limit;

/// A client that has paused may write at once what its rate allows in this time.
const BURST: Duration = Duration::from_secs(1);

/// Amounts that a client uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amounts {
    pub(crate) connections: u64,
    /// Bytes of waiting queries, and of entries that are not applied yet.
    pub(crate) bytes: u64,
    /// Sessions, instances and resources that these entries will add.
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

/// The two rates of a client. A refused command costs a skip. With one rate, the skips of a client that
/// retries would use all of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rate {
    Commands,
    /// Skips, openings of sessions, and small commands that give something back.
    Overhead,
}

#[derive(Debug, Default)]
struct Account {
    used: Amounts,
    /// For each rate, the time at which it will have allowed all bytes so far.
    paid_at: [LocalTime; 2],
}

/// The accounts of all clients, by name or host.
#[derive(Debug, Default)]
pub(crate) struct Accounts {
    accounts: BTreeMap<Arc<str>, Account>,
    /// Number of accounts after unused ones were last removed.
    kept: usize,

    /// Number of refusals for each limit.
    pub(crate) refusals: BTreeMap<Limit, u64>,
    /// The entry of the last command that has passed the quota for data that it removes.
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

    /// Takes bytes from a rate. Returns `false` if the client must wait first.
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
        // A command of any size passes if there is room now. Later ones wait for its cost.
        let cost = Duration::from_micros((bytes * 1_000_000).div_ceil(per_second.max(1)));
        *paid_at = now.max(*paid_at) + cost;
        true
    }

    /// Removes unused accounts when their number has doubled. An account outlives its connections, so a new
    /// one does not renew a rate.
    pub(crate) fn sweep(&mut self, now: LocalTime) {
        if self.accounts.len() > 2 * self.kept {
            self.accounts.retain(|_, account| {
                account.used != Amounts::default() || account.paid_at.iter().any(|at| *at > now)
            });
            self.kept = self.accounts.len();
        }
    }

    /// Counts a refusal if a limit is reached.
    pub(crate) fn check(&mut self, limit: Limit, is_reached: bool) -> Result<(), Limit> {
        if is_reached {
            *self.refusals.entry(limit).or_default() += 1;
            return Err(limit);
        }
        Ok(())
    }
}
