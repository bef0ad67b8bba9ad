//! Limits how many sessions a gateway's callers can have, both in total and per account.

use std::collections::HashMap;
use std::sync::Arc;

use atomix::resource::delegation::digest;
use parking_lot::Mutex;

use super::refusals;
use crate::Limits;
use crate::callers::Caller;
use crate::problem::Result;

/// The maximum number of sessions that can be opening at the same time. Each one needs a connection while it
/// opens.
pub(super) const MAX_OPENINGS: usize = 64;
/// The minimum number of session permits that a low `Limits::callers` leaves available.
///
/// Each account may use at least half of the permits, so this minimum lets one account open `MAX_OPENINGS`
/// sessions at a time.
const MIN_PERMITS: usize = 2 * MAX_OPENINGS;

/// A group of callers whose sessions count toward the same limit.
///
/// Callers with the same token or certificate share an account. Anonymous callers are grouped by the
/// `program` that they report, or else by their IP address.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Account {
    /// A hash that identifies the account without revealing its token.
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

    /// Returns how many of the `max` sessions this account may use, so that it can't lock other accounts out.
    ///
    /// An anonymous account gets a larger share, because it may represent all the callers behind a proxy.
    pub(super) fn share_of(self, max: usize) -> usize {
        if self.is_anonymous { max - max / 8 } else { max.div_ceil(2) }
    }
}

/// Counts the sessions that occupy one of this gateway's connections to the cluster. These are legacy (bound)
/// sessions, and sessions that are still being opened.
pub(super) struct SessionPermits {
    max: usize,
    taken: Arc<Mutex<Taken>>,
}

#[derive(Default)]
struct Taken {
    all: usize,
    by_account: HashMap<Account, usize>,
}

/// The permit for one session, which is released when dropped.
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
