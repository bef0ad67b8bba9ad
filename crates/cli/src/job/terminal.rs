//! Gives the command access to the terminal on demand.
//!
//! The command starts in its own background process group, so that other programs in the same pipeline can
//! keep using the terminal. If the command reads from the terminal or changes its settings, the kernel stops
//! it. Only then do we move its group to the foreground.

use std::fs::File;

use rustix::process::{Pid, getpid};
use rustix::termios::{tcgetpgrp, tcsetpgrp};

use super::children::group_of;

/// Returns the foreground process group, if this session has a terminal.
pub(super) fn foreground() -> Option<Pid> {
    tcgetpgrp(File::open("/dev/tty").ok()?).ok()
}

/// Moves `group` to the foreground, provided that our own group is there now. Returns `true` on success.
pub(super) fn hand_over(group: Pid) -> bool {
    let has_terminal = foreground().is_some_and(|foreground| Some(foreground) == group_of(getpid()));
    has_terminal && File::open("/dev/tty").is_ok_and(|tty| tcsetpgrp(tty, group).is_ok())
}
