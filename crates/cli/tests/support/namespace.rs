//! Runs the binary in namespaces of its own, with other mounts.

use std::path::Path;

use tokio::process::Command;

use crate::support::run::{executable, program};

/// Returns whether this system lets a user create namespaces. Tests that need them are skipped otherwise.
pub(crate) fn are_allowed() -> bool {
    let probe = std::process::Command::new("unshare").args(["-rmpf", "--mount-proc", "true"]).output();
    let are_allowed = probe.is_ok_and(|probe| probe.status.success());
    if !are_allowed {
        println!("skipped: `unshare` can't create namespaces");
    }
    are_allowed
}

/// Returns the binary with arguments. A script prepares its mounts before.
pub(crate) fn after(script: &str, arguments: &[&str]) -> Command {
    let mut command =
        program(Path::new("unshare"), &["-rm", "sh", "-ec", &format!("{script}\nexec \"$0\" \"$@\"")]);
    command.arg(executable()).args(arguments);
    command
}
