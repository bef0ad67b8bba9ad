//! The limits on the number of sessions.

use std::collections::HashMap;
use std::sync::Arc;

use atomix::resource::delegation::digest;
use parking_lot::Mutex;

use super::refusals;
use crate::Limits;
use crate::callers::Caller;
use crate::problem::Result;

/// Maximum number of sessions that open at one time. Each needs a connection meanwhile.
pub(super) const MAX_OPENINGS: usize = 64;
/// Permits of a gateway that allows only few callers. The share of one account covers all openings.
const MIN_PERMITS: usize = 2 * MAX_OPENINGS;

/// The callers whose sessions count together: those with one token or certificate. Without either, those with one
/// `program`, or else with one address.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Account {
    /// A digest that reveals no token.
    pub(super) number: u64,
    is_anonymous: bool,
}

impl Account {
    pub(super) fn of(caller: &Caller, program: &str) -> Self {
        let identity = caller.identity();
        let is_anonymous = identity.is_empty();
        let name = match caller.address {
            _ if !is_anonymous => identity,
            Some(address) if program.is_empty() => format!("address {}", address.ip()),
            _ => format!("program {program}"),
        };
        let hash = digest(&[&caller.shared.sessions.gateway.to_le_bytes(), name.as_bytes()]);
        Account { number: u64::from_le_bytes(std::array::from_fn(|at| hash[at])), is_anonymous }
    }

    /// Returns how many of `max` sessions the account may have, so that it can't lock the others out. An anonymous
    /// one gets most of them, because it may stand for all callers behind a proxy.
    pub(super) fn share_of(self, max: usize) -> usize {
        if self.is_anonymous { max - max / 8 } else { max.div_ceil(2) }
    }
}

/// The permits of all sessions that have a connection of this gateway: those that open, and bound ones.
pub(super) struct SessionPermits {
    max: usize,
    taken: Arc<Mutex<Taken>>,
}

#[derive(Default)]
struct Taken {
    all: usize,
    by_account: HashMap<Account, usize>,
}

/// The permit of one session. Dropping it frees the permit.
pub(super) struct SessionPermit {
    taken: Arc<Mutex<Taken>>,
    pub(super) account: Account,
}

impl SessionPermits {
    pub(super) fn new(limits: &Limits) -> Self {
        SessionPermits { max: limits.sessions.min(limits.callers.max(MIN_PERMITS)), taken: Arc::default() }
    }

    pub(super) fn take(&self, account: Account) -> Result<SessionPermit> {
        let share = account.share_of(self.max);
        let mut taken = self.taken.lock();
        if taken.all >= self.max {
            return Err(refusals::too_many_sessions(self.max));
        }
        if taken.by_account.get(&account).is_some_and(|own| *own >= share) {
            return Err(refusals::too_many_own_sessions(share, self.max));
        }
        taken.all += 1;
        *taken.by_account.entry(account).or_default() += 1;
        Ok(SessionPermit { taken: self.taken.clone(), account })
    }
}

impl Drop for SessionPermit {
    fn drop(&mut self) {
        let mut taken = self.taken.lock();
        taken.all -= 1;
        match taken.by_account.get_mut(&self.account) {
            Some(own) if *own > 1 => *own -= 1,
            _ => drop(taken.by_account.remove(&self.account)),
        }
    }
}
