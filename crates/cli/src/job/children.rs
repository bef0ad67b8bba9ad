//! Finds the children of this process by system calls that need neither `/proc` nor a file descriptor.
//!
//! The kernel tells for one id at a time whether it is a child. The id of a child stays reserved until this
//! process has waited for it. So a signal to a child never reaches a later process with the same id.

use std::ops::Range;
use std::thread;

use nix::sys::wait::{self, Id, WaitPidFlag};
use nix::unistd;
use rustix::io::Errno;
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

/// Linux gives no process this id, or a greater one.
pub(super) const ID_LIMIT: i32 = 1 << 22;

/// Returns whether this process has a child, even one that has ended.
pub(super) fn exist() -> bool {
    has(WaitId::All)
}

pub(super) fn contain(pid: Pid) -> bool {
    has(WaitId::Pid(pid))
}

/// Returns a child that has ended, without waiting for it.
pub(super) fn first_ended() -> Option<Pid> {
    let only_look = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
    Pid::from_raw(wait::waitid(Id::All, only_look).ok()?.pid()?.as_raw())
}

fn has(id: WaitId<'_>) -> bool {
    let only_look = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    !matches!(waitid(id, only_look), Err(Errno::CHILD))
}

/// Returns the process group of a process. `None` if there is no such process, or if the group began in
/// another namespace.
pub(super) fn group_of(pid: Pid) -> Option<Pid> {
    Pid::from_raw(unistd::getpgid(Some(unistd::Pid::from_raw(pid.as_raw_pid()))).ok()?.as_raw())
}

/// As [`group_of`], for the session.
pub(super) fn session_of(pid: Pid) -> Option<Pid> {
    Pid::from_raw(unistd::getsid(Some(unistd::Pid::from_raw(pid.as_raw_pid()))).ok()?.as_raw())
}

/// Returns the id that the kernel has given out last. The kernel counts upwards, and threads take their ids
/// from the same counter.
pub(super) fn newest_id() -> Option<Pid> {
    Pid::from_raw(thread::Builder::new().spawn(unistd::gettid).ok()?.join().ok()?.as_raw())
}

/// Returns the ids of a range that a process can have, from the greatest down.
pub(super) fn ids(range: Range<i32>) -> impl Iterator<Item = Pid> {
    (range.start.max(1)..range.end.min(ID_LIMIT)).rev().filter_map(Pid::from_raw)
}
