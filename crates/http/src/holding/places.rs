//! The limits on the number of sessions.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::problem::{Code, Problem, Result};

/// The places of all sessions that open, are open, or close.
pub(super) struct Places {
    most: usize,
    taken: Arc<Mutex<Taken>>,
}

#[derive(Default)]
struct Taken {
    all: usize,
    by_identity: HashMap<String, usize>,
}

/// The place of one session. Dropping it frees the place.
pub(super) struct Place {
    taken: Arc<Mutex<Taken>>,
    identity: String,
}

impl Places {
    pub(super) fn new(most: usize) -> Self {
        Places { most, taken: Arc::default() }
    }

    /// Takes a place. One token or certificate gets half of all, so that it can't lock the others out.
    /// Anonymous callers have no share, because the empty identity stands for any number of them.
    pub(super) fn take(&self, identity: String) -> Result<Place> {
        let (most, share) = (self.most, self.most.div_ceil(2));
        let mut taken = self.taken.lock();
        if !identity.is_empty() && taken.by_identity.get(&identity).is_some_and(|own| *own >= share) {
            let detail = format!(
                "one token or certificate may have {share} of this server's {most} sessions: \
                close one, or use another server"
            );
            return Err(Problem::new(Code::Limit, detail));
        }
        if taken.all >= most {
            let detail = format!("this server has {most} sessions: close one, or use another");
            return Err(Problem::new(Code::Limit, detail));
        }
        taken.all += 1;
        *taken.by_identity.entry(identity.clone()).or_default() += 1;
        Ok(Place { taken: self.taken.clone(), identity })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut taken = self.taken.lock();
        taken.all -= 1;
        match taken.by_identity.get_mut(&self.identity) {
            Some(own) if *own > 1 => *own -= 1,
            _ => drop(taken.by_identity.remove(&self.identity)),
        }
    }
}
