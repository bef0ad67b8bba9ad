//! The limits on the number of sessions.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::refusals;
use crate::problem::Result;

/// The places of all sessions that have a connection of this gateway: those that open, and bound ones.
pub(super) struct SessionPermits {
    most: usize,
    taken: Arc<Mutex<Taken>>,
}

#[derive(Default)]
struct Taken {
    all: usize,
    by_identity: HashMap<String, usize>,
}

/// The place of one session. Dropping it frees the place.
pub(super) struct SessionPermit {
    taken: Arc<Mutex<Taken>>,
    identity: String,
}

impl SessionPermits {
    pub(super) fn new(most: usize) -> Self {
        SessionPermits { most, taken: Arc::default() }
    }

    /// Returns the maximum number of sessions of all callers, and of one. One token or certificate gets half of all,
    /// so that it can't lock the others out. Anonymous callers have no share, because the empty identity stands for
    /// any number of them.
    pub(super) fn limits(&self, identity: &str) -> (usize, Option<usize>) {
        (self.most, (!identity.is_empty()).then_some(self.most.div_ceil(2)))
    }

    pub(super) fn take(&self, identity: String) -> Result<SessionPermit> {
        let (most, share) = self.limits(&identity);
        let mut taken = self.taken.lock();
        if let Some(share) = share
            && taken.by_identity.get(&identity).is_some_and(|own| *own >= share)
        {
            return Err(refusals::too_many_own_sessions(share, most));
        }
        if taken.all >= most {
            return Err(refusals::too_many_sessions(most));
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
