//! Finds this process's children using system calls that need neither `/proc` nor a file descriptor.
//!
//! These calls check one PID at a time. A child's PID can't be reused until this process reaps the child, so
//! a signal sent to a child never reaches a newer process with the same PID.

use std::ops::Range;
use std::thread;

use nix::sys::wait::{self, Id, WaitPidFlag};
use nix::unistd;
use rustix::io::Errno;
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

/// All Linux PIDs are below this value.
pub(super) const ID_LIMIT: i32 = 1 << 22;

/// Returns `true` if this process has any children, including zombies.
pub(super) fn exist() -> bool {
    has(WaitId::All)
}

pub(super) fn contain(pid: Pid) -> bool {
    has(WaitId::Pid(pid))
}

/// Returns a child that exited, without reaping it.
pub(super) fn first_ended() -> Option<Pid> {
    let only_look = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
    Pid::from_raw(wait::waitid(Id::All, only_look).ok()?.pid()?.as_raw())
}

fn has(id: WaitId<'_>) -> bool {
    let only_look = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    !matches!(waitid(id, only_look), Err(Errno::CHILD))
}

/// Returns the process group of `pid`, or `None` if the process doesn't exist or its group was created in
/// another PID namespace.
pub(super) fn group_of(pid: Pid) -> Option<Pid> {
    Pid::from_raw(unistd::getpgid(Some(unistd::Pid::from_raw(pid.as_raw_pid()))).ok()?.as_raw())
}

/// Like [`group_of`], but returns the session ID.
pub(super) fn session_of(pid: Pid) -> Option<Pid> {
    Pid::from_raw(unistd::getsid(Some(unistd::Pid::from_raw(pid.as_raw_pid()))).ok()?.as_raw())
}

/// Returns the most recently allocated PID.
///
/// The kernel allocates PIDs and thread IDs from the same increasing counter, so we can read the counter by
/// starting a thread.
pub(super) fn newest_id() -> Option<Pid> {
    Pid::from_raw(thread::Builder::new().spawn(unistd::gettid).ok()?.join().ok()?.as_raw())
}

/// Returns the valid PIDs in `range`, from highest to lowest.
pub(super) fn ids(range: Range<i32>) -> impl Iterator<Item = Pid> {
    (range.start.max(1)..range.end.min(ID_LIMIT)).rev().filter_map(Pid::from_raw)
}
