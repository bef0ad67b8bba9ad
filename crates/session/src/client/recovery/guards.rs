//! Tracks the guards that the application holds, and where it acquired them.
//!
//! By default, a client doesn't open a new session while the application holds a guard. Logs and error
//! messages list these guards to help the developer find the code that is blocking recovery.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::Location;
use std::sync::{Arc, Mutex, Weak};

use tokio::sync::watch;

use super::locked;

/// The maximum number of guards that a message lists for one client, and the maximum number of such clients.
const MAX_NAMED: usize = 3;

/// The guards that are currently blocking a client's recovery, for all clients in this process.
///
/// This is a global because `NotDone::SessionEnded` was released as a unit variant, so it can't carry the
/// guards' descriptions. Its `Display` implementation looks them up here instead.
static BLOCKING_RECOVERY: Mutex<Vec<Weak<Guards>>> = Mutex::new(Vec::new());

/// The place where the application acquired a guard, which is shown in logs and error messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuardOrigin {
    path: Option<Arc<str>>,
    location: &'static Location<'static>,
}

impl GuardOrigin {
    /// Creates an origin from the path of the resource and the source location of the call that acquires the
    /// guard.
    #[must_use]
    pub fn new(path: Arc<str>, location: &'static Location<'static>) -> Self {
        GuardOrigin { path: Some(path), location }
    }

    pub(super) fn at(location: &'static Location<'static>) -> Self {
        GuardOrigin { path: None, location }
    }
}

impl fmt::Display for GuardOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = self.location.file();
        let line = self.location.line();
        match &self.path {
            Some(path) => write!(f, "the guard for {path:?}, acquired at {file}:{line}"),
            None => write!(f, "the guard acquired at {file}:{line}"),
        }
    }
}

/// The guards that the application holds through one client.
#[derive(Debug, Default)]
pub(super) struct Guards {
    pub(super) count: watch::Sender<usize>,
    held: Mutex<GuardTable>,
}

#[derive(Debug, Default)]
struct GuardTable {
    /// The number of the most recently added guard.
    last: u64,
    origins: BTreeMap<u64, GuardOrigin>,
}

impl Guards {
    pub(super) fn add(self: &Arc<Self>, origin: GuardOrigin) -> Guard {
        let mut held = locked(&self.held);
        held.last += 1;
        let number = held.last;
        held.origins.insert(number, origin);
        drop(held);
        self.count.send_modify(|count| *count += 1);
        Guard(Some((self.clone(), number)))
    }

    /// Returns a description of the oldest guards, or `None` if the application holds none.
    pub(super) fn names(&self) -> Option<String> {
        let held = locked(&self.held);
        let mut names: Vec<_> = held.origins.values().take(MAX_NAMED).map(ToString::to_string).collect();
        if held.origins.len() > MAX_NAMED {
            names.push(format!("{} more", held.origins.len() - MAX_NAMED));
        }
        (!names.is_empty()).then(|| names.join(", and "))
    }

    /// Records whether these guards are currently blocking their client's recovery.
    pub(super) fn set_blocking_recovery(self: &Arc<Self>, blocks_recovery: bool) {
        let mut all = locked(&BLOCKING_RECOVERY);
        all.retain(|other| other.strong_count() > 0 && other.as_ptr() != Arc::as_ptr(self));
        if blocks_recovery {
            all.push(Arc::downgrade(self));
        }
    }
}

/// A marker for something that the application holds in a session, such as a lock.
///
/// As long as a guard exists, the client doesn't open a new session, unless it is configured to [ignore
/// guards](super::RecoveryPolicy::ignores_guards).
#[derive(Debug)]
#[must_use = "dropping it lets the client recover"]
pub struct Guard(pub(super) Option<(Arc<Guards>, u64)>);

impl Drop for Guard {
    fn drop(&mut self) {
        if let Some((guards, number)) = &self.0 {
            locked(&guards.held).origins.remove(number);
            guards.count.send_modify(|count| *count -= 1);
        }
    }
}

/// Formats the suffix of an error message that lists the guards that are blocking a recovery in this process.
/// Writes nothing if there are none.
pub(crate) struct BlockingGuards;

impl fmt::Display for BlockingGuards {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clients: Vec<_> = locked(&BLOCKING_RECOVERY).iter().filter_map(Weak::upgrade).collect();
        // Start with the most recently blocked client, which is the most likely source of the error.
        for names in clients.iter().rev().filter_map(|guards| guards.names()).take(MAX_NAMED) {
            write!(f, "; a client in this process can't recover until the application drops {names}")?;
        }
        Ok(())
    }
}
