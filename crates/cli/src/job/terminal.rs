//! Access of the command to the terminal.
//!
//! The command runs in its own process group, in the background of the terminal, so that the other programs
//! of a pipeline keep the terminal. The kernel stops the command when it reads from the terminal or changes
//! its settings. Only then its group moves to the foreground.

use std::fs::File;

use rustix::process::{Pid, getpid};
use rustix::termios::{tcgetpgrp, tcsetpgrp};

use super::children::group_of;

/// Returns the foreground process group, if this session has a terminal.
pub(super) fn foreground() -> Option<Pid> {
    tcgetpgrp(File::open("/dev/tty").ok()?).ok()
}

/// Gives the terminal to a process group if this process's group has it. Returns whether it did.
pub(super) fn hand_over(group: Pid) -> bool {
    let has_terminal = foreground().is_some_and(|foreground| Some(foreground) == group_of(getpid()));
    has_terminal && File::open("/dev/tty").is_ok_and(|tty| tcsetpgrp(tty, group).is_ok())
}
