//! The limits on the number of sessions.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::refusals;
use crate::problem::Result;

/// The permits of all sessions that have a connection of this gateway: those that open, and bound ones.
pub(super) struct SessionPermits {
    max: usize,
    taken: Arc<Mutex<Taken>>,
}

#[derive(Default)]
struct Taken {
    all: usize,
    by_identity: HashMap<String, usize>,
}

/// The permit of one session. Dropping it frees the permit.
pub(super) struct SessionPermit {
    taken: Arc<Mutex<Taken>>,
    identity: String,
}

impl SessionPermits {
    pub(super) fn new(max: usize) -> Self {
        SessionPermits { max, taken: Arc::default() }
    }

    /// Returns the maximum number of sessions of all callers, and of one. One token or certificate gets half of all,
    /// so that it can't lock the others out. Anonymous callers have no share, because the empty identity stands for
    /// any number of them.
    pub(super) fn limits(&self, identity: &str) -> (usize, Option<usize>) {
        (self.max, (!identity.is_empty()).then_some(self.max.div_ceil(2)))
    }

    pub(super) fn take(&self, identity: String) -> Result<SessionPermit> {
        let (max, share) = self.limits(&identity);
        let mut taken = self.taken.lock();
        if let Some(share) = share
            && taken.by_identity.get(&identity).is_some_and(|own| *own >= share)
        {
            return Err(refusals::too_many_own_sessions(share, max));
        }
        if taken.all >= max {
            return Err(refusals::too_many_sessions(max));
        }
        taken.all += 1;
        *taken.by_identity.entry(identity.clone()).or_default() += 1;
        Ok(SessionPermit { taken: self.taken.clone(), identity })
    }
}

impl Drop for SessionPermit {
    fn drop(&mut self) {
        let mut taken = self.taken.lock();
        taken.all -= 1;
        match taken.by_identity.get_mut(&self.identity) {
            Some(own) if *own > 1 => *own -= 1,
            _ => drop(taken.by_identity.remove(&self.identity)),
        }
    }
}
