//! The supervisors that this process runs at the same time.
//!
//! When a supervisor is killed, this process adopts its processes and kills its own children. It has to spare
//! the other supervisors.

use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::process::Pid;

/// It is global, because the children of a process are.
static SUPERVISORS: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

/// The entry of a supervisor. Dropping it removes the entry.
#[derive(Debug)]
pub(super) struct Sibling(Pid);

impl Sibling {
    pub(super) fn register(supervisor: Pid) -> Self {
        supervisors().push(supervisor);
        Sibling(supervisor)
    }
}

impl Drop for Sibling {
    fn drop(&mut self) {
        supervisors().retain(|supervisor| *supervisor != self.0);
    }
}

pub(super) fn contain(pid: Pid) -> bool {
    supervisors().contains(&pid)
}

/// Returns whether there is another supervisor than this one.
pub(super) fn exist_other_than(supervisor: Pid) -> bool {
    supervisors().iter().any(|other| *other != supervisor)
}

fn supervisors() -> MutexGuard<'static, Vec<Pid>> {
    SUPERVISORS.lock().unwrap_or_else(PoisonError::into_inner)
}
