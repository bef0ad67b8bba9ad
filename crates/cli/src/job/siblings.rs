//! A registry of the supervisors that this process is running.
//!
//! When a supervisor is killed, this process adopts its descendants and then kills them as its own children.
//! The registry tells it which children are other commands' supervisors and must be left alone.

use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::process::Pid;

/// The registry is global because children belong to the process as a whole.
static SUPERVISORS: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

/// Keeps a supervisor registered until this value is dropped.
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

pub(super) fn exist_other_than(supervisor: Pid) -> bool {
    supervisors().iter().any(|other| *other != supervisor)
}

fn supervisors() -> MutexGuard<'static, Vec<Pid>> {
    SUPERVISORS.lock().unwrap_or_else(PoisonError::into_inner)
}
